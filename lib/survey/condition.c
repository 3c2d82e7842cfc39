/* See condition.h. */
#include "lib/survey/condition.h"

#include <stdio.h>
#include <string.h>
#include "lib/survey/causes.h"

#define UP "up"
#define CATCHING_UP "catching up"
#define REPAIRING "repairing"
#define NO_QUORUM "no quorum"
#define DOWN "down"

/* The first row that fits counts. Each state ends with a row that fits always. */
static const struct row {
    enum survey_state state;
    const char *own_state; /* of lib/proto/member_state.c; NULL: any */
    const char *name, *reason;
} rows[] = {
    {STATE_UP, "slow", UP, "its disk is slow"},
    {STATE_UP, "leaving", UP, "it is stopping"},
    {STATE_UP, NULL, UP, ""},
    {STATE_CONNECTED, NULL, UP, "only other members can reach it"},
    {STATE_CATCHING_UP, "joining", CATCHING_UP, "it is joining"},
    {STATE_CATCHING_UP, NULL, CATCHING_UP, "it is behind the leader"},
    {STATE_UNDER_REPAIR, NULL, REPAIRING, "its data is corrupt or lost"},
    {STATE_DIFFERS, "disputed", NO_QUORUM, "data differs between the members"},
    {STATE_DIFFERS, NULL, REPAIRING, "its data differs from another member's"},
    {STATE_NO_LEADER, "starting", CATCHING_UP, "it is starting"},
    {STATE_NO_LEADER, NULL, NO_QUORUM, "it has no leader"},
    {STATE_CUT_OFF, NULL, NO_QUORUM, "the leader does not hear it"},
    {STATE_STALLED, NULL, DOWN, "it hangs or keeps crashing"},
    {STATE_NOT_STARTED, NULL, DOWN, "it was added but has never started"},
    {STATE_EMPTY, NULL, DOWN, "it has no data, and waits to join"},
    {STATE_FOREIGN, NULL, DOWN, "another member responds at its address"},
    {STATE_DOWN, NULL, DOWN, "it does not respond"},
};

static const struct row *row_of(const struct survey_member *m)
{
    FOR_EACH(row, rows, ARRAY_LEN(rows))
        if (row->state == m->state &&
            (row->own_state == NULL || facts_have_state(m->facts, row->own_state)))
            return row;
    PANIC("a member's state has no row");
}

/* What the ports of a member that is down have shown. NULL: no more than that. */
static const char *reason_of_cause(enum cause cause)
{
    static const char *const reasons[CAUSE_SPLIT + 1] = {
        [CAUSE_UNREACHABLE] = "its host cannot be reached",
        [CAUSE_STOPPED] = "it does not run",
        [CAUSE_UNRESOLVED] = "its name does not resolve",
        [CAUSE_CLIENT_PORT] = "its client port is blocked",
        [CAUSE_PEER_PORT] = "its peer port is blocked",
        [CAUSE_CERTIFICATE] = "a certificate is refused",
        [CAUSE_OTHER_CA] = "it runs, but with another CA, as after a rescue or restore",
        [CAUSE_REMOVED] = "it says that this host was removed",
        [CAUSE_EXPIRED] = "a certificate has expired",
        [CAUSE_CLOCK] = "a clock is wrong",
    };

    return reasons[cause];
}

struct condition_text condition_of_member(const struct survey_member *m)
{
    const struct row *row = row_of(m);
    struct condition_text c = {.name = row->name, .is_up = strcmp(row->name, UP) == 0};
    const char *reason = m->state == STATE_DOWN ? reason_of_cause(cause_of_member(m)) : NULL;
    const char *other = "";

    if (m->state == STATE_FOREIGN && m->has_rival) {
        reason = "it belongs to another cluster";
    } else if (m->runs_etcd) {
        reason = "it still runs etcd";
    } else if (m->has_full_disk) {
        reason = "its disk is full";
    } else if (m->conflicts_with != NULL) {
        reason = "its data differs from that of ";
        other = m->conflicts_with;
    }
    /* JSON needs valid UTF-8, so a name is never cut. */
    snprintf(c.reason, sizeof(c.reason), "%s%s", reason != NULL ? reason : row->reason,
             strlen(other) < sizeof(c.reason) / 2 ? other : "another member");
    return c;
}

const char *condition_describe(struct arena *pool, const struct survey_member *m)
{
    const struct condition_text c = condition_of_member(m);
    const struct source *failed =
        m->state != STATE_EMPTY && !m->runs_etcd ? survey_failure_of(m) : NULL;

    if (failed != NULL)
        return pool_printf(pool, "%s: %s (%s)", c.name, c.reason, failed->contact.why);
    return pool_printf(pool, "%s%s%s", c.name, *c.reason != '\0' ? ": " : "", c.reason);
}
