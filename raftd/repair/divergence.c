/*
 * A member judges only itself, and gives up its keyspace only if a majority
 * agrees on another, not counting copies (upkeep/comparison.h). Without such a majority nobody can
 * tell which is right, and nothing is replaced. The voters whose chains differ then refuse
 * linearizable reads, until a majority decides. Only the leader raises the CORRUPT alarm for that,
 * because a follower may merely be cut off from the members that agree.
 */
#include "raftd/repair/divergence.h"

#include <assert.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/proto/entry.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "raftd/advice.h"
#include "raftd/consensus/consensus.h"
#include "raftd/keyspace/differences.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/links/stored_link.h"
#include "raftd/members/table.h"
#include "raftd/repair/condition.h"
#include "raftd/repair/history.h"
#include "raftd/repair/refetch.h"
#include "raftd/requests/proposer.h"
#include "raftd/self.h"
#include "raftd/upkeep/comparison.h"

/* Members report every second, but under load only some reports name an index that another member has
 * hashed too. A member that hangs never decides. */
enum { TIE_MS = 5000, OPEN_CONTEST_MS = 60000 };
enum alarm_action { ALARM_ACTIVATE = 1, ALARM_DEACTIVATE = 2 };

struct divergence {
    struct divergence_args args;
    struct buf request;       /* etcdserverpb.AlarmRequest, once it has been proposed */
    enum alarm_action action; /* of that request */
    uint64_t request_at_ms;   /* of the next attempt */
    uint64_t tie_ms;          /* since when the chains have been tied; 0: they are not */
    bool is_tie_reported;
    bool must_raise, has_tie_alarm; /* The latter holds from the first proposal on. */
};

struct divergence *divergence_new(const struct divergence_args *args)
{
    struct divergence *d = xcalloc(1, sizeof(*d));

    d->args = *args;
    return d;
}

void divergence_free(struct divergence *d)
{
    if (d != NULL)
        buf_fini(&d->request);
    free(d);
}

/* Chains that differ once differ for ever, so an agreement from before that index proves nothing. */
static bool chain_is_outvoted(const struct divergence *d)
{
    const struct raftd_members *members = d->args.members;
    size_t voters = 0, against = 0;

    for (const struct raftd_member *m = members->list; m != members->list + members->count; m++) {
        uint64_t since = hashes_differs_since(d->args.hashes, m->id);

        if (!raftd_member_is_voter(m))
            continue;
        voters++;
        against += since != 0 && !hashes_is_copy(d->args.hashes, m->id) &&
                   condition_of(d->args.condition, m->id) == CONDITION_HEALTHY &&
                   condition_confirmed_index(d->args.condition, m->id) >= since;
    }
    return against * 2 > voters;
}

/* A member that awaits its comparison serves nothing anyway, and after a migration that is reported. */
static void judge_tie(struct divergence *d)
{
    const struct raftd_member *self = raftd_members_find(d->args.members, d->args.self->member_id);
    enum peer_comparison progress = comparison_progress(d->args.comparison);
    uint64_t now = self_now_ms(d->args.self);
    bool is_patient;

    if (differences_index(d->args.differences, DIFFERENCE_CHAIN) == 0 ||
        !raftd_member_is_voter(self) || progress == PEER_COMPARISON_MIGRATED ||
        (!d->is_tie_reported && chain_is_outvoted(d))) {
        d->tie_ms = 0;
        d->is_tie_reported = d->must_raise = false;
        return;
    }
    if (d->tie_ms == 0)
        d->tie_ms = now;
    is_patient = progress != PEER_COMPARISON_RESTORED && hashes_may_find_majority(d->args.hashes);
    if (!d->is_tie_reported && now - d->tie_ms < (is_patient ? OPEN_CONTEST_MS : TIE_MS))
        return;
    differences_refuse(d->args.differences, DIFFERENCE_CHAIN);
    if (d->is_tie_reported)
        return;
    d->is_tie_reported = true;
    if (progress == PEER_COMPARISON_RESTORED) {
        log_error(
            "the members were restored from different files, and no file has a majority. Start "
            "any missing members, or stop all members and restore them from the same file");
        return;
    }
    log_error(
        "the keyspaces of the members differ, and no majority agrees: this member refuses "
        "linearizable reads, and the leader raises the CORRUPT alarm if it sees the same. Start any missing members, and check that all reach each other. If that "
        "decides nothing, stop all members, start the member whose data is right with "
        "force-new-cluster, disarm the alarm, and replace the others%s",
        RAFTD_ADVICE_POD_CHOOSE);
    d->must_raise = true;
}

/* A keyspace is given up for another one only while that leaves every other voter serving. */
static bool fingerprint_is_outranked(const struct divergence *d)
{
    if (hashes_reference(d->args.hashes) == 0)
        return false;
    for (size_t i = 0; i < d->args.members->count; i++) {
        const struct raftd_member *m = &d->args.members->list[i];

        if (raftd_member_is_voter(m) && condition_of(d->args.condition, m->id) != CONDITION_HEALTHY)
            return false;
    }
    return hashes_yield_to_reference(d->args.hashes);
}

/* A proposal can be lost, so it is repeated until it is committed. */
static void propose_alarm(struct divergence *d, enum alarm_action action)
{
    uint64_t now = self_now_ms(d->args.self);

    assert(action == ALARM_ACTIVATE ||
           !d->args.history->is_open); /* The alarm outlasts the repair. */
    if (now < d->request_at_ms)
        return;
    d->action = action;
    d->has_tie_alarm |= action == ALARM_ACTIVATE;
    buf_clear(&d->request);
    pb_put_u64(&d->request, 1, action);
    pb_put_u64(&d->request, 2, d->args.self->member_id);
    pb_put_u64(&d->request, 3, 2); /* CORRUPT */
    if (proposer_propose_own(d->args.proposer, PROTO_KIND_ALARM, buf_bytes(&d->request)) == 0)
        d->request_at_ms = now + d->args.self->conf->election_ms;
}

void divergence_on_committed(struct divergence *d, struct raft_entry *const *entries, size_t count)
{
    for (size_t i = 0; d->request.len != 0 && i < count; i++) {
        struct proto_payload p;

        if (proto_payload_decode(raft_entry_bytes(entries[i]), &p) != 0 ||
            p.kind != PROTO_KIND_ALARM || !bytes_eq(p.body, buf_bytes(&d->request)))
            continue;
        buf_clear(&d->request);
        if (d->action == ALARM_ACTIVATE) {
            d->must_raise = false;
            continue;
        }
        d->has_tie_alarm = d->must_raise;
        if (d->args.history->must_disarm)
            repair_history_disarmed(d->args.history, d->args.self->loop);
    }
}

/* Until then, the logs may be what differs, and this member may have the last copy of its writes. */
static bool has_committed_with_the_leader(const struct divergence *d)
{
    const struct raft *raft = consensus_raft(d->args.consensus);

    return raft != NULL && raft_leader(raft) != 0 && raft_has_committed_in_term(raft);
}

void divergence_tick(struct divergence *d)
{
    if (!stored_link_is_up(d->args.stored)) {
        d->tie_ms = 0;
        return;
    }
    judge_tie(d);
    if (chain_is_outvoted(d) && !has_committed_with_the_leader(d))
        return;
    if (chain_is_outvoted(d))
        refetch_discard(d->args.refetch, "its chain hash differs from that of the majority");
    else if (comparison_is_lost(d->args.comparison))
        refetch_discard(d->args.refetch, "its contents differ from those of the majority");
    else if (fingerprint_is_outranked(d))
        refetch_discard(
            d->args.refetch,
            "its leases or other metadata differ from those of other members, as they can after a migration from etcd");
    else if (d->must_raise && consensus_is_leader(d->args.consensus))
        propose_alarm(d, ALARM_ACTIVATE);
    else if ((d->args.history->must_disarm || (d->has_tie_alarm && !d->args.history->is_open)) &&
             !d->is_tie_reported && hashes_confirmed_index(d->args.hashes) != 0)
        propose_alarm(d, ALARM_DEACTIVATE);
}
