/*
 * KV.RangeStream (etcd 3.7): the response of a Range in chunks, so that neither side holds it whole.
 * stored sends a response in parts, and each becomes a chunk. Only a large key-value spans several.
 *
 * A range in key order is read in pages at the revision of the first. The next page is requested when
 * the client has taken the last, so a slow client holds no history. Any other order, or a filter,
 * needs all keys for each page: such a range is one read, at the client's pace like a Range.
 *
 * Header, more and count come with the last chunk, but header and count are those of the first page:
 * a client watches from the header's revision, and would miss the writes in between.
 */
#include <stdlib.h>
#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/identity.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/kv_check.h"
#include "lib/proto/outcome.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum {
    FIRST_PAGE_KEYS = 10,
    PAGE_KEYS_MAX = 1 << 20,
};

struct range_stream {
    struct kv_range_request request; /* borrows from call->base.message */
    bool is_paged;
    struct buf key;  /* where the next page begins */
    struct buf body; /* of the request in flight */
    struct buf cut;  /* the parts so far, while they end within a key-value */
    int64_t page_limit, page_keys;
    size_t page_bytes;
    int64_t sent; /* keys */

    /* From the first page. */
    struct buf header;
    int64_t revision; /* 0 until that page is complete */
    int64_t count;
    bool more;

    bool waiting; /* for the client to take a page */
};

static void free_state(struct grpc_call *call)
{
    struct range_stream *s = call->state;

    buf_fini(&s->key);
    buf_fini(&s->body);
    buf_fini(&s->cut);
    buf_fini(&s->header);
    free(s);
}

static bool can_be_paged(const struct kv_range_request *m)
{
    return m->sort_target == KV_BY_KEY && m->sort_order != KV_SORT_DESCEND && !m->count_only &&
           m->min_mod_revision == 0 && m->max_mod_revision == 0 && m->min_create_revision == 0 &&
           m->max_create_revision == 0;
}

static struct bytes page_request(struct range_stream *s)
{
    int64_t limit = s->page_limit;

    if (s->request.limit > 0)
        limit = MIN(limit, s->request.limit - s->sent);
    assert(limit > 0);
    buf_clear(&s->body);
    pb_put_bytes(&s->body, PB_RANGE_REQUEST__KEY, buf_bytes(&s->key));
    pb_put_bytes(&s->body, PB_RANGE_REQUEST__RANGE_END, s->request.range_end);
    pb_put_i64(&s->body, PB_RANGE_REQUEST__LIMIT, limit);
    pb_put_i64(&s->body, PB_RANGE_REQUEST__REVISION,
               s->revision != 0 ? s->revision : s->request.revision);
    pb_put_bool(&s->body, PB_RANGE_REQUEST__KEYS_ONLY, s->request.keys_only);
    /* Counting at an old revision walks the whole rest of the range. */
    pb_put_bool(&s->body, KV_RANGE_FIELD_SKIP_COUNT, s->revision != 0);
    return buf_bytes(&s->body);
}

static void on_part(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes);

static void read_page(struct grpc_call *call)
{
    struct range_stream *s = call->state;

    s->page_keys = 0;
    s->page_bytes = 0;
    buf_fini(&s->cut);
    call->backend.done = on_part;
    call->backend.body = s->is_paged ? page_request(s) : call->base.message;
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_RANGE,
                 s->revision == 0 && !s->request.serializable);
}

static bool is_cut(struct bytes part)
{
    struct pb_reader r = pb_reader(part);
    struct pb_field f;

    while (pb_next(&r, &f)) {
    }
    return r.bad;
}

/* Copies the part's key-values to `chunk`, and notes the rest. Returns false if it is malformed. */
static bool take_part(struct range_stream *s, struct bytes part, struct buf *chunk)
{
    struct pb_reader r = pb_reader(part);
    struct bytes last = BYTES_EMPTY;
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_RANGE_RESPONSE__KVS) {
            pb_put_field(chunk, &f);
            last = f.bytes;
            s->page_keys++;
            s->sent++;
        } else if (s->revision != 0) {
            continue;
        } else if (f.number == PB_RANGE_RESPONSE__HEADER) {
            buf_append_bytes(&s->header, f.bytes);
        } else if (f.number == PB_RANGE_RESPONSE__MORE) {
            s->more = f.value != 0;
        } else if (f.number == PB_RANGE_RESPONSE__COUNT) {
            s->count = (int64_t)f.value;
        }
    }
    s->page_bytes += part.len;
    if (last.len > 0) {
        buf_clear(&s->key);
        buf_append_bytes(&s->key, pb_find_bytes(last, PB_KEY_VALUE__KEY));
        buf_append_u8(&s->key, 0);
    }
    return !r.bad;
}

static void send_chunk(struct grpc_call *call, const struct buf *chunk)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;

    pb_put_message(&message, PB_RANGE_STREAM_RESPONSE__RANGE_RESPONSE, buf_bytes(chunk));
    if (chunk->len > 0)
        server_call_send(&call->base, buf_bytes(&message));
}

static void send_last_chunk(struct grpc_call *call, struct buf *chunk)
{
    const struct range_stream *s = call->state;

    pb_put_message(chunk, PB_RANGE_RESPONSE__HEADER, buf_bytes(&s->header));
    pb_put_bool(chunk, PB_RANGE_RESPONSE__MORE, s->is_paged ? s->sent < s->count : s->more);
    pb_put_i64(chunk, PB_RANGE_RESPONSE__COUNT, s->count);
    send_chunk(call, chunk);
    server_call_end(&call->base, GRPC_OK, "");
}

static void end_page(struct grpc_call *call, struct buf *chunk)
{
    struct range_stream *s = call->state;
    size_t bytes_max = call->gw->conf->server.max_request_bytes;

    backend_cancel(call->gw->backend, &call->backend);
    if (!s->is_paged || s->sent == s->count || s->sent == s->request.limit) {
        send_last_chunk(call, chunk);
        return;
    }
    if (s->page_keys == 0) { /* the revision has fewer keys than its count says */
        grpc_fail_outcome(call, OUT_INTERNAL);
        return;
    }
    if (s->revision == 0)
        s->revision = s->request.revision > 0 ? s->request.revision
                                              : (int64_t)pb_find_u64(buf_bytes(&s->header),
                                                                     PB_RESPONSE_HEADER__REVISION);
    if (s->page_bytes > bytes_max)
        s->page_limit = MAX(s->page_keys / 2, (int64_t)1);
    else if (s->page_bytes < bytes_max / 2)
        s->page_limit = MIN(s->page_limit * 2, (int64_t)PAGE_KEYS_MAX);
    send_chunk(call, chunk);
    s->waiting = server_call_queued(&call->base) != 0;
    if (!s->waiting && !call->base.ended)
        read_page(call);
}

/* A page is sized by the one before, and may meet far larger values. The first one has to be read to
 * its end, where the count is. */
static bool page_is_full(const struct grpc_call *call)
{
    const struct range_stream *s = call->state;

    return s->revision != 0 && s->page_keys > 0 &&
           s->page_bytes > call->gw->conf->server.max_request_bytes;
}

/* Any change of users or roles outdates the caller's identity, also between two pages. */
static void on_failure(struct grpc_call *call, int outcome)
{
    if (grpc_auth_is_stale(call, outcome, call->backend.identity))
        grpc_auth_run(call);
    else
        grpc_fail_outcome(call, outcome);
}

static void on_part(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    struct range_stream *s = call->state;
    CLEANUP(buf_fini) struct buf chunk = BUF_INIT;
    CLEANUP(buf_fini) struct buf joined = BUF_INIT;

    if (outcome != OUT_OK) {
        on_failure(call, outcome);
        return;
    }
    if (s->cut.len > 0 || is_cut(part)) {
        buf_append_bytes(&s->cut, part);
        if (backend->received_bytes < total_bytes && is_cut(buf_bytes(&s->cut)))
            return; /* The rest comes without an acknowledgement. */
        joined = s->cut;
        s->cut = BUF_INIT;
        part = buf_bytes(&joined);
    }
    if (!take_part(s, part, &chunk)) {
        backend_cancel(call->gw->backend, backend);
        grpc_fail_outcome(call, OUT_INTERNAL);
    } else if (backend->received_bytes == total_bytes || page_is_full(call)) {
        end_page(call, &chunk);
    } else {
        send_chunk(call, &chunk);
        if (s->is_paged || server_call_queued(&call->base) == 0)
            backend_consumed(call->gw->backend, backend);
    }
}

static void range_stream_on_drained(struct grpc_call *call)
{
    struct range_stream *s = call->state;

    if (s != NULL && s->waiting) {
        s->waiting = false;
        read_page(call);
    } else {
        backend_consumed(call->gw->backend, &call->backend);
    }
}

static int begin(struct grpc_call *call)
{
    struct kv_range_request request;
    struct range_stream *s;
    int outcome = kv_decode_range(call->base.message, &request);

    if (outcome == OUT_OK)
        outcome = kv_check_range(&request);
    if (outcome != OUT_OK)
        return outcome;
    if (!request.serializable && backend_status(call->gw->backend)->is_learner &&
        !server_request_is_admin(call->base.request))
        return OUT_NOT_SUPPORTED_FOR_LEARNER;
    s = xcalloc(1, sizeof(*s));
    s->request = request;
    s->is_paged = can_be_paged(&request);
    s->page_limit = FIRST_PAGE_KEYS;
    buf_append_bytes(&s->key, request.key);
    call->state = s;
    call->free_state = free_state;
    return OUT_OK;
}

/* Runs again after on_failure. */
static void range_stream(struct grpc_call *call)
{
    int outcome = call->state == NULL ? begin(call) : OUT_OK;

    if (outcome != OUT_OK)
        grpc_fail_outcome(call, outcome);
    else
        read_page(call);
}

const struct v3_handler v3_range_stream = {.run = range_stream,
                                           .on_drained = range_stream_on_drained};
