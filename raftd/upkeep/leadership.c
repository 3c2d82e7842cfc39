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
#include "raftd/peer/peers.h"
#include "raftd/replication/readies.h"
#include "raftd/self.h"
#include "raftd/wal/wal_thread.h"

enum { DISK_RESIGN_PAUSE = 4 }; /* election timeouts between two resignations */

struct leadership {
    struct leadership_args args;
    bool handing_over;
    uint64_t handover_until_ms;
    uint64_t offered_ms; /* when the current successor was chosen */
    uint64_t disk_resigned_ms, disk_resignations;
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

static bool may_succeed(const struct leadership *l, uint64_t id, struct raft_progress *ret)
{
    return id != l->args.self->member_id &&
           raft_get_progress(consensus_raft(l->args.consensus), id, ret) && ret->recently_active &&
           peers_is_up(l->args.peers, id);
}

static uint64_t best_successor(const struct leadership *l)
{
    const struct raft_conf *conf = raft_get_conf(consensus_raft(l->args.consensus));
    uint64_t best = 0, best_match = 0;

    for (uint32_t i = 0; i < conf->voter_count; i++) {
        struct raft_progress p;

        if (may_succeed(l, conf->voters[i], &p) && p.match_index >= best_match) {
            best = p.id;
            best_match = p.match_index;
        }
    }
    return best;
}

/* Returns the next voter in the order of ids, wrapping around. */
static uint64_t next_successor(const struct leadership *l, uint64_t after)
{
    const struct raft_conf *conf = raft_get_conf(consensus_raft(l->args.consensus));
    uint64_t next = 0;

    for (uint32_t i = 0; i < conf->voter_count; i++) {
        uint64_t id = conf->voters[i];
        struct raft_progress p;

        if (may_succeed(l, id, &p) && (next == 0 || id - after - 1 < next - after - 1))
            next = id;
    }
    return next;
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
    uint64_t current = raft_transferee(consensus_raft(l->args.consensus)), next;

    if (current == 0 ||
        self_now_ms(l->args.self) - l->offered_ms < l->args.self->conf->election_ms / 2)
        return;
    next = next_successor(l, current);
    if (next != current)
        offer(l, next);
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
    if (!consensus_is_leader(l->args.consensus) || !offer(l, best_successor(l)))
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
    else if (self_now_ms(l->args.self) >= l->handover_until_ms)
        handed_over(l);
    else
        offer_to_next(l);
}

/* ---- a disk that hangs ---- */

/* A leader whose disk hangs still sends heartbeats, so no other member would ever campaign. */
static void check_disk(struct leadership *l)
{
    struct wal_thread_stats stats;
    uint64_t now = self_now_ms(l->args.self);

    readies_get_stats(l->args.readies, &stats);
    if (stats.busy_since_ns == 0 || !consensus_is_leader(l->args.consensus) ||
        consensus_status(l->args.consensus)->sole_voter ||
        loop_clock_ns() - stats.busy_since_ns <
            raft_patience(l->args.self->conf->election_ms) * 1000000 ||
        now - l->disk_resigned_ms < DISK_RESIGN_PAUSE * l->args.self->conf->election_ms)
        return;
    log_error("no write to the log was completed for %" PRIu64 " ms, giving up leadership",
              (loop_clock_ns() - stats.busy_since_ns) / 1000000);
    l->disk_resigned_ms = now;
    l->disk_resignations++;
    raft_step_down(consensus_raft(l->args.consensus));
    consensus_arm(l->args.consensus);
}

/* ---- the tick ---- */

void leadership_tick(struct leadership *l)
{
    check_disk(l);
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
