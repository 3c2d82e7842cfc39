/*
 * Appends or forwards payloads, and puts V2_BEGIN ahead of the first entry of API 2.
 *
 * While stored is far behind, the clients of each member get an allowance of proposals, which is
 * renewed when stored has worked off the backlog that there was at its first use. A member whose
 * clients write little therefore never waits for another's, and a stalled stored bounds the log.
 */
#include "raftd/requests/proposer.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/loop/loop.h"
#include "lib/proto/cluster_version.h"
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/server/limits.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/peer/peers.h"
#include "raftd/requests/changes.h"
#include "raftd/requests/write_limit.h"
#include "raftd/self.h"

enum {
    REQUEST_OVERHEAD = 512 << 10, /* allowed in a payload's body beside the request itself */
    /* The rest of the queue is left for appends, in case this member becomes the leader. */
    BACKLOG_BYTES_MAX = PEERS_QUEUE_BYTES_MAX - (24 << 20),
    ALLOWANCE = 256,
    RETRY_MS = 5, /* of writes that wait for the write limit, which no other event lifts */
};

struct allowance {
    uint64_t member_id;
    uint64_t renewal_index;
    uint32_t used;
};

struct proposer {
    struct proposer_args args;
    bool v2_begun;              /* as stored says */
    raft_term v2_proposed_term; /* in which this member appended V2_BEGIN */
    struct allowance allowances[RAFT_MEMBERS_MAX];
    struct write_limit limit;
    struct loop_timer *retry;
    uint64_t appended_bytes;
    bool delays, delayed_before; /* since the last proposer_begin_retry; in the round before */
    struct log_pace refusals;
};

static void on_retry(void *user)
{
    struct proposer *p = user;

    consensus_arm(p->args.consensus);
}

struct proposer *proposer_new(const struct proposer_args *args)
{
    struct proposer *p = xcalloc(1, sizeof(*p));

    p->args = *args;
    return p;
}

void proposer_free(struct proposer *p)
{
    if (p != NULL)
        loop_timer_free(p->retry);
    free(p);
}

bool proposer_is_too_large(const struct proposer *p, struct bytes body)
{
    return body.len > p->args.self->conf->max_request_bytes + REQUEST_OVERHEAD;
}

/* ---- overload ---- */

static int delay(struct proposer *p, enum limit limit)
{
    if (!p->delays && !p->delayed_before)
        limit_hit(limit, 0, NULL);
    p->delays = true;
    return -EAGAIN;
}

/* NULL: former members still hold all places. */
static struct allowance *allowance_of(struct proposer *p, uint64_t member_id)
{
    struct allowance *spare = NULL;

    for (struct allowance *a = p->allowances; a < p->allowances + RAFT_MEMBERS_MAX; a++) {
        if (a->renewal_index <= feed_applied_index(p->args.feed))
            spare = spare != NULL ? spare : a;
        else if (a->member_id == member_id)
            return a;
    }
    if (spare != NULL)
        *spare =
            (struct allowance){member_id, consensus_status(p->args.consensus)->commit_index, 0};
    return spare;
}

void proposer_limit_writes(struct proposer *p, uint64_t per_s)
{
    if (per_s != 0 && p->retry == NULL)
        p->retry = loop_timer_new(p->args.self->loop, "write limit", on_retry, p);
    write_limit_set(&p->limit, per_s, self_now_ms(p->args.self));
}

bool proposer_exempts(const struct proposer *p, struct bytes payload)
{
    unsigned int kind = proto_payload_kind(payload);

    return p->limit.per_s != 0 && kind != PROTO_KIND_PUT && kind != PROTO_KIND_DELETE_RANGE &&
           kind != PROTO_KIND_TXN && kind != PROTO_KIND_V2_WRITE;
}

int proposer_admit(struct proposer *p, uint64_t member_id, struct bytes payload)
{
    struct allowance *a = NULL;

    if (UNLIKELY(feed_is_congested(p->args.feed))) {
        a = allowance_of(p, member_id);
        if (a == NULL || a->used == ALLOWANCE)
            return delay(p, LIMIT_APPLY_BACKLOG);
    }
    if (UNLIKELY(p->limit.per_s != 0) && !proposer_exempts(p, payload) &&
        !write_limit_admit(&p->limit, member_id)) {
        if (!loop_timer_active(p->retry))
            loop_timer_start(p->retry, RETRY_MS, 0);
        return delay(p, LIMIT_CATCH_UP);
    }
    if (a != NULL)
        a->used++;
    return 0;
}

bool proposer_is_overloaded(const struct proposer *p)
{
    return p->delays;
}

bool proposer_begin_retry(struct proposer *p)
{
    if (p->limit.per_s != 0)
        write_limit_renew(&p->limit, self_now_ms(p->args.self));
    p->delayed_before = p->delays;
    p->delays = false;
    return p->delayed_before;
}

/* ---- appending ---- */

static bool is_admitted(const struct proposer *p, struct bytes payload)
{
    return cluster_version_admits(
        MAX(p->args.self->cluster_version, (unsigned int)CLUSTER_VERSION_MIN), payload);
}

/* The error of the v3 API cannot name the cause. */
static int not_capable(struct proposer *p, struct bytes payload)
{
    if (log_pace_allows(&p->refusals, self_now_ms(p->args.self), NULL))
        log_warn("refused a request that needs cluster version %u: upgrade the members that "
                 "`conclave status` names",
                 cluster_version_needed(payload));
    return OUT_NOT_CAPABLE;
}

static bool is_of_v2(struct bytes payload)
{
    unsigned int kind = proto_payload_kind(payload);

    return kind == PROTO_KIND_V2_BEGIN || kind == PROTO_KIND_V2_WRITE ||
           kind == PROTO_KIND_V2_AUTH || kind == PROTO_KIND_V2_EXPIRE;
}

static int begin_v2(struct proposer *p, struct bytes payload)
{
    raft_term term = raft_get_term(consensus_raft(p->args.consensus));
    int out;

    if (p->v2_begun || p->v2_proposed_term == term || !is_of_v2(payload))
        return 0;
    p->v2_proposed_term = term; /* This is set first, because V2_BEGIN passes here too. */
    out = proposer_propose_own(p, PROTO_KIND_V2_BEGIN, BYTES_EMPTY);
    if (out != 0)
        p->v2_proposed_term = 0;
    return out;
}

void proposer_on_v2_begun(struct proposer *p)
{
    p->v2_begun = true;
}

int proposer_append(struct proposer *p, struct bytes payload)
{
    struct raft_proposed place;
    int out;

    if (UNLIKELY(!is_admitted(p, payload)))
        return not_capable(p, payload);
    out = begin_v2(p, payload);
    if (out == 0)
        out = raft_propose(consensus_raft(p->args.consensus), RAFT_ENTRY_NORMAL, payload, &place);
    if (out == 0)
        p->appended_bytes += payload.len;
    return out == OUT_TOO_MANY_REQUESTS ? delay(p, LIMIT_UNCOMMITTED_BYTES) : out;
}

uint64_t proposer_appended_bytes(const struct proposer *p)
{
    return p->appended_bytes;
}

/* ---- forwarding ---- */

static bool forward(struct proposer *p, uint64_t leader, uint64_t key_tag, struct bytes payload)
{
    bool names_key = key_tag != 0 && peers_knows_revoked(p->args.peers, leader);
    struct buf *b;

    if (peers_backlog(p->args.peers, leader, PEER_LANE_ENTRIES) >= BACKLOG_BYTES_MAX)
        return false;
    b = peers_begin(p->args.peers, leader, PEER_LANE_ENTRIES,
                    names_key ? PEER_PROPOSE_FOR_KEY : PEER_PROPOSE_IN_TERM);
    if (b == NULL)
        return false;
    if (names_key)
        wire_put_u64(b, key_tag);
    wire_put_u64(b, raft_get_term(consensus_raft(p->args.consensus)));
    buf_append_bytes(b, payload);
    peers_end(p->args.peers);
    return true;
}

int proposer_hand_over(struct proposer *p, uint64_t key_tag, struct bytes payload, bool is_conf)
{
    struct raft *raft = consensus_raft(p->args.consensus);
    raft_id leader;
    int out;

    if (peers_key_is_revoked(p->args.peers, key_tag))
        return OUT_PERMISSION_DENIED;
    if (raft == NULL)
        return -EAGAIN;
    leader = raft_leader(raft);
    if (leader == 0)
        return -EAGAIN;
    /* A leader that supports less would append the entry, and then skip it. */
    if (leader != p->args.self->member_id && peers_is_up(p->args.peers, leader) &&
        peers_version(p->args.peers, leader) < cluster_version_needed(payload))
        return not_capable(p, payload);
    if (leader != p->args.self->member_id)
        return forward(p, leader, key_tag, payload) ? 0 : -EAGAIN;
    if (is_conf)
        return changes_append(p->args.changes, payload);
    out = proposer_append(p, payload);
    if (out == OUT_NO_LEADER || out == OUT_NOT_LEADER || out == OUT_LEADER_CHANGED)
        return -EAGAIN;
    return out;
}

/* ---- entries that no client waits for ---- */

int proposer_propose_own(struct proposer *p, enum proto_kind kind, struct bytes body)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct proto_payload payload = {.kind = kind,
                                    .origin_member = p->args.self->member_id,
                                    .request_id = p->args.self->process,
                                    .body = body};
    int out;

    proto_payload_encode(&b, &payload);
    out = proposer_hand_over(p, 0, buf_bytes(&b), false);
    if (out == 0) /* Otherwise each turn's retry of V2_BEGIN would request the next turn. */
        consensus_arm(p->args.consensus);
    return out == -EAGAIN ? OUT_NO_LEADER : out;
}

int proposer_on_stored(struct proposer *p, struct bytes body)
{
    struct proto_propose_own m;

    if (proto_propose_own_decode(body, &m) != 0 || m.kind == PROTO_KIND_CONF_CHANGE ||
        proposer_is_too_large(p, m.body))
        return -EBADMSG;
    if (m.term != 0 && (!consensus_is_leader(p->args.consensus) ||
                        raft_get_term(consensus_raft(p->args.consensus)) != m.term))
        return 0; /* stored decided this as the leader of a term that is over. */
    proposer_propose_own(p, m.kind, m.body);
    return 0;
}
