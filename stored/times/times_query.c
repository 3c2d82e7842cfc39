/*
 * Serves History/Times. A follower passes the request to the leader, so all members respond alike.
 *
 *   request   i64 the follower's revision, TimesRequest
 *   response  i64 the leader's revision, TimesResponse without a header
 */
#include "stored/times/times_internal.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/etcd/history.pb-c.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/outcome.h"
#include "lib/server/limits.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/links/gateways.h"
#include "stored/turn/turn.h"

enum { QUERIES_MAX = 256, ASK_AGAIN_MS = 2000 };

struct query {
    struct list node;
    struct stored_gateway *gw;
    uint64_t id, forward_id;
    int64_t due_ms;
    struct buf message; /* for the leader */
};

/* What precedes the TimesRequest in a query's message. */
enum { PREFIX_BYTES = 2 + 8 };

/* Not packed: every decoder takes both forms, but lib/json encodes only this one. */
static void put_all(struct buf *out, uint32_t field, const struct time_view *view,
                    int64_t (*translate)(const struct time_view *, int64_t), const int64_t *values,
                    size_t count)
{
    for (size_t i = 0; i < count; i++) {
        pb_put_tag(out, field, PB_VARINT);
        pb_put_varint(out, (uint64_t)translate(view, values[i]));
    }
}

static int answer(struct stored_times *t, struct bytes message, struct buf *out)
{
    Conclavepb__TimesRequest *request =
        conclavepb__times_request__unpack(NULL, message.len, message.data);
    struct time_view *view = &t->view;

    if (request == NULL)
        return OUT_MALFORMED;
    time_view_update(view, &(struct time_view_args){.record = &t->record,
                                                    .now = t->now,
                                                    .revision = t->kv.revision,
                                                    .compact_revision = t->kv.compact_revision,
                                                    .usable_revision = t->shared_revision});
    wire_put_i64(out, t->kv.revision);
    put_all(out, PB_TIMES_RESPONSE__TIMES_MS, view, time_view_time_of, request->revisions,
            request->n_revisions);
    put_all(out, PB_TIMES_RESPONSE__REVISIONS, view, time_view_revision_at, request->times_ms,
            request->n_times_ms);
    pb_put_i64(out, PB_TIMES_RESPONSE__NOW_MS, t->now.wall_ms);
    pb_put_i64(out, PB_TIMES_RESPONSE__OLDEST_MS, time_view_oldest_ms(view));
    pb_put_i64(out, PB_TIMES_RESPONSE__COMPACT_REVISION, MAX(t->kv.compact_revision, 0));
    pb_put_i64(out, PB_TIMES_RESPONSE__EARLIEST_MS,
               time_view_earliest_of(view, request->earliest_of));
    for (size_t i = 0; i < t->voter_count; i++) {
        pb_put_tag(out, PB_TIMES_RESPONSE__CLOCKS_MS, PB_VARINT);
        pb_put_varint(out, i < t->vote_count ? (uint64_t)(t->now.uptime_ms + t->votes_ms[i]) : 0);
    }
    conclavepb__times_request__free_unpacked(request, NULL);
    return OUT_OK;
}

int times_query_respond(struct stored_times *t, struct bytes request, struct buf *out)
{
    struct wire_reader r = wire_reader(request);
    int64_t revision = wire_get_i64(&r);

    if (r.bad || request.len > PREFIX_BYTES + PROTO_TIMES_REQUEST_BYTES_MAX)
        return -EBADMSG;
    /* The follower may have applied more than the leader. It asks again. */
    return revision > t->kv.revision ? OUT_FUTURE_REVISION : answer(t, wire_rest(&r), out);
}

static void query_free(struct stored_times *t, struct query *q)
{
    list_remove(&q->node);
    t->query_count--;
    buf_fini(&q->message);
    free(q);
}

static void finish(struct stored_times *t, struct query *q, int outcome, struct bytes response)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    struct kv_header header = stored_raftd_header(t->args.raftd);
    struct wire_reader r = wire_reader(response);

    if (outcome == OUT_OK) {
        kv_put_header(&out, &header, wire_get_i64(&r));
        buf_append_bytes(&out, wire_rest(&r));
    }
    stored_gateway_send_result(q->gw, q->id, outcome, buf_bytes(&out));
    query_free(t, q);
}

static void answer_here(struct stored_times *t, struct query *q)
{
    CLEANUP(buf_fini) struct buf response = BUF_INIT;
    int outcome = answer(t, bytes_of(q->message.data + PREFIX_BYTES, q->message.len - PREFIX_BYTES),
                         &response);

    finish(t, q, outcome, buf_bytes(&response));
}

int stored_times_request(struct stored_times *t, struct stored_gateway *gw, uint64_t id,
                         struct bytes request)
{
    struct query *q;

    if (request.len > PROTO_TIMES_REQUEST_BYTES_MAX)
        return OUT_MALFORMED;
    if (t->query_count >= QUERIES_MAX) {
        limit_hit(LIMIT_WAITING_READS, QUERIES_MAX, NULL);
        return OUT_TOO_MANY_REQUESTS;
    }
    q = xcalloc(1, sizeof(*q));
    q->gw = gw;
    q->id = id;
    wire_put_u8(&q->message, PROTO_FORWARD_TIMES);
    wire_put_u8(&q->message, TIMES_OP_QUERY);
    wire_put_i64(&q->message, t->kv.revision);
    buf_append_bytes(&q->message, request);
    list_push_back(&t->queries, &q->node);
    t->query_count++;
    stored_turn_request(t->args.turn);
    return -EINPROGRESS;
}

void stored_times_cancel(struct stored_times *t, const struct stored_gateway *gw,
                         const uint64_t *id)
{
    LIST_FOREACH_SAFE(it, tmp, &t->queries) {
        struct query *q = LIST_ENTRY(it, struct query, node);

        if (q->gw == gw && (id == NULL || q->id == *id))
            query_free(t, q);
    }
}

void times_query_hurry(struct stored_times *t)
{
    LIST_FOREACH(it, &t->queries)
        LIST_ENTRY(it, struct query, node)->due_ms = 0;
}

int64_t times_query_work(struct stored_times *t)
{
    int64_t due_ms = TIMES_NEVER;

    if (list_empty(&t->queries) || t->leader_id == 0)
        return due_ms;
    /* One in a turn, because it may take 20,000 searches. */
    if (t->leads) {
        answer_here(t, LIST_ENTRY(t->queries.next, struct query, node));
        if (!list_empty(&t->queries))
            stored_turn_request(t->args.turn);
        return due_ms;
    }
    LIST_FOREACH(it, &t->queries) {
        struct query *q = LIST_ENTRY(it, struct query, node);

        if (t->now.uptime_ms >= q->due_ms) {
            q->forward_id = times_forward(t, &q->message);
            q->due_ms = t->now.uptime_ms + ASK_AGAIN_MS;
        }
        due_ms = MIN(due_ms, q->due_ms);
    }
    return due_ms;
}

int times_query_take(struct stored_times *t, uint64_t id, const struct proto_forward_result *m)
{
    if (m->outcome == OUT_OK && m->body.len < sizeof(int64_t))
        return -EBADMSG;
    LIST_FOREACH(it, &t->queries) {
        struct query *q = LIST_ENTRY(it, struct query, node);

        if (q->forward_id != id)
            continue;
        if (m->outcome == OUT_OK || m->outcome == OUT_MALFORMED)
            finish(t, q, m->outcome, m->body);
        else
            q->due_ms = t->now.uptime_ms + TIMES_RETRY_MS;
        break;
    }
    return 0;
}
