/*
 * Decides when a read is answered. A read that needs no barrier and has room on its link is
 * answered in the handler, without an allocation. The others wait as a struct stored_read:
 *
 *     arrived --> barrier (one for all that wait; one at a time) --> applied >= index --+
 *        |                                                                              |
 *        +--> blocked (link full, or our identity not known yet) <----------------------+
 *                      |
 *                      +--> answered; a large answer goes on as `active`, in parts
 *
 * A read that needs the key for stamps waits for it before its barrier.
 *
 * When the link to raftd breaks, an answered barrier stays valid, because its reads arrived before
 * the answer. An unanswered barrier is asked for again.
 */
#include "stored/serve/reads_internal.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/ipc/ipc.h"
#include "lib/loop/loop.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/proto/stages.h"
#include "lib/server/limits.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "lib/util/xmalloc.h"
#include "stored/auth/auth_service.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/apply/kv_freeze.h"
#include "stored/lease/lease_service.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/times/times.h"
#include "stored/turn/turn.h"

enum {
    BARRIER_RETRY_MS = 100,       /* while there is no leader */
    WAITING_READS_MAX = 65536,    /* per gatewayd */
    WAITING_BYTES_MAX = 64 << 20, /* of their requests */
};

/* Reads that share a barrier. */
struct stored_barrier {
    struct list node; /* in stored_reads.barriers */
    uint64_t id;      /* 0: not asked yet */
    bool known;       /* BARRIER_INDEX came */
    uint64_t index;
    struct list reads; /* struct stored_read.node */
};

/* ---- times, for gatewayd's log of slow requests ---- */

static void note_times(struct reads_lane *lane, uint64_t id, uint64_t taken_ns, uint64_t ready_ns,
                       bool is_over)
{
    id_notes_add(is_over ? &lane->reads->brief : &lane->reads->lasting,
                 (struct id_note){lane->gw->generation, id, {taken_ns, ready_ns}});
}

static void note_waiting(const struct stored_read *read)
{
    if (read != NULL && read->taken_ns != 0)
        note_times(read->lane, read->id, read->taken_ns, read->ready_ns, true);
}

void stored_reads_explain(struct stored_reads *reads, struct stored_gateway *gw, uint64_t id)
{
    struct buf *body = ipc_link_begin(gw->link, PROTO_STAGES, id);
    const uint64_t *note;

    if (body == NULL)
        return;
    note_waiting(hmap_get(&reads->lanes[gw->index].by_id, id));
    if ((note = id_notes_find(&reads->lasting, gw->generation, id)) != NULL ||
        (note = id_notes_find(&reads->brief, gw->generation, id)) != NULL)
        proto_stages_encode(body, &(struct proto_stages){.taken_ns = note[0], .ready_ns = note[1]});
    ipc_link_end(gw->link);
}

/* ---- waiting ---- */

/* Beginning a snapshot would delete the remaining keys of a large deletion in one go. */
static bool is_postponed(const struct stored_reads *reads, enum proto_read_kind kind)
{
    return kind == PROTO_READ_SNAPSHOT && kv_is_ending(kv_of(reads));
}

static void serve_waiting(struct stored_read *read)
{
    struct reads_lane *lane = read->lane;
    bool is_over;

    list_remove(&read->node);
    if (is_postponed(lane->reads, read->kind)) {
        list_push_back(&lane->reads->postponed, &read->node);
        return;
    }
    /* This also holds if a snapshot has replaced the keyspace while the read was blocked. */
    assert(read->read_index <= kv_applied_index(kv_of(lane->reads)));
    hmap_remove(&lane->by_id, read->id); /* an answer in parts takes the id over */
    is_over = stored_read_serve(
        lane, read->id,
        &(struct proto_read){.kind = read->kind,
                             .client = read->client_id,
                             .identity = bytes_of(read->bytes, read->stamp_len),
                             .body = bytes_of(read->bytes + read->stamp_len, read->body_len)});
    note_times(lane, read->id, read->taken_ns, read->ready_ns, is_over);
    stored_read_free(read);
}

/* The barrier for reads of this turn. */
static struct stored_barrier *barrier_to_ask(struct stored_reads *reads)
{
    struct stored_barrier *b;

    if (!list_empty(&reads->barriers)) {
        b = LIST_ENTRY(reads->barriers.prev, struct stored_barrier, node);
        if (b->id == 0)
            return b;
    }
    b = xcalloc(1, sizeof(*b));
    list_init(&b->reads);
    list_push_back(&reads->barriers, &b->node);
    return b;
}

static void barrier_free(struct stored_barrier *b)
{
    assert(list_empty(&b->reads));
    list_remove(&b->node);
    free(b);
}

/* Moves the reads of a barrier that got no usable answer to the next barrier. */
static void barrier_ask_again(struct stored_reads *reads, struct stored_barrier *b)
{
    struct stored_barrier *to;

    if (list_empty(&b->reads)) {
        barrier_free(b);
        return;
    }
    to = barrier_to_ask(reads);
    assert(to != b);
    list_move_all(&to->reads, &b->reads);
    barrier_free(b);
}

static bool can_serve(const struct reads_lane *lane)
{
    return stored_state_cluster_id(lane->reads->args.state) != 0 &&
           ipc_link_writable(lane->gw->link);
}

void stored_reads_request(struct stored_reads *reads, struct stored_gateway *gw, uint64_t id,
                          struct bytes body)
{
    struct reads_lane *lane = &reads->lanes[gw->index];
    struct stored_read *read;
    uint64_t now_ns = loop_now_ns(reads->args.loop);
    struct proto_read m;
    bool served_now, lacks_key;

    if (proto_read_decode(body, &m) != 0 || hmap_get(&lane->by_id, id) != NULL) {
        stored_gateway_send_result(gw, id, OUT_MALFORMED, BYTES_EMPTY);
        return;
    }
    if (m.kind == PROTO_READ_RANGE || m.kind == PROTO_READ_TXN || m.kind == PROTO_READ_V2_GET)
        engine_leveldb_count_read(stored_state_engine(reads->args.state));
    if (m.kind == PROTO_READ_LEASE_KEEP_ALIVE || m.kind == PROTO_READ_LEASE_KEEP_ALIVE_SHARED ||
        m.kind == PROTO_READ_LEASE_TTL) {
        int refused = kv_freeze_admit_read(kv_of(reads), m.kind);

        if (m.kind == PROTO_READ_LEASE_TTL)
            note_times(lane, id, now_ns, now_ns, false);
        if (refused == OUT_OK && m.kind != PROTO_READ_LEASE_TTL)
            refused = kv_auth_admit_read(kv_of(reads), m.kind, m.identity, m.body);
        if (refused == OUT_OK)
            refused = stored_leases_read(reads->args.leases, gw, id, &m);
        if (refused != OUT_OK)
            stored_gateway_send_result(gw, id, refused, BYTES_EMPTY);
        return;
    }
    /* A host has to see that the state is final even after the other members have stopped. */
    if (m.kind == PROTO_READ_ALARMS && kv_freeze_is_asked(m.body))
        m.linearizable = false;
    m.linearizable = m.linearizable || stored_auth_needs_barrier(reads->args.auth, &m);
    lacks_key = (m.kind == PROTO_READ_AUTH_IDENTITY || m.kind == PROTO_READ_AUTH_LOGIN) &&
                stored_auth_awaits_key(reads->args.auth);
    served_now =
        !lacks_key && (!m.linearizable || stored_raftd_needs_no_barrier(reads->args.raftd));
    if (served_now && can_serve(lane) && list_empty(&lane->blocked) &&
        !is_postponed(reads, m.kind)) {
        note_times(lane, id, now_ns, now_ns, stored_read_serve(lane, id, &m));
        return;
    }
    if (lane->by_id.count >= WAITING_READS_MAX ||
        lane->waiting_bytes + m.identity.len + m.body.len > WAITING_BYTES_MAX) {
        stored_read_forget_secret(&m);
        limit_hit(LIMIT_WAITING_READS, 0, NULL);
        stored_gateway_send_result(gw, id, OUT_TOO_MANY_REQUESTS, BYTES_EMPTY);
        return;
    }
    read = xmalloc(sizeof(*read) + m.identity.len + m.body.len);
    memset(read, 0, sizeof(*read));
    read->lane = lane;
    read->id = id;
    read->kind = m.kind;
    read->client_id = m.client;
    read->taken_ns = now_ns;
    read->ready_ns = served_now ? now_ns : 0;
    read->stamp_len = m.identity.len;
    read->body_len = m.body.len;
    if (m.identity.len > 0)
        memcpy(read->bytes, m.identity.data, m.identity.len);
    if (m.body.len > 0)
        memcpy(read->bytes + m.identity.len, m.body.data, m.body.len);
    stored_read_forget_secret(&m);
    lane->waiting_bytes += m.identity.len + m.body.len;
    hmap_put(&lane->by_id, id, read);
    if (served_now) {
        list_push_back(&lane->blocked, &read->node);
    } else if (lacks_key) {
        list_push_back(&reads->keyless, &read->node);
    } else {
        list_push_back(&barrier_to_ask(reads)->reads, &read->node);
        stored_turn_request(reads->args.turn);
    }
}

void stored_reads_cancel(struct stored_reads *reads, struct stored_gateway *gw, uint64_t id)
{
    struct reads_lane *lane = &reads->lanes[gw->index];
    struct stored_read *read = hmap_get(&lane->by_id, id);

    note_waiting(read);
    if (read != NULL)
        stored_read_free(read);
    stored_times_cancel(reads->args.times, gw, &id);
    stored_turn_request(reads->args.turn); /* A sort or a compaction may have waited for it. */
}

void stored_reads_ack(struct stored_reads *reads, struct stored_gateway *gw, uint64_t id,
                      uint64_t bytes)
{
    struct reads_lane *lane = &reads->lanes[gw->index];
    struct stored_read *read = hmap_get(&lane->by_id, id);

    if (read == NULL || !credit_ack(&read->credit, bytes))
        return; /* The read has ended, or the count is impossible. */
    read->is_acked = true;
    stored_turn_request(reads->args.turn);
}

void stored_reads_gateway_down(struct stored_reads *reads, struct stored_gateway *gw)
{
    struct reads_lane *lane = &reads->lanes[gw->index];
    uint64_t id;
    void *value;
    size_t pos = 0;

    while (hmap_next(&lane->by_id, &pos, &id, &value)) {
        stored_read_free(value);
        pos--; /* Another read may have moved into this slot. */
    }
    stored_times_cancel(reads->args.times, gw, NULL);
    stored_turn_request(reads->args.turn);
    assert(list_empty(&lane->blocked));
    assert(lane->waiting_bytes == 0);
}

/* ---- barriers ---- */

static void on_barrier_retry(void *user)
{
    struct stored_reads *reads = user;

    stored_turn_request(reads->args.turn);
}

/* A member whose keyspace differs still serves these. Without them nobody could log in, list and
 * disarm the alarms, or remove a member. */
static bool is_for_recovery(enum proto_read_kind kind)
{
    return kind == PROTO_READ_ALARMS || kind == PROTO_READ_MEMBERS ||
           kind == PROTO_READ_MEMBER_TABLE || kind == PROTO_READ_AUTH_LOGIN ||
           kind == PROTO_READ_AUTH_IDENTITY || kind == PROTO_READ_AUTH_NEED;
}

static void refuse(struct stored_read *read, int outcome)
{
    stored_gateway_send_result(read->lane->gw, read->id, outcome, BYTES_EMPTY);
    note_waiting(read);
    stored_read_free(read);
}

static void refuse_as_corrupt(struct stored_barrier *b)
{
    LIST_FOREACH_SAFE(it, tmp, &b->reads) {
        struct stored_read *read = LIST_ENTRY(it, struct stored_read, node);

        if (!is_for_recovery(read->kind))
            refuse(read, OUT_CORRUPT);
    }
}

void stored_reads_barrier_index(struct stored_reads *reads, uint64_t id,
                                const struct proto_barrier_index *m)
{
    LIST_FOREACH_SAFE(it, tmp, &reads->barriers) {
        struct stored_barrier *b = LIST_ENTRY(it, struct stored_barrier, node);

        if (b->id != id || b->known || id == 0)
            continue;
        if (m->outcome == OUT_CORRUPT)
            refuse_as_corrupt(b);
        if (m->outcome == OUT_OK || m->outcome == OUT_CORRUPT) {
            b->known = true;
            b->index = m->index;
            stored_turn_request(reads->args.turn);
        } else if (m->outcome == OUT_NO_LEADER) {
            /* etcd lets a read wait for a leader until its own deadline */
            barrier_ask_again(reads, b);
            loop_timer_start(reads->barrier_timer, BARRIER_RETRY_MS, 0);
        } else {
            while (!list_empty(&b->reads))
                refuse(LIST_ENTRY(b->reads.next, struct stored_read, node),
                       m->outcome < OUT_COUNT ? m->outcome : OUT_INTERNAL);
            barrier_free(b);
            stored_turn_request(reads->args.turn); /* The next barrier has waited for this one. */
        }
        return;
    }
}

void stored_reads_raftd_down(struct stored_reads *reads)
{
    struct list lost;

    loop_timer_stop(reads->barrier_timer);
    list_init(&lost);
    LIST_FOREACH_SAFE(it, tmp, &reads->barriers) {
        struct stored_barrier *b = LIST_ENTRY(it, struct stored_barrier, node);

        if (b->id != 0 && !b->known) {
            list_remove(it);
            list_push_back(&lost, it);
        }
    }
    while (!list_empty(&lost))
        barrier_ask_again(reads, LIST_ENTRY(lost.next, struct stored_barrier, node));
}

static bool barrier_is_asked(const struct stored_reads *reads)
{
    LIST_FOREACH(it, &reads->barriers) {
        const struct stored_barrier *b = LIST_ENTRY(it, struct stored_barrier, node);

        if (b->id != 0 && !b->known)
            return true;
    }
    return false;
}

/* A barrier costs a round of the whole cluster, so reads that arrive during one share the next. */
static void ask_barrier(struct stored_reads *reads)
{
    struct stored_barrier *b;

    if (list_empty(&reads->barriers) || !stored_raftd_is_up(reads->args.raftd) ||
        loop_timer_active(reads->barrier_timer) || barrier_is_asked(reads))
        return;
    b = LIST_ENTRY(reads->barriers.prev, struct stored_barrier, node);
    if (b->id != 0)
        return;
    if (list_empty(&b->reads)) { /* All its reads were cancelled. */
        barrier_free(b);
        return;
    }
    b->id = stored_raftd_new_barrier_id(reads->args.raftd);
    ipc_link_send(stored_raftd_link(reads->args.raftd), PROTO_READ_BARRIER, b->id, BYTES_EMPTY);
}

/* Serves the reads of each barrier whose index is applied, and frees those barriers. */
static void serve_barriers(struct stored_reads *reads)
{
    uint64_t applied, now_ns;

    if (list_empty(&reads->barriers))
        return;
    applied = kv_applied_index(kv_of(reads));
    LIST_FOREACH_SAFE(it, tmp, &reads->barriers) {
        struct stored_barrier *b = LIST_ENTRY(it, struct stored_barrier, node);

        if (!b->known || b->index > applied)
            continue;
        now_ns = loop_clock_ns();
        while (!list_empty(&b->reads)) {
            struct stored_read *read = LIST_ENTRY(b->reads.next, struct stored_read, node);

            read->ready_ns = now_ns;
            read->read_index = b->index;
            if (can_serve(read->lane)) {
                serve_waiting(read);
            } else {
                list_remove(&read->node);
                list_push_back(&read->lane->blocked, &read->node);
            }
        }
        barrier_free(b);
    }
}

static void serve_blocked(struct reads_lane *lane)
{
    while (!list_empty(&lane->blocked) && can_serve(lane))
        serve_waiting(LIST_ENTRY(lane->blocked.next, struct stored_read, node));
}

/* ---- the turn ---- */

void stored_reads_work(struct stored_reads *reads)
{
    while (!list_empty(&reads->keyless) && !stored_auth_awaits_key(reads->args.auth))
        list_push_back(&barrier_to_ask(reads)->reads, list_pop_front(&reads->keyless));
    while (!list_empty(&reads->postponed) && !kv_is_ending(kv_of(reads))) {
        struct stored_read *read =
            LIST_ENTRY(list_pop_front(&reads->postponed), struct stored_read, node);

        list_push_back(&read->lane->blocked, &read->node);
    }
    serve_barriers(reads);
    ask_barrier(reads);
    for (uint64_t i = 0; i < reads->args.gateways->count; i++)
        serve_blocked(&reads->lanes[i]);
    stored_reads_send_parts(reads);
}

struct stored_reads *stored_reads_new(const struct stored_reads_args *args)
{
    struct stored_reads *reads = xcalloc(1, sizeof(*reads));

    reads->args = *args;
    reads->lanes = xcalloc(reads->args.gateways->count, sizeof(*reads->lanes));
    for (uint64_t i = 0; i < reads->args.gateways->count; i++) {
        reads->lanes[i].reads = reads;
        reads->lanes[i].gw = &reads->args.gateways->items[i];
        list_init(&reads->lanes[i].blocked);
    }
    list_init(&reads->barriers);
    list_init(&reads->active);
    rr_init(&reads->clients);
    list_init(&reads->keyless);
    list_init(&reads->postponed);
    reads->barrier_timer =
        loop_timer_new(reads->args.loop, "barrier retry", on_barrier_retry, reads);
    reads->stall_timer =
        loop_timer_new(reads->args.loop, "slow reads", stored_reads_on_stall_timer, reads);
    return reads;
}

void stored_reads_free(struct stored_reads *reads)
{
    if (reads == NULL)
        return;
    for (uint64_t i = 0; i < reads->args.gateways->count; i++) {
        stored_reads_gateway_down(reads, reads->lanes[i].gw);
        hmap_fini(&reads->lanes[i].by_id);
        hmap_fini(&reads->lanes[i].clients);
    }
    free(reads->lanes);
    while (!list_empty(&reads->barriers))
        barrier_free(LIST_ENTRY(reads->barriers.next, struct stored_barrier, node));
    loop_timer_free(reads->barrier_timer);
    loop_timer_free(reads->stall_timer);
    free(reads);
}
