/*
 * A member judges only itself, and gives up its keyspace only if more than half of all members
 * agree on another, not counting copies (upkeep/comparison.h). Without such a majority nobody can
 * tell which is right, and nothing is replaced.
 */
#include "raftd/repair/divergence.h"

#include <assert.h>
#include <stdlib.h>
#include "lib/proto/entry.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/links/stored_link.h"
#include "raftd/members/table.h"
#include "raftd/repair/condition.h"
#include "raftd/repair/history.h"
#include "raftd/repair/refetch.h"
#include "raftd/requests/proposer.h"
#include "raftd/self.h"
#include "raftd/upkeep/comparison.h"

struct divergence {
    struct divergence_args args;
    struct buf disarm;     /* etcdserverpb.AlarmRequest, once it has been proposed */
    uint64_t disarm_at_ms; /* of the next attempt */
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
        buf_fini(&d->disarm);
    free(d);
}

static bool is_majority(const struct divergence *d, size_t count)
{
    return count * 2 > raftd_members_count_others(d->args.members, d->args.self->member_id) + 1;
}

/* Chains that differ once differ for ever, so an agreement from before that index proves nothing. */
static bool chain_is_outvoted(const struct divergence *d)
{
    uint64_t ids[RAFT_MEMBERS_MAX];
    size_t count = hashes_list_different(d->args.hashes, ids), confirmed = 0;

    for (size_t i = 0; i < count; i++)
        confirmed += !hashes_is_copy(d->args.hashes, ids[i]) &&
                     condition_of(d->args.condition, ids[i]) == CONDITION_HEALTHY &&
                     condition_confirmed_index(d->args.condition, ids[i]) >=
                         hashes_differs_since(d->args.hashes, ids[i]);
    return is_majority(d, confirmed);
}

/* A keyspace is given up for another one only while that leaves every other voter serving. */
static bool fingerprint_is_outranked(const struct divergence *d)
{
    if (hashes_reference(d->args.hashes) == 0)
        return false;
    for (size_t i = 0; i < d->args.members->count; i++) {
        const struct raftd_member *m = &d->args.members->list[i];

        if (!m->removed && !m->is_learner &&
            condition_of(d->args.condition, m->id) != CONDITION_HEALTHY)
            return false;
    }
    return hashes_yield_to_reference(d->args.hashes);
}

/* A proposal can be lost, so it is repeated until it is committed. */
static void propose_disarm(struct divergence *d)
{
    uint64_t now = self_now_ms(d->args.self);

    assert(!d->args.history->is_open); /* The alarm outlasts the repair. */
    if (now < d->disarm_at_ms)
        return;
    buf_clear(&d->disarm);
    pb_put_u64(&d->disarm, 1, 2); /* DEACTIVATE */
    pb_put_u64(&d->disarm, 2, d->args.self->member_id);
    pb_put_u64(&d->disarm, 3, 2); /* CORRUPT */
    if (proposer_propose_own(d->args.proposer, PROTO_KIND_ALARM, buf_bytes(&d->disarm)) == 0)
        d->disarm_at_ms = now + d->args.self->conf->election_ms;
}

void divergence_on_committed(struct divergence *d, struct raft_entry *const *entries, size_t count)
{
    for (size_t i = 0; d->disarm.len != 0 && i < count; i++) {
        struct proto_payload p;

        if (proto_payload_decode(raft_entry_bytes(entries[i]), &p) != 0 ||
            p.kind != PROTO_KIND_ALARM || !bytes_eq(p.body, buf_bytes(&d->disarm)))
            continue;
        buf_clear(&d->disarm);
        repair_history_disarmed(d->args.history, d->args.self->loop);
    }
}

void divergence_tick(struct divergence *d)
{
    if (!stored_link_is_up(d->args.stored))
        return;
    if (chain_is_outvoted(d))
        refetch_discard(d->args.refetch, "its chain hash differs from that of the majority");
    else if (comparison_is_lost(d->args.comparison))
        refetch_discard(d->args.refetch, "its contents differ from those of the majority");
    else if (fingerprint_is_outranked(d))
        refetch_discard(
            d->args.refetch,
            "its leases or other metadata differ from those of other members, as they can after a migration from etcd");
    else if (d->args.history->must_disarm && hashes_confirmed_index(d->args.hashes) != 0)
        propose_disarm(d);
}
