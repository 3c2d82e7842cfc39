/* The four hops of a question and its answer, in their order. */
#include "raftd/requests/questions.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/proto/lease_forward.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/links/stored_link.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

struct questions {
    struct questions_args args;
};

struct questions *questions_new(const struct questions_args *args)
{
    struct questions *q = xcalloc(1, sizeof(*q));

    q->args = *args;
    return q;
}

void questions_free(struct questions *q)
{
    free(q);
}

static void send_result(struct questions *q, uint64_t call_id, int outcome, struct bytes body)
{
    struct buf *b = stored_link_begin(q->args.stored, PROTO_FORWARD_RESULT, call_id);

    if (b == NULL)
        return;
    proto_forward_result_encode(
        b, &(struct proto_forward_result){.outcome = (uint16_t)outcome, .body = body});
    stored_link_end(q->args.stored);
}

static void send_reply(struct questions *q, uint64_t to, uint64_t call_id, int outcome,
                       struct bytes body)
{
    struct buf *b = peers_begin(q->args.peers, to, PEER_LANE_MAIN, PEER_FORWARD_REPLY);

    if (b == NULL)
        return;
    peer_forward_reply_encode(b, &(struct peer_forward_reply){.call_id = call_id,
                                                              .outcome = (uint16_t)outcome,
                                                              .body = body});
    peers_end(q->args.peers);
}

void questions_on_stored(struct questions *q, uint64_t call_id, struct bytes body)
{
    uint64_t leader = raft_leader(consensus_raft(q->args.consensus));
    struct buf *b = NULL;

    if (leader != 0 && leader != q->args.self->member_id)
        b = peers_begin(q->args.peers, leader, PEER_LANE_MAIN, PEER_FORWARD);
    if (b == NULL) {
        /* If this member leads itself, the ROLE that tells stored so is on its way. */
        send_result(q, call_id, leader == 0 ? OUT_NO_LEADER : OUT_NOT_LEADER, BYTES_EMPTY);
        return;
    }
    peer_forward_encode(b, &(struct peer_forward){.call_id = call_id, .body = body});
    peers_end(q->args.peers);
}

int questions_on_peer(struct questions *q, uint64_t from, struct bytes body)
{
    struct peer_forward m;
    struct buf *b;

    if (peer_forward_decode(body, &m) != 0)
        return -EBADMSG;
    b = consensus_is_leader(q->args.consensus) && stored_link_is_up(q->args.stored)
            ? stored_link_begin(q->args.stored, PROTO_FORWARDED, m.call_id)
            : NULL;
    if (b == NULL) {
        send_reply(q, from, m.call_id, OUT_NOT_LEADER, BYTES_EMPTY);
        return 0;
    }
    proto_forwarded_encode(b, &(struct proto_forwarded){.member_id = from, .body = m.body});
    stored_link_end(q->args.stored);
    return 0;
}

int questions_on_stored_reply(struct questions *q, uint64_t call_id, struct bytes body)
{
    struct proto_forward_reply m;

    if (proto_forward_reply_decode(body, &m) != 0)
        return -EBADMSG;
    send_reply(q, m.member_id, call_id, m.outcome, m.body);
    return 0;
}

int questions_on_peer_reply(struct questions *q, struct bytes body)
{
    struct peer_forward_reply m;

    if (peer_forward_reply_decode(body, &m) != 0)
        return -EBADMSG;
    if (stored_link_is_up(q->args.stored))
        send_result(q, m.call_id, m.outcome, m.body);
    return 0;
}
