/*
 * Starts a transfer of leadership for each call, and keeps the calls until their outcome is known.
 */
#include "raftd/requests/moves.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/server/limits.h"
#include "lib/util/containers/list.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/links/gateways.h"
#include "raftd/members/table.h"
#include "raftd/self.h"

enum { MOVES_MAX = 256 };

struct move {
    struct list node;
    struct gateway_call call;
    uint64_t target, deadline_ms;
};

struct moves {
    struct moves_args args;
    struct list moves;
    size_t move_count;
};

struct moves *moves_new(const struct moves_args *args)
{
    struct moves *mv = xcalloc(1, sizeof(*mv));

    mv->args = *args;
    list_init(&mv->moves);
    return mv;
}

void moves_free(struct moves *mv)
{
    if (mv == NULL)
        return;
    while (!list_empty(&mv->moves))
        free(LIST_ENTRY(list_pop_front(&mv->moves), struct move, node));
    free(mv);
}

static void answer(struct moves *mv, struct move *m, int outcome)
{
    gateways_reply(mv->args.gateways, &m->call, PROTO_RAFT_CALLED, outcome);
    list_remove(&m->node);
    mv->move_count--;
    free(m);
}

static int start_move(struct moves *mv, uint64_t target)
{
    const struct raftd_member *m = raftd_members_find(mv->args.members, target);

    if (mv->move_count >= MOVES_MAX) {
        limit_hit(LIMIT_LEADER_TRANSFERS, MOVES_MAX, NULL);
        return OUT_TOO_MANY_REQUESTS;
    }
    if (!consensus_is_leader(mv->args.consensus))
        return OUT_NOT_LEADER;
    if (m == NULL || m->removed || m->is_learner)
        return OUT_BAD_LEADER_TRANSFEREE;
    return raft_transfer_leader(consensus_raft(mv->args.consensus), target);
}

void moves_add(struct moves *mv, const struct gateway_call *call, uint64_t target)
{
    int out = start_move(mv, target);
    struct move *m;

    if (out != 0 || target == mv->args.self->member_id) {
        gateways_reply(mv->args.gateways, call, PROTO_RAFT_CALLED, out);
        return;
    }
    log_info("moving leadership to member %016" PRIx64, target);
    m = xcalloc(1, sizeof(*m));
    *m = (struct move){.call = *call,
                       .target = target,
                       .deadline_ms =
                           self_now_ms(mv->args.self) + mv->args.self->request_timeout_ms};
    list_push_back(&mv->moves, &m->node);
    mv->move_count++;
    consensus_arm(mv->args.consensus);
}

void moves_settle(struct moves *mv)
{
    struct raft *raft = consensus_raft(mv->args.consensus);

    LIST_FOREACH_SAFE(it, tmp, &mv->moves) {
        struct move *m = LIST_ENTRY(it, struct move, node);

        if (raft_leader(raft) == m->target)
            answer(mv, m, OUT_OK);
        else if (self_now_ms(mv->args.self) >= m->deadline_ms ||
                 (consensus_is_leader(mv->args.consensus) && raft_transferee(raft) != m->target))
            answer(mv, m, OUT_LEADER_TRANSFER_TIMEOUT);
    }
}
