/* Sends PEER_CONDITION on a change and every ten ticks, and keeps the newest of each member. */
#include "raftd/repair/condition.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/messages.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/consensus.h"
#include "raftd/keyspace/differences.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/links/stored_link.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/repair/history.h"
#include "raftd/self.h"

enum { TELL_EVERY_TICKS = 10 };

struct report {
    uint64_t id, repairs, confirmed_index;
    enum condition_state state;
};

struct condition {
    struct condition_args args;
    char text[sizeof(((struct proto_raft_status *)NULL)->repair)];
    enum condition_state told;
    uint64_t ticks;
    struct report reports[RAFT_MEMBERS_MAX];
    size_t report_count;
};

struct condition *condition_new(const struct condition_args *args)
{
    struct condition *c = xcalloc(1, sizeof(*c));

    c->args = *args;
    return c;
}

void condition_free(struct condition *c)
{
    free(c);
}

static enum condition_state own_state(const struct condition *c)
{
    uint64_t different[RAFT_MEMBERS_MAX];
    size_t count = hashes_list_different(c->args.hashes, different);

    if (c->text[0] != '\0')
        return CONDITION_REPAIRING;
    if (!stored_link_is_up(c->args.stored) || hashes_diverged(c->args.hashes))
        return CONDITION_UNKNOWN;
    /* Nobody may give up a keyspace for this one, which would not be sent. */
    if (differences_index(c->args.differences, DIFFERENCE_CONTENTS) != 0)
        return CONDITION_UNKNOWN;
    for (size_t i = 0; i < count; i++)
        if (!hashes_is_outvoted(c->args.hashes, different[i]) &&
            hashes_differs_since(c->args.hashes, different[i]) >
                hashes_confirmed_index(c->args.hashes))
            return CONDITION_UNKNOWN;
    return CONDITION_HEALTHY;
}

static void tell_peers(struct condition *c)
{
    c->told = own_state(c);
    for (size_t i = 0; i < c->args.members->count; i++) {
        uint64_t id = c->args.members->list[i].id;
        struct buf *b = peers_is_up(c->args.peers, id)
                            ? peers_begin(c->args.peers, id, PEER_LANE_MAIN, PEER_CONDITION)
                            : NULL;

        if (b == NULL)
            continue;
        wire_put_u8(b, (uint8_t)c->told);
        wire_put_u64(b, c->args.history->repairs);
        wire_put_u64(b, hashes_confirmed_index(c->args.hashes));
        peers_end(c->args.peers);
    }
}

void condition_set_repair(struct condition *c, const char *fmt, ...)
{
    char text[sizeof(c->text)];
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(text, sizeof(text), fmt, ap);
    va_end(ap);
    if (strcmp(text, c->text) == 0)
        return;
    memcpy(c->text, text, sizeof(text));
    log_warn("repair: %s", text);
    daemon_status(c->args.self->daemon, "repair: %s", text);
    tell_peers(c);
    c->args.on_change(c->args.user);
}

void condition_clear_repair(struct condition *c)
{
    if (c->text[0] == '\0')
        return;
    c->text[0] = '\0';
    c->args.on_change(c->args.user);
}

const char *condition_repair_text(const struct condition *c)
{
    return c->text;
}

bool condition_backs_off(struct condition *c)
{
    time_t now = time(NULL);
    uint64_t delay_s = repair_history_delay_s(c->args.history, (uint64_t)now);
    time_t until = now + (time_t)delay_s;
    char clock[16];
    struct tm tm;

    if (delay_s == 0)
        return false;
    strftime(clock, sizeof(clock), "%T", gmtime_r(&until, &tm));
    condition_set_repair(c, "backing off until %s UTC after %llu repairs in a row; check the disk",
                         clock, (unsigned long long)c->args.history->streak);
    return true;
}

enum condition_state condition_of(const struct condition *c, uint64_t id)
{
    if (id == c->args.self->member_id)
        return own_state(c);
    for (size_t i = 0; i < c->report_count; i++)
        if (c->reports[i].id == id && peers_is_up(c->args.peers, id))
            return c->reports[i].state;
    return CONDITION_UNKNOWN;
}

uint64_t condition_confirmed_index(const struct condition *c, uint64_t id)
{
    for (size_t i = 0; i < c->report_count; i++)
        if (c->reports[i].id == id)
            return c->reports[i].confirmed_index;
    return 0;
}

/* Returns NULL if the table is full. The rows of former members are reused. */
static struct report *report_of(struct condition *c, uint64_t id)
{
    struct report *unused = NULL;

    for (size_t i = 0; i < c->report_count; i++) {
        if (c->reports[i].id == id)
            return &c->reports[i];
        if (!peers_has(c->args.peers, c->reports[i].id))
            unused = &c->reports[i];
    }
    if (unused == NULL && c->report_count < ARRAY_LEN(c->reports))
        unused = &c->reports[c->report_count++];
    if (unused != NULL)
        *unused = (struct report){.id = id};
    return unused;
}

int condition_on_peer(struct condition *c, uint64_t from, struct bytes body)
{
    struct wire_reader r = wire_reader(body);
    uint8_t state = wire_get_u8(&r);
    uint64_t repairs = wire_get_u64(&r);
    uint64_t confirmed_index = wire_get_u64(&r);
    struct report *report;

    if (wire_reader_done(&r) != 0 || state > CONDITION_HEALTHY)
        return -EBADMSG;
    report = report_of(c, from);
    if (report == NULL)
        return 0;
    /* The hashes of a replaced keyspace must not raise the CORRUPT alarm after the repair. */
    if (state == CONDITION_REPAIRING || repairs != report->repairs)
        hashes_forget(c->args.hashes, from);
    report->state = (enum condition_state)state;
    report->repairs = repairs;
    report->confirmed_index = confirmed_index;
    return 0;
}

void condition_on_down(struct condition *c, uint64_t id)
{
    for (size_t i = 0; i < c->report_count; i++)
        if (c->reports[i].id == id && c->reports[i].state == CONDITION_HEALTHY)
            c->reports[i].state = CONDITION_UNKNOWN;
}

void condition_tick(struct condition *c)
{
    if (++c->ticks % TELL_EVERY_TICKS == 0 || own_state(c) != c->told)
        tell_peers(c);
}

void condition_metrics(const struct condition *c, struct buf *b)
{
    metrics_u64(
        b, "conclave_repair_in_progress", "gauge",
        "1 if this member is being repaired or waits for a repair. It serves no requests meanwhile.",
        c->text[0] != '\0');
    repair_history_metrics(c->args.history, b);
}
