/* Watches the leader's own health, and chooses a successor. */
#include "raftd/upkeep/leadership.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/members/wanted.h"
#include "raftd/raftd_conf.h"
#include "raftd/self.h"
#include "raftd/state/states.h"
#include "raftd/state/successor.h"

struct leadership {
    struct leadership_args args;
    bool handing_over;
    uint64_t handover_until_ms;
    uint64_t offered_ms; /* when the current successor was chosen */
    struct successor_search search;
    uint64_t search_term;
    uint64_t disk_resignations;
    uint64_t ticked_ms; /* 0: there was no tick yet */
    uint64_t heartbeats_late;
};

struct leadership *leadership_new(const struct leadership_args *args)
{
    struct leadership *l = xcalloc(1, sizeof(*l));

    l->args = *args;
    return l;
}

void leadership_free(struct leadership *l)
{
    free(l);
}

/* ---- an orderly stop ---- */

static size_t list_candidates(const struct leadership *l, struct successor_candidate *ret)
{
    return states_list_candidates(l->args.states, consensus_raft(l->args.consensus), ret);
}

static uint64_t best_successor(const struct leadership *l, uint64_t except)
{
    struct successor_candidate list[RAFT_MEMBERS_MAX];
    size_t count = 0;

    for (size_t i = 0, all = list_candidates(l, list); i < all; i++)
        if (list[i].id != except)
            list[count++] = list[i];
    return successor_best(list, count, states_recent_index(l->args.states));
}

static bool offer(struct leadership *l, uint64_t to)
{
    if (to == 0 || raft_transfer_leader(consensus_raft(l->args.consensus), to) != 0)
        return false;
    l->offered_ms = self_now_ms(l->args.self);
    log_info("handing leadership to member %016" PRIx64, to);
    consensus_arm(l->args.consensus);
    return true;
}

/* A member whose stored is stalled ignores the offer, so the next one is tried. */
static void offer_to_next(struct leadership *l)
{
    uint64_t current = raft_transferee(consensus_raft(l->args.consensus));

    if (current == 0 ||
        self_now_ms(l->args.self) - l->offered_ms < l->args.self->conf->election_ms / 2)
        return;
    offer(l, best_successor(l, current));
}

static void handed_over(struct leadership *l)
{
    l->handing_over = false;
    daemon_handed_over(l->args.self->daemon);
}

void leadership_hand_over(struct leadership *l)
{
    if (l->handing_over)
        return;
    l->handing_over = true;
    l->handover_until_ms = self_now_ms(l->args.self) + 2 * l->args.self->conf->election_ms;
    if (!consensus_is_leader(l->args.consensus) || !offer(l, best_successor(l, 0)))
        handed_over(l);
}

static void check_handover(struct leadership *l)
{
    struct raft *raft = consensus_raft(l->args.consensus);

    if (!l->handing_over)
        return;
    if (!consensus_is_leader(l->args.consensus) ? raft_leader(raft) != 0
                                                : raft_transferee(raft) == 0)
        handed_over(l);
    else if (self_now_ms(l->args.self) >= l->handover_until_ms ||
             !states_hears_quorum(l->args.states)) /* Then nobody can be elected. */
        handed_over(l);
    else
        offer_to_next(l);
}

/* ---- a better member ---- */

static void seek_better(struct leadership *l)
{
    const struct member_report *own = states_own(l->args.states);
    const struct raft_status *status = consensus_status(l->args.consensus);
    struct raft *raft = consensus_raft(l->args.consensus);
    struct successor_candidate list[RAFT_MEMBERS_MAX];
    bool is_unlisted = wanted_omits_self(l->args.wanted, l->args.self);
    uint64_t to;

    if (!consensus_is_leader(l->args.consensus) || l->handing_over || raft_transferee(raft) != 0)
        return;
    if (l->search_term != raft_get_term(raft))
        l->search = (struct successor_search){0};
    l->search_term = raft_get_term(raft);
    to = successor_search_tick(&l->search, &(struct successor_view){
                                               .now_ms = self_now_ms(l->args.self),
                                               .election_ms = l->args.self->conf->election_ms,
                                               .last_index = status->last_index,
                                               .priority = own->priority,
                                               .disk_is_slow = own->disk_is_slow,
                                               .disk_ms = own->disk_ms,
                                               .candidates = list,
                                               .candidate_count = list_candidates(l, list),
                                               .is_unlisted = is_unlisted,
                                           });
    if (to == 0)
        return;
    if (own->disk_is_slow) {
        log_error("no write to the log was completed for %" PRIu64 " ms, giving up leadership",
                  own->disk_ms);
        l->disk_resignations++;
    } else if (is_unlisted) {
        log_info(
            "auto-membership: initial-cluster does not list this member, giving up leadership");
    } else {
        log_info("member %016" PRIx64 " has a higher leader-priority", to);
    }
    offer(l, to);
}

/* ---- the tick ---- */

void leadership_tick(struct leadership *l)
{
    seek_better(l);
    check_handover(l);
}

void leadership_time_tick(struct leadership *l)
{
    uint64_t now = self_now_ms(l->args.self);

    if (consensus_is_leader(l->args.consensus) &&
        !consensus_status(l->args.consensus)->sole_voter && l->ticked_ms != 0 &&
        now - l->ticked_ms > 2 * l->args.self->conf->heartbeat_ms)
        l->heartbeats_late++;
    l->ticked_ms = now;
}

uint64_t leadership_late_count(const struct leadership *l)
{
    return l->heartbeats_late;
}

uint64_t leadership_disk_resignations(const struct leadership *l)
{
    return l->disk_resignations;
}
