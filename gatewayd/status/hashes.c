/* See hashes.h. own_hash.h has the formats of the query and of the parts. */
#include "gatewayd/status/hashes.h"

#include <inttypes.h>
#include <stdlib.h>
#include "gatewayd/backend/auth_header.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/backend/gather.h"
#include "gatewayd/status/own_hash.h"
#include "gatewayd/backend/probe.h"
#include "lib/api/errors.h"
#include "lib/etcd/fields.h"
#include "lib/server/request.h"
#include "lib/util/text/go_text.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

struct query {
    struct probe base;
    struct gather *gather;
    int64_t revision;
};

static void query_free(struct probe *base)
{
    struct query *q = CONTAINER_OF(base, struct query, base);

    gather_cancel(q->gather);
    free(q);
}

/* Appends the fields of a HashKVResponse, or returns why there are none. */
static const char *put_hash(struct buf *b, struct bytes part)
{
    struct wire_reader r = wire_reader(part);
    int outcome = wire_get_u16(&r);
    struct pb_reader response = pb_reader(wire_get_bytes(&r));
    uint64_t hash = 0, compact_revision = 0;
    struct pb_field f;

    while (pb_next(&response, &f))
        if (f.number == PB_HASH_KV_RESPONSE__HASH && f.type == PB_VARINT)
            hash = f.value;
        else if (f.number == PB_HASH_KV_RESPONSE__COMPACT_REVISION && f.type == PB_VARINT)
            compact_revision = f.value;
    if (r.bad || response.bad)
        return "its report is malformed";
    if (outcome != OUT_OK)
        return grpc_status_of_outcome(outcome).text;
    buf_appendf(b, ",\"hash\":%" PRIu32 ",\"compact_revision\":\"%" PRId64 "\"", (uint32_t)hash,
                (int64_t)compact_revision);
    return NULL;
}

static void put_member(struct buf *b, const struct gather_member *m)
{
    const char *error = m->absence != NULL ? m->absence : "no response in time";

    buf_appendf(b, "{\"id\":\"%" PRIx64 "\",\"name\":", m->id);
    go_text_json(b, bytes_str(m->name));
    for (size_t i = 0; i < m->part_count && error != NULL; i++)
        if (m->parts[i].len != 0)
            error = put_hash(b, m->parts[i]);
    if (error != NULL) {
        buf_appendf(b, ",\"error\":");
        go_text_json(b, bytes_str(error));
    }
    buf_append_u8(b, '}');
}

static void on_gathered(void *user, const struct gather_result *result)
{
    struct query *q = user;
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    q->gather = NULL;
    if (result->error != NULL) {
        server_respond_text(q->base.req, 503, bytes_str(result->error));
        return;
    }
    buf_appendf(&body, "{\"revision\":\"%" PRId64 "\",\"members\":[", q->revision);
    for (size_t i = 0; i < result->member_count; i++) {
        if (i > 0)
            buf_append_u8(&body, ',');
        put_member(&body, &result->members[i]);
    }
    buf_appendf(&body, "]}\n");
    server_respond(q->base.req, 200, "application/json", buf_bytes(&body));
}

static void on_status(struct backend_call *call, int outcome, struct bytes part,
                      uint64_t total_bytes)
{
    struct query *q = CONTAINER_OF(call, struct query, base.backend);
    const struct auth_stamp *stamp = q->base.stamp;
    CLEANUP(buf_fini) struct buf argument = BUF_INIT;
    struct proto_store_status store;

    if (outcome != OUT_OK || proto_store_status_decode(part, &store) != 0) {
        probe_respond_unavailable(&q->base);
        return;
    }
    q->revision = store.revision;
    wire_put_i64(&argument, q->revision);
    wire_put_bytes(&argument, stamp != NULL ? bytes_of(stamp->data, stamp->len) : BYTES_EMPTY);
    if (argument.len > PROTO_REPORT_ARGUMENT_BYTES_MAX) {
        server_respond_text(q->base.req, 400, BYTES_LIT("The user name is too long.\n"));
        return;
    }
    q->gather = gather_start(q->base.gw, &(struct gather_args){.kind = GATHER_HASH,
                                                               .argument = buf_bytes(&argument),
                                                               .timeout_ms = OWN_HASH_MS_MAX,
                                                               .done = on_gathered,
                                                               .user = q});
}

static void read_revision(struct query *q)
{
    backend_read(q->base.gw->backend, probe_next_call(&q->base, on_status), PROTO_READ_STATUS,
                 false);
}

static void on_stamp(struct auth_waiter *w, int outcome, struct auth_stamp *stamp)
{
    struct query *q = CONTAINER_OF(w, struct query, base.waiter);

    q->base.stamp = stamp;
    if (stamp != NULL)
        read_revision(q);
    else if (auth_outcome_is_denial(outcome))
        server_respond_text(q->base.req, 401, BYTES_LIT("The login is no longer valid.\n"));
    else
        probe_respond_unavailable(&q->base);
}

void hashes_serve(struct gatewayd *gw, struct http_req *req)
{
    struct query *q = xcalloc(1, sizeof(*q));

    probe_begin(&q->base, gw, req, query_free);
    q->base.waiter.done = on_stamp;
    if (backend_auth_is_off(gw->backend) ||
        !auth_identify_http(gw->auth_cache, server_request_of(req), &q->base.waiter))
        read_revision(q);
}
