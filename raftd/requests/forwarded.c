/*
 * Writes wait here while the leader is overloaded, and membership changes for the one before. A new
 * proposal is tried at once, so it passes those that wait only because of their size or their sender.
 */
#include "raftd/requests/forwarded.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/server/limits.h"
#include "lib/util/containers/list.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/peer/peers.h"
#include "raftd/requests/changes.h"
#include "raftd/requests/proposer.h"
#include "raftd/self.h"

enum { WAITING_BYTES_MAX = 64 << 20 };

struct proposal {
    struct list node;
    uint64_t from, key_tag, deadline_ms;
    raft_term term; /* that it is bound to */
    struct bytes payload;
    bool is_conf, has_client;
    uint8_t copy[]; /* of the payload, while it waits */
};

struct forwarded {
    struct forwarded_args args;
    struct list changes, writes; /* those that wait, oldest first */
    size_t change_count, waiting_bytes;
};

static void waiting_free(struct forwarded *fw, struct proposal *p)
{
    list_remove(&p->node);
    fw->change_count -= p->is_conf;
    fw->waiting_bytes -= sizeof(*p) + p->payload.len;
    free(p);
}

struct forwarded *forwarded_new(const struct forwarded_args *args)
{
    struct forwarded *fw = xcalloc(1, sizeof(*fw));

    fw->args = *args;
    list_init(&fw->changes);
    list_init(&fw->writes);
    return fw;
}

void forwarded_free(struct forwarded *fw)
{
    if (fw == NULL)
        return;
    while (!list_empty(&fw->changes))
        waiting_free(fw, LIST_ENTRY(fw->changes.next, struct proposal, node));
    while (!list_empty(&fw->writes))
        waiting_free(fw, LIST_ENTRY(fw->writes.next, struct proposal, node));
    free(fw);
}

static void refuse(struct forwarded *fw, const struct proposal *p, int outcome)
{
    struct proto_payload payload;
    struct buf *b;

    if (!p->has_client || proto_payload_decode(p->payload, &payload) != 0)
        return;
    b = peers_begin(fw->args.peers, p->from, PEER_LANE_MAIN, PEER_PROPOSE_FAILED_IN_TERM);
    if (b == NULL)
        return; /* The proposal times out at its sender. */
    wire_put_u64(b, p->term);
    peer_propose_failed_encode(
        b, &(struct peer_propose_failed){.generation = payload.origin_generation,
                                         .request_id = payload.request_id,
                                         .outcome = (uint16_t)outcome});
    peers_end(fw->args.peers);
}

/* Returns 0, -EAGAIN if the proposal has to wait, or the outcome of its refusal. */
static int append(struct forwarded *fw, const struct proposal *p, bool is_new)
{
    if (peers_key_is_revoked(fw->args.peers, p->key_tag))
        return OUT_PERMISSION_DENIED;
    if (!consensus_is_leader(fw->args.consensus))
        return OUT_NO_LEADER; /* A proposal is never passed on to a third member. */
    if (p->term != raft_get_term(consensus_raft(fw->args.consensus)))
        return OUT_LEADER_CHANGED;
    if ((is_new || !p->is_conf) && changes_member_is_leaving(fw->args.changes, p->from))
        return OUT_LEADER_CHANGED;
    if (p->is_conf)
        return changes_append(fw->args.changes, p->payload);
    if (p->has_client && proposer_admit(fw->args.proposer, p->from, p->payload) != 0)
        return -EAGAIN;
    return proposer_append(fw->args.proposer, p->payload);
}

/* A write's refusal has to reach its sender before the timeout there leaves the outcome open. */
static int keep_waiting(struct forwarded *fw, const struct proposal *p)
{
    uint64_t timeout_ms = fw->args.self->request_timeout_ms;
    size_t size = sizeof(*p) + p->payload.len;
    struct proposal *kept;

    if (p->is_conf ? fw->change_count >= RAFT_MEMBERS_MAX
                   : fw->waiting_bytes + size > WAITING_BYTES_MAX) {
        limit_hit(LIMIT_QUEUED_PROPOSALS, 0, NULL);
        return OUT_TOO_MANY_REQUESTS;
    }
    kept = xmalloc(size);
    *kept = *p;
    kept->payload.data = memcpy(kept->copy, p->payload.data, p->payload.len);
    kept->deadline_ms = self_now_ms(fw->args.self) + (p->is_conf ? timeout_ms : timeout_ms / 2);
    list_push_back(p->is_conf ? &fw->changes : &fw->writes, &kept->node);
    fw->change_count += p->is_conf;
    fw->waiting_bytes += size;
    return 0;
}

int forwarded_on_frame(struct forwarded *fw, uint64_t from, const struct peer_frame *f)
{
    struct wire_reader reader = wire_reader(f->body);
    struct proposal p = {.from = from};
    struct proto_payload decoded;
    int out;

    p.key_tag = f->type == PEER_PROPOSE_FOR_KEY ? wire_get_u64(&reader) : 0;
    p.term = wire_get_u64(&reader);
    p.payload = wire_rest(&reader);
    if (reader.bad || proto_payload_decode(p.payload, &decoded) != 0 ||
        decoded.origin_member != from || proposer_is_too_large(fw->args.proposer, decoded.body))
        return -EBADMSG;
    p.is_conf = decoded.kind == PROTO_KIND_CONF_CHANGE;
    p.has_client = decoded.origin_generation != 0;
    out = append(fw, &p, true);
    if (out == -EAGAIN)
        out = keep_waiting(fw, &p);
    if (out == 0)
        consensus_arm(fw->args.consensus);
    else
        refuse(fw, &p, out);
    return 0;
}

static void flush_list(struct forwarded *fw, struct list *list)
{
    while (!list_empty(list)) {
        struct proposal *p = LIST_ENTRY(list->next, struct proposal, node);
        int out = append(fw, p, false);

        if (out == -EAGAIN && self_now_ms(fw->args.self) < p->deadline_ms)
            return;
        if (out == -EAGAIN && !p->is_conf)
            limit_hit(LIMIT_QUEUED_PROPOSALS, 0, NULL);
        if (out == -EAGAIN)
            out = p->is_conf ? OUT_TIMEOUT : OUT_TOO_MANY_REQUESTS;
        if (out != 0)
            refuse(fw, p, out);
        waiting_free(fw, p);
        consensus_arm(fw->args.consensus);
    }
}

void forwarded_flush(struct forwarded *fw)
{
    flush_list(fw, &fw->changes);
    flush_list(fw, &fw->writes);
}

bool forwarded_change_waits(const struct forwarded *fw)
{
    return fw->change_count != 0;
}
