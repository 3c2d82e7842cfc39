/*
 * Connects the gatewayds to the tree of API 2: listings, statistics and waits. A new event is
 * encoded as JSON and sent once, however many requests wait for it. Events from the history are
 * sent in batches, for a slice of each turn and while the link has room.
 */
#include "stored/serve/v2_service.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/ipc/ipc.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/v2.h"
#include "lib/proto/v2_auth.h"
#include "lib/util/buf.h"
#include "lib/util/clock.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/kv_v2.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/turn/turn.h"
#include "stored/v2/v2_auth.h"
#include "stored/v2/v2_event.h"
#include "stored/v2/v2_json.h"
#include "stored/v2/v2_list.h"
#include "stored/v2/v2_node.h"
#include "stored/v2/v2_store.h"
#include "stored/v2/v2_waits.h"

enum {
    COLLECT_NODES = 4096,            /* a few hundred microseconds */
    HISTORY_BATCH_BYTES = 128 << 10, /* its last event may exceed it */
};

/* A V2_WAIT that begins in the history, until it is served. */
struct v2_catch_up {
    struct list node;
    uint64_t id;
    struct proto_v2_wait request; /* points into body */
    uint8_t body[];
};

/* The waits of one gatewayd. */
struct v2_lane {
    struct stored_v2 *service;
    struct stored_gateway *gw;
    struct v2_waits waits;
    struct list catch_ups; /* oldest first */
    struct hmap catch_ups_by_id;
    bool has_event_json; /* its gatewayd was sent the newest event */
};

struct stored_v2 {
    struct stored_v2_args args;
    struct v2_lane *lanes;
    uint64_t waits_total;  /* including those that were answered at once */
    struct buf event_json; /* the newest event, if a request waited for it */
};

static struct kv *kv_of(const struct stored_v2 *service)
{
    return stored_state_kv(service->args.state);
}

/* ---- reads ---- */

int stored_v2_get(struct stored_v2 *service, struct bytes stamp, struct bytes body, struct buf *out,
                  struct v2_list **ret_rest)
{
    struct v2_raft raft = {kv_applied_index(kv_of(service)),
                           stored_raftd_role(service->args.raftd)->term};
    struct proto_v2_get m;
    struct v2_list list;
    int outcome;

    if (proto_v2_get_decode(body, &m) != 0)
        return OUT_MALFORMED;
    outcome = kv_v2_may(kv_of(service), stamp,
                        &(struct v2_access){.path = m.path,
                                            .slash = (m.flags & PROTO_V2_GET_SLASH) != 0,
                                            .recursive = (m.flags & PROTO_V2_GET_RECURSIVE) != 0});
    if (outcome != OUT_OK)
        return outcome;
    if (v2_list_begin(&list, kv_v2(kv_of(service)), &m, raft, clock_unix_ns(), out) &&
        v2_list_next(&list, STORED_PART_BYTES, out)) {
        *ret_rest = xmemdup(&list, sizeof(list));
        return -EINPROGRESS;
    }
    v2_list_fini(&list);
    return OUT_OK;
}

void stored_v2_list_free(struct v2_list *list)
{
    if (list != NULL)
        v2_list_fini(list);
    free(list);
}

int stored_v2_auth_get(struct stored_v2 *service, struct bytes stamp, struct bytes body,
                       struct buf *out)
{
    const struct v2_store *v2 = kv_v2(kv_of(service));
    CLEANUP(buf_fini) struct buf json = BUF_INIT;
    struct proto_v2_auth_get m;
    int outcome = OUT_OK, status;

    if (proto_v2_auth_get_decode(body, &m) != 0)
        return OUT_MALFORMED;
    if (m.question != PROTO_V2_AUTH_ENABLED)
        outcome = kv_v2_is_root(kv_of(service), stamp);
    if (outcome != OUT_OK)
        return outcome;
    status = v2_auth_show(&v2->auth, &m, &json);
    proto_v2_head_encode(out,
                         &(struct proto_v2_head){.status = (uint16_t)status, .index = v2->index});
    buf_append_bytes(out, buf_bytes(&json));
    return OUT_OK;
}

static size_t count_waits(const struct stored_v2 *service)
{
    size_t count = 0;

    for (uint64_t i = 0; i < service->args.gateways->count; i++)
        count += service->lanes[i].waits.by_id.count;
    return count;
}

void stored_v2_stats(struct stored_v2 *service, struct buf *out)
{
    static const struct {
        const char *name;
        enum v2_action action;
    } rows[] = {
        {"gets", V2_GET},
        {"sets", V2_SET},
        {"delete", V2_DELETE},
        {"update", V2_UPDATE},
        {"create", V2_CREATE},
        {"compareAndSwap", V2_COMPARE_AND_SWAP},
        {"compareAndDelete", V2_COMPARE_AND_DELETE},
    };
    const struct v2_store *v2 = kv_v2(kv_of(service));
    const struct v2_counts *counts = v2->stats.by_action;

    proto_v2_head_encode(out, &(struct proto_v2_head){.status = 200, .index = v2->index});
    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        buf_appendf(out, "%s\"%sSuccess\":%" PRIu64 ",\"%sFail\":%" PRIu64, i == 0 ? "{" : ",",
                    rows[i].name, counts[rows[i].action].succeeded, rows[i].name,
                    counts[rows[i].action].failed);
    buf_appendf(out, ",\"expireCount\":%" PRIu64 ",\"watchers\":%zu}", counts[V2_EXPIRE].succeeded,
                count_waits(service));
}

static void put_counts(const struct stored_v2 *service, struct buf *b, const char *name,
                       const char *help, bool reads, bool failed)
{
    char labels[64];

    metrics_family(b, name, "counter", help);
    for (int action = V2_GET; action < V2_EXPIRE; action++) {
        const struct v2_counts *counts = &kv_v2(kv_of(service))->stats.by_action[action];

        if ((action == V2_GET) != reads)
            continue;
        snprintf(labels, sizeof(labels), "action=\"%s\"", v2_action_name(action));
        metrics_sample(b, name, labels, failed ? counts->failed : counts->succeeded);
    }
}

void stored_v2_metrics(const struct stored_v2 *service, struct buf *b)
{
    metrics_u64(b, "etcd_debugging_store_expires_total", "counter",
                "Total number of expired v2 keys.",
                kv_v2(kv_of(service))->stats.by_action[V2_EXPIRE].succeeded);
    put_counts(service, b, "etcd_debugging_store_reads_total",
               "Total number of v2 reads served by this member.", true, false);
    put_counts(service, b, "etcd_debugging_store_reads_failed_total",
               "Number of failed v2 reads on this member.", true, true);
    put_counts(service, b, "etcd_debugging_store_writes_total",
               "Total number of v2 writes seen by this member.", false, false);
    put_counts(service, b, "etcd_debugging_store_writes_failed_total",
               "Number of failed v2 writes seen by this member.", false, true);
    metrics_u64(b, "etcd_debugging_store_watch_requests_total", "counter",
                "Total number of v2 watch requests.", service->waits_total);
    metrics_u64(b, "etcd_debugging_store_watchers", "gauge",
                "v2 watch requests that wait for an event.", count_waits(service));
}

/* ---- waits ---- */

static void send_event(struct v2_lane *lane, uint64_t id, uint64_t event_index,
                       const struct proto_v2_head *head, struct bytes json)
{
    struct buf *b = ipc_link_begin(lane->gw->link, PROTO_V2_EVENT, id);

    if (b == NULL)
        return;
    proto_v2_event_encode(b, &(struct proto_v2_event){.event_index = event_index});
    proto_v2_head_encode(b, head);
    buf_append_bytes(b, json);
    ipc_link_end(lane->gw->link);
}

static void tell(void *user, const struct v2_wait *wait, const struct v2_event *e)
{
    struct v2_lane *lane = user;
    struct stored_v2 *service = lane->service;

    if (service->event_json.len == 0)
        v2_json_event(&service->event_json, e,
                      v2_store_now(kv_v2(kv_of(service)), clock_unix_ns()));
    send_event(lane, wait->id, e->index,
               &(struct proto_v2_head){.status = 200, .index = wait->index},
               lane->has_event_json ? BYTES_EMPTY : buf_bytes(&service->event_json));
    lane->has_event_json = true;
}

/* Tells gatewayd how far its waits have come, so that they go on from there if stored restarts. */
static void send_told(struct v2_lane *lane, uint64_t index)
{
    struct buf *b = ipc_link_begin(lane->gw->link, PROTO_V2_TOLD, 0);

    if (b == NULL)
        return;
    proto_u64_encode(b, &(struct proto_u64){index});
    ipc_link_end(lane->gw->link);
}

static void on_event(void *user, const struct v2_event *e)
{
    struct stored_v2 *service = user;

    buf_clear(&service->event_json);
    for (uint64_t i = 0; i < service->args.gateways->count; i++) {
        struct v2_lane *lane = &service->lanes[i];

        lane->has_event_json = false;
        v2_waits_tell(&lane->waits, e, tell, lane);
        if (e->index % PROTO_V2_TOLD_EVENTS == 0 && lane->waits.by_id.count > 0)
            send_told(lane, e->index);
    }
}

/* Until a migrated store has begun, its history is only as long as etcd's log was. */
static uint64_t oldest_index(const struct v2_store *v2)
{
    if (v2->begun || !v2_store_is_migrated(v2))
        return v2_history_oldest(&v2->history);
    return v2->history.count > 0 ? v2_history_at(&v2->history, 0)->index : v2->index + 1;
}

static void refuse_cleared(struct v2_lane *lane, uint64_t id, uint64_t since)
{
    const struct v2_store *v2 = kv_v2(kv_of(lane->service));
    CLEANUP(buf_fini) struct buf answer = BUF_INIT;
    CLEANUP(buf_fini) struct buf cause = BUF_INIT;
    struct buf *b = ipc_link_begin(lane->gw->link, PROTO_V2_EVENT, id);

    if (b == NULL)
        return;
    buf_appendf(&cause, "the requested history has been cleared [%" PRIu64 "/%" PRIu64 "]",
                oldest_index(v2), since);
    v2_store_refuse(v2, V2_HISTORY_CLEARED, buf_bytes(&cause), &answer);
    proto_v2_event_encode(b, &(struct proto_v2_event){.answer = buf_bytes(&answer)});
    ipc_link_end(lane->gw->link);
}

static void refuse_unauthorized(struct v2_lane *lane, uint64_t id)
{
    CLEANUP(buf_fini) struct buf answer = BUF_INIT;
    struct buf *b = ipc_link_begin(lane->gw->link, PROTO_V2_EVENT, id);

    if (b == NULL)
        return;
    proto_v2_head_encode(
        &answer, &(struct proto_v2_head){.status = (uint16_t)v2_error_status(V2_UNAUTHORIZED),
                                         .error_code = V2_UNAUTHORIZED});
    v2_json_error(&answer, V2_UNAUTHORIZED, BYTES_LIT("Insufficient credentials"), 0);
    proto_v2_event_encode(b, &(struct proto_v2_event){.answer = buf_bytes(&answer)});
    ipc_link_end(lane->gw->link);
}

/* Sends matching events from the history first. A stream then goes on, whereas etcd forgets it. */
static void begin_wait(struct v2_lane *lane, uint64_t id, const struct proto_v2_wait *m)
{
    struct v2_store *v2 = kv_v2(kv_of(lane->service));
    bool recursive = (m->flags & PROTO_V2_WAIT_RECURSIVE) != 0;
    bool is_stream = (m->flags & PROTO_V2_WAIT_STREAM) != 0;
    struct proto_v2_head head = {.status = 200,
                                 .index = v2->index,
                                 .raft_index = kv_applied_index(kv_of(lane->service)),
                                 .raft_term = stored_raftd_role(lane->service->args.raftd)->term};
    uint64_t since = m->since != 0 ? m->since : v2->index + 1;
    const struct v2_event *e;
    size_t batch_bytes = 0;
    struct v2_wait *wait;
    struct buf *b;

    if (kv_v2_may_still(kv_of(lane->service), m->identity,
                        &(struct v2_access){.path = m->path,
                                            .slash = (m->flags & PROTO_V2_WAIT_SLASH) != 0,
                                            .recursive = recursive}) != OUT_OK) {
        refuse_unauthorized(lane, id);
        return;
    }
    lane->service->waits_total++;
    if (since < oldest_index(v2)) {
        refuse_cleared(lane, id, since);
        return;
    }
    while ((e = v2_history_find(&v2->history, m->path, recursive, since)) != NULL) {
        CLEANUP(buf_fini) struct buf json = BUF_INIT;

        if (batch_bytes >= HISTORY_BATCH_BYTES) {
            ipc_link_send(lane->gw->link, PROTO_V2_WAIT_AGAIN, id, BYTES_EMPTY);
            return;
        }
        v2_json_event(&json, e, v2_store_now(v2, clock_unix_ns()));
        send_event(lane, id, e->index, &head, buf_bytes(&json));
        batch_bytes += json.len;
        since = e->index + 1;
        if (!is_stream)
            return;
    }
    b = ipc_link_begin(lane->gw->link, PROTO_V2_WAITING, id);
    if (b == NULL)
        return;
    proto_v2_head_encode(b, &head);
    ipc_link_end(lane->gw->link);
    wait = v2_waits_add(&lane->waits, id, m->path);
    wait->since = since;
    wait->index = head.index;
    wait->recursive = recursive;
    wait->is_stream = is_stream;
}

static void catch_up_add(struct v2_lane *lane, uint64_t id, struct bytes body)
{
    struct v2_catch_up *c = xcalloc(1, sizeof(*c) + body.len);

    c->id = id;
    memcpy(c->body, body.data, body.len);
    proto_v2_wait_decode(bytes_of(c->body, body.len), &c->request);
    list_push_back(&lane->catch_ups, &c->node);
    hmap_put(&lane->catch_ups_by_id, id, c);
    stored_turn_request(lane->service->args.turn);
}

static void catch_up_free(struct v2_lane *lane, struct v2_catch_up *c)
{
    if (c == NULL)
        return;
    hmap_remove(&lane->catch_ups_by_id, c->id);
    list_remove(&c->node);
    free(c);
}

static void serve_catch_ups(struct v2_lane *lane)
{
    uint64_t deadline_ns = list_empty(&lane->catch_ups)
                               ? 0
                               : loop_clock_ns() + stored_turn_slice_ns(lane->service->args.turn,
                                                                        STORED_WORK_V2_HISTORY);

    while (!list_empty(&lane->catch_ups) && ipc_link_writable(lane->gw->link)) {
        struct v2_catch_up *c = LIST_ENTRY(lane->catch_ups.next, struct v2_catch_up, node);

        begin_wait(lane, c->id, &c->request);
        catch_up_free(lane, c);
        if (!list_empty(&lane->catch_ups) && loop_clock_ns() >= deadline_ns) {
            stored_turn_defer(lane->service->args.turn, STORED_WORK_V2_HISTORY);
            return;
        }
    }
}

static void lane_fini(struct v2_lane *lane)
{
    v2_waits_fini(&lane->waits);
    while (!list_empty(&lane->catch_ups))
        catch_up_free(lane, LIST_ENTRY(lane->catch_ups.next, struct v2_catch_up, node));
    hmap_fini(&lane->catch_ups_by_id);
}

int stored_v2_frame(struct stored_v2 *service, struct stored_gateway *gw, uint16_t type,
                    uint64_t id, struct bytes body)
{
    struct v2_lane *lane = &service->lanes[gw->index];
    struct proto_v2_wait m;

    if (type == PROTO_V2_UNWAIT) {
        v2_waits_end(&lane->waits, id);
        catch_up_free(lane, hmap_get(&lane->catch_ups_by_id, id));
        return 0;
    }
    if (proto_v2_wait_decode(body, &m) != 0 || hmap_get(&lane->waits.by_id, id) != NULL ||
        hmap_get(&lane->catch_ups_by_id, id) != NULL)
        return -EBADMSG;
    if (m.since != 0 && m.since <= kv_v2(kv_of(service))->index)
        catch_up_add(lane, id, body);
    else
        begin_wait(lane, id, &m);
    return 0;
}

void stored_v2_gateway_down(struct stored_v2 *service, struct stored_gateway *gw)
{
    struct v2_lane *lane = &service->lanes[gw->index];

    lane_fini(lane);
    v2_waits_init(&lane->waits);
}

/* ---- the state ---- */

/* No wait saw the events between the old state and this one. gatewayd therefore starts each wait
 * again from its place, and the wait finds those events in the history. */
void stored_v2_state_open(struct stored_v2 *service)
{
    struct v2_store *v2 = kv_v2(kv_of(service));

    v2->on_event = on_event;
    v2->on_event_user = service;
    for (uint64_t i = 0; i < service->args.gateways->count; i++) {
        struct v2_lane *lane = &service->lanes[i];

        if (lane->waits.by_id.count == 0)
            continue;
        stored_v2_gateway_down(service, lane->gw);
        ipc_link_send(lane->gw->link, PROTO_V2_WAIT_AGAIN, 0, BYTES_EMPTY);
    }
}

void stored_v2_work(struct stored_v2 *service)
{
    for (uint64_t i = 0; i < service->args.gateways->count; i++)
        serve_catch_ups(&service->lanes[i]);
    if (v2_garbage_collect(&kv_v2(kv_of(service))->garbage, COLLECT_NODES))
        stored_turn_request(service->args.turn);
}

struct stored_v2 *stored_v2_new(const struct stored_v2_args *args)
{
    struct stored_v2 *service = xcalloc(1, sizeof(*service));

    service->args = *args;
    service->lanes = xcalloc(service->args.gateways->count, sizeof(*service->lanes));
    for (uint64_t i = 0; i < service->args.gateways->count; i++) {
        service->lanes[i].service = service;
        service->lanes[i].gw = &service->args.gateways->items[i];
        v2_waits_init(&service->lanes[i].waits);
        list_init(&service->lanes[i].catch_ups);
    }
    return service;
}

void stored_v2_free(struct stored_v2 *service)
{
    if (service == NULL)
        return;
    for (uint64_t i = 0; i < service->args.gateways->count; i++)
        lane_fini(&service->lanes[i]);
    free(service->lanes);
    buf_fini(&service->event_json);
    free(service);
}
