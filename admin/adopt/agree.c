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
    COMMAND_TIMEOUT_MS = 3000,
    UNDECIDED = AGREED_NOT_YET + 1,
};

struct round {
    struct adoption *a;
    struct follower *follower;
    struct members_probe probe;
    struct adopt_members probed; /* the result of the last probe */
    struct adopt_members seen;   /* for their seen_ms */
    uint64_t probed_ms, ready_sent_ms, switch_sent_ms;
    char *note_error;
};

/* What the members are doing. */
struct tally {
    struct adopt_members pending;
    struct adopt_members unsure; /* the others that are not known to have left etcd */
    bool is_complete;            /* All have been probed. */
    size_t voters, etcd_voters, foreign_voters, other_etcds;
    size_t leaving_voters; /* this one, and those that have left etcd */
    bool is_own_note_seen;
};

static void round_fini(struct round *r)
{
    members_probe_cancel(&r->probe);
    adopt_members_fini(&r->probed);
    adopt_members_fini(&r->seen);
    free(r->note_error);
}

static void tally_fini(struct tally *t)
{
    adopt_members_fini(&t->pending);
    adopt_members_fini(&t->unsure);
}

static bool is_own(const struct round *r, const struct follower_member *member)
{
    return member->id == r->follower->status.member_id;
}

static const char *own_peer_url(const struct round *r)
{
    for (size_t i = 0; i < r->follower->status.member_count; i++) {
        const struct follower_member *member = &r->follower->status.members[i];

        if (is_own(r, member))
            return member->peer_url;
    }
    return r->a->peer_url;
}

static void send_note(struct round *r, uint64_t note)
{
    const struct follower_status *status = &r->follower->status;
    struct db_id id = {.cluster_id = status->cluster_id, .member_id = status->member_id};

    free(r->note_error);
    r->note_error = adopt_note_send(r->a, note, own_peer_url(r), id);
}

static void probe(struct round *r)
{
    if (members_probe_take(&r->probe, &r->probed))
        r->probed_ms = clock_monotonic_ms();
    if (r->probe.pid != 0 || clock_monotonic_ms() - r->probed_ms < PROBE_EVERY_MS)
        return;
    r->a->cluster_id = r->follower->status.cluster_id;
    adopt_members_fini(&r->a->members);
    for (size_t i = 0; i < r->follower->status.member_count; i++) {
        const struct follower_member *member = &r->follower->status.members[i];

        adopt_members_put(&r->a->members, member->name, member->peer_url);
    }
    members_probe_start(&r->probe, r->a);
}

static bool runs_etcd(struct round *r, const struct follower_member *member,
                      enum member_state state)
{
    struct adopt_member *s = adopt_members_put(&r->seen, member->name, member->peer_url);
    bool runs = (state & (MEMBER_RUNS_ETCD | MEMBER_RUNS_UNKNOWN)) != 0;

    if (member->is_ready || state == MEMBER_RUNS_CONCLAVE)
        s->seen_ms = 0;
    else if (runs)
        s->seen_ms = clock_monotonic_ms();
    return runs || (s->seen_ms != 0 && clock_monotonic_ms() - s->seen_ms < ABSENCE_MS);
}

static bool has_etcd_quorum(const struct tally *t)
{
    return t->etcd_voters > t->voters / 2;
}

static struct tally count(struct round *r)
{
    struct tally t = {.is_complete = true};

    for (size_t i = 0; i < r->follower->status.member_count; i++) {
        const struct follower_member *member = &r->follower->status.members[i];
        const struct adopt_member *probed = adopt_members_find(&r->probed, member->peer_url);
        enum member_state state = probed != NULL ? probed->state : MEMBER_NOT_ASKED;
        bool runs = is_own(r, member) || runs_etcd(r, member, state);
        /* An unreachable member may serve beyond a cut link, and a stopped one return as etcd. */
        bool leaves = is_own(r, member) || state == MEMBER_RUNS_CONCLAVE;

        t.voters += member->is_voter;
        t.etcd_voters += runs && member->is_voter;
        t.leaving_voters += leaves && member->is_voter;
        if (is_own(r, member)) {
            t.is_own_note_seen = member->is_ready;
            continue;
        }
        t.is_complete = t.is_complete && state != MEMBER_NOT_ASKED;
        t.other_etcds += runs;
        t.foreign_voters += state == MEMBER_FOREIGN && member->is_voter;
        if (runs && !member->is_ready)
            adopt_members_add(&t.pending, member->name, member->peer_url, state);
        if (!leaves)
            adopt_members_add(&t.unsure, member->name, member->peer_url, state);
    }
    if (!has_etcd_quorum(&t))
        adopt_members_move(&t.pending, &t.unsure);
    return t;
}

static void report_waiting(const struct round *r, const struct tally *t)
{
    CLEANUP(freep) char *names = adopt_members_describe(&t->pending);

    if (!has_etcd_quorum(t))
        admin_waiting(
            "Waiting for a majority: %s. `conclave adopt --skip-wait` switches without it.", names);
    else if (r->note_error != NULL)
        admin_waiting("Cannot tell the other hosts that this one is ready: %s.", r->note_error);
    else if (t->pending.count > 0)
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
    CLEANUP(freep) char *names = adopt_members_describe(&t->pending);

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
    if (t->pending.count == 0 && t->is_own_note_seen && is_due(&r->switch_sent_ms))
        send_note(r, ADOPT_NOTE_SWITCH);
    return UNDECIDED;
}

static int advance(struct round *r)
{
    if (!r->follower->status.is_busy && r->follower->status.has_responded)
        admin_sleep_ms(POLL_MS);
    return follower_advance(r->follower, r->a);
}

/* A WAL that etcd has left looks idle, and its copy would forget acknowledged entries and a vote.
 * An etcd that is stopping also responds without the lock, until it has closed its database. */
static int check_etcd_uses_wal(struct round *r)
{
    for (uint64_t began_ms = clock_monotonic_ms(); !r->follower->status.is_wal_locked;) {
        CLEANUP(freep) char *version = adopt_members_version(r->a, own_peer_url(r));
        bool is_late = clock_monotonic_ms() - began_ms > ABSENCE_MS;

        if (*version == '\0')
            break;
        if (advance(r) < 0)
            return -1;
        if (is_late && !r->follower->status.is_wal_locked)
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
    r->a->is_agreed = r->follower->status.has_switch;
    return r->a->is_agreed ? AGREED : AGREED_NOT_YET;
}

int adopt_agree(struct adoption *a, struct follower *f, enum adopt_wait wait,
                struct adopt_members *ret_pending)
{
    CLEANUP(round_fini) struct round r = {.a = a, .follower = f};
    uint64_t began_ms = 0;
    bool has_standby = false;
    int result = UNDECIDED;

    while (result == UNDECIDED) {
        CLEANUP(tally_fini) struct tally t = {0};

        if (advance(&r) < 0 || check_etcd_uses_wal(&r) < 0)
            return -1;
        a->is_agreed = f->status.has_switch;
        if (!has_standby && (a->is_agreed || f->status.is_ready)) {
            if (standby_start() < 0)
                return -1;
            has_standby = true;
        }
        if (a->is_agreed)
            return keep_current(&r, SPREAD_MS) < 0 ? -1 : AGREED;
        probe(&r);
        if (!f->status.is_ready)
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
        report_waiting(&r, &t);
        if (wait == ADOPT_WAIT_IN_UNIT &&
            clock_monotonic_ms() - began_ms >
                (t.pending.count > 0 ? 1U : 2U) * COMMAND_TIMEOUT_MS) {
            result = withdraw(&r);
            adopt_members_move(ret_pending, &t.pending);
        }
    }
    return result;
}
