/*
 * KV.RangeStream (etcd 3.7): a range in chunks, so that neither side holds it whole. Each chunk is
 * a range of its own at the revision of the first; the next is asked for when the client has taken
 * the last. Header, more and count come with the last chunk, but header and count are those of the
 * first: a client watches from the header's revision, and would miss the writes in between.
 */
#include <stdlib.h>
#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/kv_check.h"
#include "lib/proto/outcome.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum {
    FIRST_CHUNK_KEYS = 10,
    CHUNK_KEYS_MAX = 1 << 20,
};

struct range_stream {
    struct kv_range_request request; /* borrows from call->base.message */
    struct buf key;                  /* where the next chunk begins */
    struct buf body;                 /* of the request under way */
    struct buf response;             /* its answer so far */
    struct buf header;               /* of the first chunk */
    int64_t revision;                /* 0: no chunk yet */
    int64_t count;                   /* of the whole range */
    int64_t sent;                    /* keys */
    int64_t chunk_keys;
    bool waiting; /* for the client to take what was sent */
};

static void free_state(struct grpc_call *call)
{
    struct range_stream *s = call->state;

    buf_fini(&s->key);
    buf_fini(&s->body);
    buf_fini(&s->response);
    buf_fini(&s->header);
    free(s);
}

static void on_part(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes);

static void ask(struct grpc_call *call)
{
    struct range_stream *s = call->state;
    int64_t limit = s->chunk_keys;

    if (s->request.limit > 0)
        limit = MIN(limit, s->request.limit - s->sent);
    buf_clear(&s->body);
    pb_put_bytes(&s->body, PB_RANGE_REQUEST__KEY, buf_bytes(&s->key));
    pb_put_bytes(&s->body, PB_RANGE_REQUEST__RANGE_END, s->request.range_end);
    pb_put_i64(&s->body, PB_RANGE_REQUEST__LIMIT, limit);
    pb_put_i64(&s->body, PB_RANGE_REQUEST__REVISION,
               s->revision != 0 ? s->revision : s->request.revision);
    pb_put_i64(&s->body, PB_RANGE_REQUEST__SORT_ORDER, s->request.sort_order);
    pb_put_bool(&s->body, PB_RANGE_REQUEST__SERIALIZABLE, s->request.serializable);
    pb_put_bool(&s->body, PB_RANGE_REQUEST__KEYS_ONLY, s->request.keys_only);
    pb_put_bool(&s->body, PB_RANGE_REQUEST__COUNT_ONLY, s->request.count_only);
    buf_clear(&s->response);
    call->backend.done = on_part;
    call->backend.body = buf_bytes(&s->body);
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_RANGE,
                 s->revision == 0 && !s->request.serializable);
}

struct chunk {
    struct bytes header, last_key;
    int64_t keys, revision, count;
    bool more;
};

/* Copies the keys of a response to `out`; tells about the rest. */
static void read_chunk(struct bytes response, struct chunk *c, struct buf *out)
{
    struct pb_reader r = pb_reader(response), inner;
    struct pb_field f, g;

    *c = (struct chunk){0};
    while (pb_next(&r, &f)) {
        switch (f.number) {
        case PB_RANGE_RESPONSE__HEADER:
            c->header = f.bytes;
            inner = pb_reader(f.bytes);
            while (pb_next(&inner, &g))
                c->revision =
                    g.number == PB_RESPONSE_HEADER__REVISION ? (int64_t)g.value : c->revision;
            break;
        case PB_RANGE_RESPONSE__KVS:
            pb_put_message(out, PB_RANGE_RESPONSE__KVS, f.bytes);
            c->keys++;
            inner = pb_reader(f.bytes);
            while (pb_next(&inner, &g))
                c->last_key = g.number == PB_KEY_VALUE__KEY ? g.bytes : c->last_key;
            break;
        case PB_RANGE_RESPONSE__MORE:
            c->more = f.value != 0;
            break;
        case PB_RANGE_RESPONSE__COUNT:
            c->count = (int64_t)f.value;
            break;
        }
    }
}

static void adapt(struct range_stream *s, size_t chunk_bytes, size_t bytes_max)
{
    if (chunk_bytes > bytes_max)
        s->chunk_keys = MAX(s->chunk_keys / 2, (int64_t)1);
    else if (chunk_bytes < bytes_max / 2)
        s->chunk_keys = MIN(s->chunk_keys * 2, (int64_t)CHUNK_KEYS_MAX);
}

static void send_chunk(struct grpc_call *call)
{
    struct range_stream *s = call->state;
    CLEANUP(buf_fini) struct buf inner = BUF_INIT, message = BUF_INIT;
    struct chunk c;
    bool last;

    read_chunk(buf_bytes(&s->response), &c, &inner);
    if (s->revision == 0) {
        buf_append_bytes(&s->header, c.header);
        s->count = c.count;
        s->revision = s->request.revision > 0 ? s->request.revision : c.revision;
    }
    s->sent += c.keys;
    last = !c.more || c.keys == 0 || (s->request.limit > 0 && s->sent >= s->request.limit);
    if (last) {
        pb_put_message(&inner, PB_RANGE_RESPONSE__HEADER, buf_bytes(&s->header));
        pb_put_bool(&inner, PB_RANGE_RESPONSE__MORE, c.more);
        pb_put_i64(&inner, PB_RANGE_RESPONSE__COUNT, s->count);
    } else {
        buf_clear(&s->key);
        buf_append_bytes(&s->key, c.last_key);
        buf_append_u8(&s->key, 0);
        adapt(s, inner.len, call->gw->conf->server.max_request_bytes);
    }
    pb_put_message(&message, PB_RANGE_STREAM_RESPONSE__RANGE_RESPONSE, buf_bytes(&inner));
    server_call_send(&call->base, buf_bytes(&message));
    if (last)
        server_call_end(&call->base, GRPC_OK, "");
    else if (server_call_queued(&call->base) == 0)
        ask(call);
    else
        s->waiting = true;
}

static void on_part(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    struct range_stream *s = call->state;

    if (outcome != OUT_OK) {
        grpc_fail_outcome(call, outcome);
        return;
    }
    buf_append_bytes(&s->response, part);
    if (s->response.len == total_bytes)
        send_chunk(call);
    else
        backend_consumed(call->gw->backend, backend);
}

static void range_stream_on_drained(struct grpc_call *call)
{
    struct range_stream *s = call->state;

    if (s == NULL || !s->waiting)
        return;
    s->waiting = false;
    ask(call);
}

static void range_stream(struct grpc_call *call)
{
    struct kv_range_request request;
    struct range_stream *s;
    int outcome = kv_decode_range(call->base.message, &request);

    if (outcome == OUT_OK)
        outcome = kv_check_range(&request);
    if (outcome == OUT_OK && !request.serializable && backend_status(call->gw->backend)->is_learner)
        outcome = OUT_NOT_SUPPORTED_FOR_LEARNER;
    if (outcome != OUT_OK) {
        grpc_fail_outcome(call, outcome);
        return;
    }
    if (request.sort_order != KV_SORT_NONE &&
        !(request.sort_order == KV_SORT_ASCEND && request.sort_target == KV_BY_KEY)) {
        server_call_end(&call->base, GRPC_UNIMPLEMENTED,
                        "RangeStream does not support custom sort orders");
        return;
    }
    if (request.min_mod_revision != 0 || request.max_mod_revision != 0 ||
        request.min_create_revision != 0 || request.max_create_revision != 0) {
        server_call_end(&call->base, GRPC_UNIMPLEMENTED,
                        "RangeStream does not support revision filters");
        return;
    }
    s = xcalloc(1, sizeof(*s));
    s->request = request;
    s->chunk_keys = FIRST_CHUNK_KEYS;
    buf_append_bytes(&s->key, request.key);
    call->state = s;
    call->free_state = free_state;
    ask(call);
}

const struct v3_handler v3_range_stream = {.run = range_stream,
                                           .on_drained = range_stream_on_drained};
