/* Appends or refuses forwarded proposals at once. Only membership changes wait here. */
#include "raftd/requests/forwarded.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/server/limits.h"
#include "lib/util/list.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/peer/peers.h"
#include "raftd/requests/changes.h"
#include "raftd/requests/proposer.h"
#include "raftd/self.h"

struct waiting_change {
    struct list node;
    uint64_t from, deadline_ms;
    raft_term term;       /* that it is bound to, or 0 */
    struct bytes payload; /* owned */
};

struct forwarded {
    struct forwarded_args args;
    struct list waiting; /* oldest first */
    size_t waiting_count;
};

static void waiting_free(struct forwarded *fw, struct waiting_change *f)
{
    list_remove(&f->node);
    fw->waiting_count--;
    free((void *)(uintptr_t)f->payload.data);
    free(f);
}

struct forwarded *forwarded_new(const struct forwarded_args *args)
{
    struct forwarded *fw = xcalloc(1, sizeof(*fw));

    fw->args = *args;
    list_init(&fw->waiting);
    return fw;
}

void forwarded_free(struct forwarded *fw)
{
    if (fw == NULL)
        return;
    while (!list_empty(&fw->waiting))
        waiting_free(fw, LIST_ENTRY(fw->waiting.next, struct waiting_change, node));
    free(fw);
}

/* `term` is the term that the proposal was bound to, or 0. */
static void refuse_forwarded(struct forwarded *fw, uint64_t to, raft_term term,
                             const struct proto_payload *payload, int outcome)
{
    struct peer_propose_failed m = {.generation = payload->origin_generation,
                                    .request_id = payload->request_id,
                                    .outcome = (uint16_t)outcome};
    struct buf *b = peers_begin(fw->args.peers, to, PEER_LANE_MAIN,
                                term != 0 ? PEER_PROPOSE_FAILED_IN_TERM : PEER_PROPOSE_FAILED);

    if (b == NULL)
        return; /* The proposal times out at its sender. */
    if (term != 0)
        wire_put_u64(b, term);
    peer_propose_failed_encode(b, &m);
    peers_end(fw->args.peers);
}

static int take_forwarded(struct forwarded *fw, uint64_t from, raft_term term, struct bytes payload,
                          bool is_conf)
{
    struct waiting_change *f;
    int out;

    if (!consensus_is_leader(fw->args.consensus))
        return OUT_NO_LEADER; /* A proposal is never passed on to a third member. */
    if (term != 0 && term != raft_get_term(consensus_raft(fw->args.consensus)))
        return OUT_LEADER_CHANGED;
    if (changes_member_is_leaving(fw->args.changes, from))
        return OUT_LEADER_CHANGED;
    if (feed_is_congested(fw->args.feed)) {
        limit_hit(LIMIT_APPLY_BACKLOG, 0, NULL);
        return OUT_TOO_MANY_REQUESTS;
    }
    if (!is_conf)
        return proposer_append(fw->args.proposer, payload);
    out = changes_append(fw->args.changes, payload, term != 0);
    if (out != -EAGAIN)
        return out;
    if (fw->waiting_count >= RAFT_MEMBERS_MAX)
        return OUT_TOO_MANY_REQUESTS;
    f = xcalloc(1, sizeof(*f));
    f->from = from;
    f->term = term;
    f->deadline_ms = self_now_ms(fw->args.self) + fw->args.self->request_timeout_ms;
    f->payload = bytes_of(xmemdup(payload.data, payload.len), payload.len);
    list_push_back(&fw->waiting, &f->node);
    fw->waiting_count++;
    return 0;
}

int forwarded_on_frame(struct forwarded *fw, uint64_t from, const struct peer_frame *f)
{
    struct wire_reader reader = wire_reader(f->body);
    uint64_t key_tag = f->type == PEER_PROPOSE_FOR_KEY ? wire_get_u64(&reader) : 0;
    raft_term term = f->type != PEER_PROPOSE ? wire_get_u64(&reader) : 0;
    struct bytes payload = wire_rest(&reader);
    struct proto_payload decoded;
    int out;

    if (reader.bad || proto_payload_decode(payload, &decoded) != 0 ||
        decoded.origin_member != from || proposer_is_too_large(fw->args.proposer, decoded.body))
        return -EBADMSG;
    if (peers_key_is_revoked(fw->args.peers, key_tag))
        out = OUT_PERMISSION_DENIED;
    else
        out = take_forwarded(fw, from, term, payload, decoded.kind == PROTO_KIND_CONF_CHANGE);
    if (out == 0)
        consensus_arm(fw->args.consensus);
    else if (decoded.origin_generation != 0)
        refuse_forwarded(fw, from, term, &decoded, out);
    return 0;
}

void forwarded_flush(struct forwarded *fw)
{
    while (!list_empty(&fw->waiting)) {
        struct waiting_change *f = LIST_ENTRY(fw->waiting.next, struct waiting_change, node);
        struct proto_payload payload;
        int out = OUT_NO_LEADER;

        if (consensus_is_leader(fw->args.consensus) &&
            (f->term == 0 || f->term == raft_get_term(consensus_raft(fw->args.consensus))))
            out = changes_append(fw->args.changes, f->payload, f->term != 0);
        if (out == -EAGAIN && self_now_ms(fw->args.self) < f->deadline_ms)
            return;
        if (out == -EAGAIN)
            out = OUT_TIMEOUT;
        if (out != 0 && proto_payload_decode(f->payload, &payload) == 0)
            refuse_forwarded(fw, f->from, f->term, &payload, out);
        waiting_free(fw, f);
        consensus_arm(fw->args.consensus);
    }
}

bool forwarded_change_waits(const struct forwarded *fw)
{
    return fw->waiting_count != 0;
}
