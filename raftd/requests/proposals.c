/*
 * The states of a proposal:
 *
 *   QUEUED --handed over--> SENT --committed--> forgotten
 *     |  ^                   | |
 *     |  '--certainly lost---' '--refused for good, perhaps lost, or timed out--> answered
 *     '--refused for good, or timed out--> answered
 *
 * A QUEUED proposal cannot be executed, so it may fail. A SENT proposal without an answer ends as
 * unknown. README.md ("A change of the leader") says when a proposal is certainly lost.
 */
#include "raftd/requests/proposals.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/proto/entry.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/server/limits.h"
#include "lib/proto/recovery.h"
#include "lib/util/containers/list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/links/gateways.h"
#include "raftd/members/membership.h"
#include "raftd/peer/peers.h"
#include "raftd/requests/proposer.h"
#include "raftd/requests/records.h"
#include "raftd/requests/timeline.h"
#include "raftd/self.h"

enum {
    PENDING_MAX = 200000,        /* proposals in either state */
    QUEUED_MAX = 5000,           /* a new proposal is refused if so many wait for a leader, */
    QUEUED_BYTES_MAX = 32 << 20, /* or so many bytes wait for any reason */
    KEPT_BYTES_MAX = 32 << 20,   /* beyond this, a proposal is sent without keeping its payload */
};

struct proposals {
    struct proposals_args args;
    struct records *records;
    struct list queued, sent; /* oldest first */
    size_t queued_count, queued_bytes;
    size_t queued_change_count;     /* of membership changes, among queued_count */
    size_t kept_bytes;              /* of the payloads of SENT proposals */
    uint64_t seen_index, seen_term; /* of the newest entry that was delivered to stored */
    bool flush_due;
    uint64_t failed_count;
};

static void free_payload(struct bytes *v)
{
    free((void *)(uintptr_t)v->data);
    *v = BYTES_EMPTY;
}

static void free_payloads(struct list *list)
{
    LIST_FOREACH(it, list)
        free_payload(&LIST_ENTRY(it, struct record, age)->payload);
}

struct proposals *proposals_new(const struct proposals_args *args)
{
    struct proposals *p = xcalloc(1, sizeof(*p));

    p->args = *args;
    p->records = records_new();
    list_init(&p->queued);
    list_init(&p->sent);
    return p;
}

void proposals_free(struct proposals *p)
{
    if (p == NULL)
        return;
    free_payloads(&p->queued);
    free_payloads(&p->sent);
    records_free(p->records);
    free(p);
}

/* ---- changes of state ---- */

static void uncount_queued(struct proposals *p, const struct record *rec)
{
    p->queued_count--;
    p->queued_change_count -= rec->is_conf;
    p->queued_bytes -= rec->payload.len;
}

static void record_free(struct proposals *p, struct record *rec)
{
    list_remove(&rec->age);
    if (rec->state == RECORD_QUEUED)
        uncount_queued(p, rec);
    else
        p->kept_bytes -= rec->payload.len;
    free_payload(&rec->payload);
    records_remove(p->records, rec);
}

static void refuse(struct proposals *p, const struct gateway_call *call, int outcome)
{
    p->failed_count++;
    gateways_reply(p->args.gateways, call, PROTO_PROPOSE_FAILED, outcome);
}

static void answer(struct proposals *p, struct record *rec, int outcome)
{
    timeline_add(p->args.timeline, &rec->call, rec->taken_ns, 0);
    refuse(p, &rec->call, outcome);
    record_free(p, rec);
}

static void mark_queued(struct proposals *p, struct record *rec)
{
    rec->state = RECORD_QUEUED;
    p->queued_count++;
    p->queued_change_count += rec->is_conf;
    p->queued_bytes += rec->payload.len;
    list_remove(&rec->age);
    list_push_back(&p->queued, &rec->age);
}

/* Within the term of the refusal the next attempt waits for a tick: the leader is handing over. */
static void queue_again(struct proposals *p, struct record *rec)
{
    p->kept_bytes -= rec->payload.len;
    p->flush_due = p->flush_due || rec->term != raft_get_term(consensus_raft(p->args.consensus));
    mark_queued(p, rec);
    consensus_arm(p->args.consensus);
}

static bool is_repeatable(const struct record *rec)
{
    return rec->is_bound && rec->payload.len != 0;
}

static void mark_sent(struct proposals *p, struct record *rec, struct bytes payload)
{
    bool forwarded = !consensus_is_leader(p->args.consensus);

    if (!forwarded || p->kept_bytes >= KEPT_BYTES_MAX)
        free_payload(&rec->payload);
    else if (rec->payload.len == 0)
        rec->payload = bytes_of(xmemdup(payload.data, payload.len), payload.len);
    p->kept_bytes += rec->payload.len;
    rec->is_bound = forwarded;
    rec->state = RECORD_SENT;
    if (rec->taken_ns == 0)
        rec->taken_ns = loop_now_ns(p->args.self->loop);
    rec->term = raft_get_term(consensus_raft(p->args.consensus));
    list_remove(&rec->age);
    list_push_back(&p->sent, &rec->age);
}

/* ---- new proposals ---- */

/* Only raftd and stored may propose these kinds. A gatewayd that was taken over must not set the
 * key that signs identities, or end the leases of other clients. */
static bool is_internal(enum proto_kind kind)
{
    switch (kind) {
    case PROTO_KIND_MEMBER_ATTR:
    case PROTO_KIND_ETCD_VERSION:
    case PROTO_KIND_CLUSTER_VERSION:
    case PROTO_KIND_LEASE_KEEPER:
    case PROTO_KIND_LEASE_CLOCK:
    case PROTO_KIND_LEASE_EXPIRE:
    case PROTO_KIND_AUTH_KEY:
    case PROTO_KIND_CONTENTS:
    case PROTO_KIND_V2_BEGIN:
    case PROTO_KIND_NOTHING:
    case PROTO_KIND_V2_EXPIRE:
    case PROTO_KIND_RECOVERY:
        return true;
    default:
        return false;
    }
}

/* The response to these comes from this member's keys, and a compaction discards the history that may
 * show which member is right. Logins, alarms and membership changes are the operator's means against a
 * divergence. */
static bool needs_right_keys(enum proto_kind kind)
{
    return kind == PROTO_KIND_PUT || kind == PROTO_KIND_DELETE_RANGE || kind == PROTO_KIND_TXN ||
           kind == PROTO_KIND_LEASE_GRANT || kind == PROTO_KIND_LEASE_GRANT_RESERVED ||
           kind == PROTO_KIND_LEASE_REVOKE || kind == PROTO_KIND_V2_WRITE ||
           kind == PROTO_KIND_COMPACT;
}

static bool lacks_right_keys(const struct proposals *p, struct bytes payload)
{
    return hashes_forbid_reads(p->args.hashes) && needs_right_keys(proto_payload_kind(payload));
}

/* Returns 0, or the outcome with which the proposal is refused. */
static int admit(struct proposals *p, const struct gateway_call *call, struct bytes payload,
                 struct proto_payload *ret)
{
    if (proto_payload_decode(payload, ret) != 0 || ret->origin_member != p->args.self->member_id ||
        ret->origin_generation != call->generation || call->generation == 0 ||
        ret->request_id != call->request_id || is_internal(ret->kind))
        return OUT_MALFORMED;
    if (proposer_is_too_large(p->args.proposer, ret->body))
        return OUT_REQUEST_TOO_LARGE;
    if (lacks_right_keys(p, payload))
        return OUT_CORRUPT;
    if (records_count(p->records) >= PENDING_MAX) {
        limit_hit(LIMIT_PENDING_PROPOSALS, PENDING_MAX, NULL);
        return OUT_TOO_MANY_REQUESTS;
    }
    if (records_find(p->records, ret->origin_generation, call->request_id) != NULL)
        return OUT_MALFORMED; /* the id is in use */
    return 0;
}

/* A removed member says that it has not proposed the write, so that a proxy repeats it elsewhere. */
static int hand_over(struct proposals *p, const struct record *rec, struct bytes payload)
{
    if (membership_is_removed(p->args.membership))
        return OUT_NO_LEADER;
    if (!rec->is_conf && proposer_admit(p->args.proposer, p->args.self->member_id, payload) != 0)
        return -EAGAIN;
    return proposer_hand_over(p->args.proposer, rec->key_tag, payload, rec->is_conf);
}

static bool queue_is_full(const struct proposals *p, size_t more_bytes)
{
    return p->queued_bytes + more_bytes > QUEUED_BYTES_MAX ||
           (p->queued_count >= QUEUED_MAX && !proposer_is_overloaded(p->args.proposer));
}

static bool is_held(const struct proposals *p)
{
    return !membership_is_named(p->args.membership);
}

/* A new proposal does not overtake those that are queued, except that writes pass a membership
 * change: it can wait for a hung member until its timeout. Leases, logins and membership changes
 * also pass the writes that wait for a member to catch up. */
static bool must_queue(const struct proposals *p, bool is_conf, struct bytes payload)
{
    if (proposer_exempts(p->args.proposer, payload))
        return (is_conf && p->queued_change_count != 0) || is_held(p);
    return p->queued_count > (is_conf ? 0 : p->queued_change_count) || is_held(p);
}

void proposals_add(struct proposals *p, const struct gateway_call *call, uint64_t key_tag,
                   struct bytes payload)
{
    struct proto_payload decoded;
    struct record *rec;
    bool is_conf;
    int out;

    out = admit(p, call, payload, &decoded);
    if (out != 0) {
        timeline_add(p->args.timeline, call, 0, 0);
        refuse(p, call, out);
        return;
    }
    is_conf = decoded.kind == PROTO_KIND_CONF_CHANGE;
    rec = records_add(p->records, call);
    rec->is_conf = is_conf;
    rec->key_tag = key_tag;
    rec->deadline_ms = self_now_ms(p->args.self) + p->args.self->request_timeout_ms;
    out = must_queue(p, is_conf, payload) ? -EAGAIN : hand_over(p, rec, payload);
    if (out == 0) {
        mark_sent(p, rec, payload);
        consensus_arm(p->args.consensus);
    } else if (out != -EAGAIN) {
        answer(p, rec, out);
    } else if (queue_is_full(p, payload.len)) {
        limit_hit(LIMIT_QUEUED_PROPOSALS, 0, NULL);
        answer(p, rec, OUT_TOO_MANY_REQUESTS);
    } else {
        rec->payload = bytes_of(xmemdup(payload.data, payload.len), payload.len);
        mark_queued(p, rec);
        consensus_arm(p->args.consensus);
    }
}

static struct record *first_queued(struct proposals *p, bool writes_only)
{
    LIST_FOREACH(it, &p->queued) {
        struct record *rec = LIST_ENTRY(it, struct record, age);

        if (!writes_only || !rec->is_conf)
            return rec;
    }
    return NULL;
}

void proposals_flush(struct proposals *p)
{
    bool change_waits = false;
    struct record *rec;

    p->flush_due = false;
    while (!is_held(p) && (rec = first_queued(p, change_waits)) != NULL) {
        int out = lacks_right_keys(p, rec->payload) ? OUT_CORRUPT : hand_over(p, rec, rec->payload);

        if (out == 0) {
            uncount_queued(p, rec);
            mark_sent(p, rec, rec->payload);
            consensus_arm(p->args.consensus);
        } else if (out != -EAGAIN) {
            answer(p, rec, out);
        } else if (rec->is_conf) {
            change_waits = true;
        } else {
            return;
        }
    }
}

bool proposals_flush_is_due(const struct proposals *p)
{
    return p->flush_due;
}

/* ---- the fate of sent proposals ---- */

int proposals_on_refused(struct proposals *p, const struct peer_frame *f)
{
    struct wire_reader reader = wire_reader(f->body);
    raft_term term = wire_get_u64(&reader);
    struct peer_propose_failed m;
    struct record *rec;
    int out;

    if (reader.bad || peer_propose_failed_decode(wire_rest(&reader), &m) != 0)
        return -EBADMSG;
    rec = records_find(p->records, m.generation, m.request_id);
    /* The late refusal of an earlier attempt says nothing about the attempt that is under way. */
    if (rec == NULL || rec->state != RECORD_SENT || !rec->is_bound || term != rec->term)
        return 0;
    out = m.outcome;
    if (out == OUT_NO_LEADER || out == OUT_NOT_LEADER)
        out = OUT_LEADER_CHANGED; /* The receiver was the leader when it was chosen. */
    if (out == OUT_LEADER_CHANGED && rec->payload.len != 0)
        queue_again(p, rec);
    else
        answer(p, rec, out < OUT_COUNT && out > 0 ? out : OUT_INTERNAL);
    return 0;
}

/* The committed log has reached this term without the proposals that were sent in older terms. */
static void end_older_terms(struct proposals *p, uint64_t term)
{
    struct list *sent = &p->sent;

    while (!list_empty(sent)) {
        struct record *rec = LIST_ENTRY(sent->next, struct record, age);

        if (rec->term >= term)
            break;
        if (is_repeatable(rec))
            queue_again(p, rec);
        else
            answer(p, rec, OUT_TIMEOUT_LEADER_FAIL);
    }
}

void proposals_on_entry(void *user, const struct raft_entry *e, const struct proto_payload *payload)
{
    struct proposals *p = user;
    struct record *rec;

    /* A snapshot skips entries, and any proposal that was sent may be among them. */
    if (e->index > p->seen_index + 1) {
        free_payloads(&p->sent);
        p->kept_bytes = 0;
    }
    p->seen_index = MAX(p->seen_index, e->index);
    if (e->term > p->seen_term) {
        p->seen_term = e->term;
        end_older_terms(p, e->term);
    }
    if (payload->origin_member != p->args.self->member_id || payload->origin_generation == 0)
        return;
    rec = records_find(p->records, payload->origin_generation, payload->request_id);
    if (rec == NULL)
        return;
    timeline_add(p->args.timeline, &rec->call, rec->taken_ns, e->index);
    record_free(p, rec); /* stored answers the gatewayd. */
}

void proposals_on_aborted(struct proposals *p, const struct raft_entry *e)
{
    struct proto_payload payload;
    struct record *rec;

    if (proto_payload_decode(raft_entry_bytes(e), &payload) != 0 ||
        payload.origin_member != p->args.self->member_id)
        return;
    rec = records_find(p->records, payload.origin_generation, payload.request_id);
    if (rec != NULL && rec->state == RECORD_SENT && !is_repeatable(rec))
        answer(p, rec, OUT_TIMEOUT_LEADER_FAIL);
}

/* A queued write has waited for a leader. A membership change may have waited for another one. */
static int outcome_of_late(const struct record *rec)
{
    return rec->state == RECORD_QUEUED && !rec->is_conf ? OUT_NOT_PROPOSED : OUT_TIMEOUT;
}

/* Returns the oldest proposal of the list if its deadline is not after `ms`. A proposal that has
 * changed lists can stand behind younger ones. It then expires with them, at most one timeout late. */
static struct record *first_due(const struct list *list, uint64_t ms)
{
    struct record *rec = list_empty(list) ? NULL : LIST_ENTRY(list->next, struct record, age);

    return rec != NULL && rec->deadline_ms <= ms ? rec : NULL;
}

void proposals_expire(struct proposals *p)
{
    uint64_t now = self_now_ms(p->args.self);
    struct record *rec;

    /* The refusal has to precede gatewayd's timeout, which leaves the outcome open. */
    while (proposer_is_overloaded(p->args.proposer) &&
           (rec = first_due(&p->queued, now + p->args.self->request_timeout_ms / 2)) != NULL) {
        limit_hit(LIMIT_QUEUED_PROPOSALS, 0, NULL);
        answer(p, rec, OUT_TOO_MANY_REQUESTS);
    }
    while ((rec = first_due(&p->queued, now)) != NULL || (rec = first_due(&p->sent, now)) != NULL)
        answer(p, rec, outcome_of_late(rec));
}

void proposals_on_gateway_down(struct proposals *p, uint32_t gateway)
{
    struct list *lists[] = {&p->queued, &p->sent};

    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        LIST_FOREACH_SAFE(it, tmp, lists[i]) {
            struct record *rec = LIST_ENTRY(it, struct record, age);

            if (rec->call.gateway == gateway)
                record_free(p, rec);
        }
    }
}

void proposals_explain(struct proposals *p, const struct gateway_call *call, struct buf *out)
{
    const struct record *rec = records_find(p->records, call->generation, call->request_id);

    if (rec != NULL)
        timeline_add(p->args.timeline, call, rec->taken_ns, 0);
    timeline_explain(p->args.timeline, consensus_raft(p->args.consensus), p->args.self->member_id,
                     call, out);
}

bool proposals_change_waits(const struct proposals *p)
{
    return p->queued_change_count != 0;
}

size_t proposals_pending_count(const struct proposals *p)
{
    return records_count(p->records);
}

uint64_t proposals_failed_count(const struct proposals *p)
{
    return p->failed_count;
}
