/* A v2 call's exchange with stored, whose response may come in parts, and the call's release. */
#include "gatewayd/activity/traffic.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v2/v2.h"
#include "lib/http/http_server.h"
#include "lib/proto/outcome.h"
#include "lib/server/request.h"
#include "lib/util/macros.h"

static void send_part(struct v2_call *call, struct bytes part)
{
    activity_on_v2_data(call->gw, server_request_of(call->req), call->path, false, part.len);
    http_respond_data(call->req, &part, 1);
}

static void begin(struct v2_call *call, struct bytes part, bool whole)
{
    struct v2_headers headers = {.count = 0};
    struct proto_v2_head head;

    if (proto_v2_head_decode(&part, &head) != 0) {
        backend_cancel(call->gw->backend, &call->backend);
        v2_refuse_outcome(call->gw, call->req, OUT_INTERNAL);
        return;
    }
    server_request_of(call->req)->v2_number = head.index;
    if (call->headers == V2_HEADERS_OF_KEYS)
        v2_headers_make(call->gw, &head, &headers);
    else if (call->headers == V2_HEADERS_OF_CLUSTER)
        v2_headers_of_cluster(call->gw, &headers);
    if (whole) {
        server_respond_with(call->req, head.status, V2_JSON_TYPE, headers.list, headers.count,
                            part);
        return;
    }
    call->begun = true;
    server_respond_begin(call->req, head.status, V2_JSON_TYPE, headers.list, headers.count);
    send_part(call, part);
}

static void on_answer(struct backend_call *backend, int outcome, struct bytes part,
                      uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);
    bool over = !backend_call_active(backend);

    if (outcome != OUT_OK) {
        if (call->begun)
            http_req_reset(call->req, HTTP_RESET_INTERNAL_ERROR);
        else if (!v2_is_about_identity(call, outcome))
            v2_refuse_outcome(call->gw, call->req, outcome);
        return;
    }
    if (call->begun)
        send_part(call, part);
    else
        begin(call, part, over);
    if (over && call->begun) {
        http_respond_end(call->req, NULL, 0);
        server_request_finish(server_request_of(call->req)); /* before the end is sent */
    } else if (!over && http_req_queued(call->req) == 0) {
        backend_consumed(call->gw->backend, backend);
    }
}

void v2_forward_read(struct v2_call *call, enum proto_read_kind kind, bool linearizable)
{
    call->backend.done = on_answer;
    call->backend.body = buf_bytes(&call->body);
    call->backend.peer = http_req_peer(call->req);
    backend_read(call->gw->backend, &call->backend, kind, linearizable);
}

void v2_forward_write(struct v2_call *call, enum proto_kind kind)
{
    call->backend.done = on_answer;
    call->backend.body = buf_bytes(&call->body);
    call->backend.peer = http_req_peer(call->req);
    backend_propose(call->gw->backend, &call->backend, kind);
}

void v2_call_fini(struct v2_call *call)
{
    backend_cancel(call->gw->backend, &call->backend);
    auth_cache_cancel(&call->waiter);
    auth_stamp_unref(call->stamp);
    buf_fini(&call->path_text);
    buf_fini(&call->body);
    buf_wipe(&call->secret);
    buf_fini(&call->secret);
}
