#include "admin/adopt/agree.h"

#include <stdlib.h>
#include <string.h>
#include "admin/adopt/data.h"
#include "admin/adopt/follower.h"
#include "admin/adopt/members.h"
#include "admin/adopt/notes.h"
#include "admin/adopt/record.h"
#include "admin/adopt/standby.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/etcd/adopt_note.h"
#include "lib/util/clock.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

enum {
    POLL_MS = 25,
    NOTE_EVERY_MS = 1000,
    PROBE_EVERY_MS = 500,
    /* The leader's etcd must live until it has sent SWITCH to all. */
    SPREAD_MS = 250,
    /* A member whose etcd restarts, or whose link is cut for a moment, is still waited for. */
    ABSENCE_MS = 10000,
    /* The command waits so long for the others, and twice as long for their SWITCH. */
    PATIENCE_MS = 3000,
    UNDECIDED = AGREED_NOT_YET + 1,
};

struct round {
    struct adoption *a;
    struct follower *follower;
    struct members_probe probe;
    json_t *states;  /* {peer URL: enum member_state}, from the last probe */
    json_t *seen_ms; /* {peer URL: when it last ran etcd without being ready} */
    uint64_t probed_ms, ready_sent_ms, switch_sent_ms;
    char *note_error;
};

/* What the members are doing. */
struct tally {
    json_t *pending;
    json_t *unsure;   /* the others that are not known to have left etcd */
    bool is_complete; /* All have been probed. */
    size_t voters, etcd_voters, foreign_voters, other_etcds;
    size_t leaving_voters; /* this one, and those that have left etcd */
    bool is_own_note_seen;
};

static void round_fini(struct round *r)
{
    members_probe_cancel(&r->probe);
    json_decref(r->states);
    json_decref(r->seen_ms);
    free(r->note_error);
}

static void tally_fini(struct tally *t)
{
    json_decref(t->pending);
    json_decref(t->unsure);
}

static bool is_own(const struct round *r, const json_t *member)
{
    return strcmp(field_text(member, "id"), field_text(r->follower->status, "member")) == 0;
}

static const char *own_peer_url(const struct round *r)
{
    const json_t *member;
    size_t i;

    json_array_foreach(json_object_get(r->follower->status, "members"), i, member) {
        if (is_own(r, member))
            return field_text(member, "peer_url");
    }
    return r->a->peer_url;
}

static void send_note(struct round *r, uint64_t note)
{
    const json_t *status = r->follower->status;
    struct db_id id = {.cluster_id = strtoull(field_text(status, "cluster"), NULL, 16),
                       .member_id = strtoull(field_text(status, "member"), NULL, 16)};

    free(r->note_error);
    r->note_error = adopt_note_send(r->a, note, own_peer_url(r), id);
}

static void probe(struct round *r)
{
    json_t *states = members_probe_take(&r->probe), *member;
    size_t i;

    if (states != NULL) {
        json_decref(r->states);
        r->states = states;
        r->probed_ms = clock_monotonic_ms();
    }
    if (r->probe.pid != 0 || clock_monotonic_ms() - r->probed_ms < PROBE_EVERY_MS)
        return;
    r->a->cluster_id = strtoull(field_text(r->follower->status, "cluster"), NULL, 16);
    json_object_clear(r->a->members);
    json_array_foreach(json_object_get(r->follower->status, "members"), i, member) {
        json_object_set(r->a->members, field_text(member, "peer_url"),
                        json_object_get(member, "name"));
    }
    members_probe_start(&r->probe, r->a);
}

static bool runs_etcd(struct round *r, const json_t *member, enum member_state state)
{
    const char *url = field_text(member, "peer_url");
    bool runs = (state & (MEMBER_RUNS_ETCD | MEMBER_RUNS_UNKNOWN)) != 0;
    const json_t *seen;

    if (field_flag(member, "ready") || state == MEMBER_RUNS_CONCLAVE)
        json_object_del(r->seen_ms, url);
    else if (runs)
        json_object_set_new(r->seen_ms, url, json_integer((json_int_t)clock_monotonic_ms()));
    seen = json_object_get(r->seen_ms, url);
    return runs ||
           (seen != NULL && clock_monotonic_ms() - (uint64_t)json_integer_value(seen) < ABSENCE_MS);
}

static bool has_etcd_quorum(const struct tally *t)
{
    return t->etcd_voters > t->voters / 2;
}

static struct tally count(struct round *r)
{
    struct tally t = {.pending = json_array(), .unsure = json_array(), .is_complete = true};
    const json_t *member;
    size_t i;

    json_array_foreach(json_object_get(r->follower->status, "members"), i, member) {
        const char *url = field_text(member, "peer_url");
        enum member_state state =
            (enum member_state)json_integer_value(json_object_get(r->states, url));
        bool runs = is_own(r, member) || runs_etcd(r, member, state);
        /* An unreachable member may serve beyond a cut link, and a stopped one return as etcd. */
        bool leaves = is_own(r, member) || state == MEMBER_RUNS_CONCLAVE;

        t.voters += field_flag(member, "voter");
        t.etcd_voters += runs && field_flag(member, "voter");
        t.leaving_voters += leaves && field_flag(member, "voter");
        if (is_own(r, member)) {
            t.is_own_note_seen = field_flag(member, "ready");
            continue;
        }
        t.is_complete = t.is_complete && state != 0;
        t.other_etcds += runs;
        t.foreign_voters += state == MEMBER_FOREIGN && field_flag(member, "voter");
        if (runs && !field_flag(member, "ready"))
            json_array_append_new(t.pending,
                                  adopt_member_json(field_text(member, "name"), url, state));
        if (!leaves)
            json_array_append_new(t.unsure,
                                  adopt_member_json(field_text(member, "name"), url, state));
    }
    if (!has_etcd_quorum(&t)) {
        json_decref(t.pending);
        t.pending = json_incref(t.unsure);
    }
    return t;
}

static void tell_waiting(const struct round *r, const struct tally *t)
{
    CLEANUP(freep) char *names = adopt_members_describe(t->pending);

    if (!has_etcd_quorum(t))
        admin_waiting(
            "Waiting for a majority: %s. `conclave adopt --skip-wait` switches without it.", names);
    else if (r->note_error != NULL)
        admin_waiting("Cannot tell the other hosts that this one is ready: %s.", r->note_error);
    else if (json_array_size(t->pending) > 0)
        admin_waiting("Waiting for %s.", names);
}

static bool is_due(uint64_t *last_ms)
{
    if (clock_monotonic_ms() - *last_ms < NOTE_EVERY_MS)
        return false;
    *last_ms = clock_monotonic_ms();
    return true;
}

static int refuse_to_wait(const struct tally *t)
{
    CLEANUP(freep) char *names = adopt_members_describe(t->pending);

    return admin_fail("this etcd cannot rejoin %s: stop it, and replace its member with etcdctl",
                      names);
}

static int decide(struct round *r, const struct tally *t)
{
    if (!t->is_complete)
        return UNDECIDED;
    if (t->foreign_voters > t->voters / 2)
        return refuse_to_wait(t);
    if (t->leaving_voters > t->voters / 2 && (t->other_etcds == 0 || !has_etcd_quorum(t)))
        return AGREED;
    if (!has_etcd_quorum(t))
        return UNDECIDED;
    if (is_due(&r->ready_sent_ms))
        send_note(r, ADOPT_NOTE_READY);
    if (json_array_size(t->pending) == 0 && t->is_own_note_seen && is_due(&r->switch_sent_ms))
        send_note(r, ADOPT_NOTE_SWITCH);
    return UNDECIDED;
}

static int advance(struct round *r)
{
    if (!field_flag(r->follower->status, "busy") && r->follower->status != NULL)
        admin_sleep_ms(POLL_MS);
    return follower_advance(r->follower, r->a);
}

/* A WAL that etcd has left looks idle, and its copy would forget acknowledged entries and a vote.
 * An etcd that is stopping also responds without the lock, until it has closed its database. */
static int check_etcd_uses_wal(struct round *r)
{
    for (uint64_t began_ms = clock_monotonic_ms(); !field_flag(r->follower->status, "locked");) {
        CLEANUP(freep) char *version = adopt_members_version(r->a, own_peer_url(r));
        bool is_late = clock_monotonic_ms() - began_ms > ABSENCE_MS;

        if (*version == '\0')
            break;
        if (advance(r) < 0)
            return -1;
        if (is_late && !field_flag(r->follower->status, "locked"))
            return admin_fail("etcd no longer writes the WAL that was in %s; was its data moved?",
                              r->a->old_wal_dir);
    }
    return 0;
}

static int keep_current(struct round *r, uint64_t ms)
{
    for (uint64_t began_ms = clock_monotonic_ms(); clock_monotonic_ms() - began_ms < ms;)
        if (advance(r) < 0)
            return -1;
    return 0;
}

/* The others must not count on this host while the unit takes over from the command. */
static int withdraw(struct round *r)
{
    send_note(r, ADOPT_NOTE_WITHDRAW);
    if (keep_current(r, SPREAD_MS) < 0)
        return -1;
    r->a->is_agreed = field_flag(r->follower->status, "switch");
    return r->a->is_agreed ? AGREED : AGREED_NOT_YET;
}

int adopt_agree(struct adoption *a, struct follower *f, enum adopt_wait wait, json_t **ret_pending)
{
    CLEANUP(round_fini) struct round r = {.a = a, .follower = f, .seen_ms = json_object()};
    uint64_t began_ms = 0;
    bool has_standby = false;
    int result = UNDECIDED;

    while (result == UNDECIDED) {
        CLEANUP(tally_fini) struct tally t = {0};

        if (advance(&r) < 0 || check_etcd_uses_wal(&r) < 0)
            return -1;
        a->is_agreed = field_flag(f->status, "switch");
        if (!has_standby && (a->is_agreed || field_flag(f->status, "ready"))) {
            if (standby_start() < 0)
                return -1;
            has_standby = true;
        }
        if (a->is_agreed)
            return keep_current(&r, SPREAD_MS) < 0 ? -1 : AGREED;
        probe(&r);
        if (!field_flag(f->status, "ready"))
            continue;
        /* The follower writes so little that it may notice a full disk only at the switch. */
        if (wait != ADOPT_WAIT_NOT && adopt_data_check_room(a) < 0)
            return -1;
        t = count(&r);
        a->was_heard = a->was_heard || t.is_own_note_seen;
        result = wait == ADOPT_WAIT_NOT ? AGREED : decide(&r, &t);
        if (result != UNDECIDED || !t.is_complete)
            continue;
        began_ms = began_ms != 0 ? began_ms : clock_monotonic_ms();
        tell_waiting(&r, &t);
        if (wait == ADOPT_WAIT_IN_UNIT &&
            clock_monotonic_ms() - began_ms >
                (json_array_size(t.pending) > 0 ? 1U : 2U) * PATIENCE_MS) {
            result = withdraw(&r);
            *ret_pending = json_incref(t.pending);
        }
    }
    return result;
}
