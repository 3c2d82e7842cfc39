/* How answers of API 2 look: headers and errors. */
#include <inttypes.h>
#include <stdio.h>

#include "gatewayd/gatewayd.h"
#include "lib/api/errors.h"
#include "lib/server/request.h"
#include "gatewayd/v2/v2.h"
#include "lib/http/http_server.h"
#include "lib/proto/outcome.h"
#include "lib/util/text/digits.h"
#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"

/* ---- headers ---- */

static void add_header(struct v2_headers *h, struct bytes name, uint64_t value, unsigned int base)
{
    char *text = h->texts[h->count];

    h->list[h->count] = (struct http_header){name, bytes_of(text, digits_put(text, value, base))};
    h->count++;
}

void v2_headers_of_cluster(const struct gatewayd *gw, struct v2_headers *h)
{
    h->count = 0;
    add_header(h, BYTES_LIT("x-etcd-cluster-id"), backend_status(gw->backend)->cluster_id, 16);
}

void v2_headers_make(const struct gatewayd *gw, const struct proto_v2_head *head,
                     struct v2_headers *ret)
{
    v2_headers_of_cluster(gw, ret);
    add_header(ret, BYTES_LIT("x-etcd-index"), head->index, 10);
    if (head->error_code != 0)
        return;
    add_header(ret, BYTES_LIT("x-raft-index"), head->raft_index, 10);
    add_header(ret, BYTES_LIT("x-raft-term"), head->raft_term, 10);
}

/* ---- errors ---- */

static const char *message_of(enum v2_error_code code)
{
    switch (code) {
    case V2_NOT_PERMITTED:
        return "The request requires user authentication";
    case V2_PREV_VALUE_REQUIRED:
        return "PrevValue is Required in POST form";
    case V2_TTL_NOT_A_NUMBER:
        return "The given TTL in POST form is not a number";
    case V2_INDEX_NOT_A_NUMBER:
        return "The given index in POST form is not a number";
    case V2_INVALID_FIELD:
        return "Invalid field";
    case V2_INVALID_FORM:
        return "Invalid POST form";
    case V2_REFRESH_WITH_VALUE:
        return "Value provided on refresh";
    case V2_REFRESH_WITHOUT_TTL:
        return "A TTL must be provided on refresh";
    case V2_RAFT_ERROR:
        return "Raft Internal Error";
    }
    PANIC("no such error");
}

static int status_of(enum v2_error_code code)
{
    if (code == V2_NOT_PERMITTED)
        return 401;
    return code == V2_RAFT_ERROR ? 500 : 400;
}

void v2_refuse(struct gatewayd *gw, struct http_req *req, enum v2_error_code code,
               const char *cause)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct v2_headers headers;

    buf_appendf(&body, "{\"errorCode\":%d,\"message\":\"%s\",\"cause\":", (int)code,
                message_of(code));
    go_text_json(&body, bytes_str(cause));
    buf_appendf(&body, ",\"index\":0}\n");
    v2_headers_make(gw, &(struct proto_v2_head){.error_code = (uint16_t)code}, &headers);
    server_respond_with(req, status_of(code), V2_JSON_TYPE, headers.list, headers.count,
                        buf_bytes(&body));
}

const char *v2_outcome_text(int outcome)
{
    /* The text of OUT_NOT_PROPOSED is gRPC's, for a time that is over. */
    return grpc_status_of_outcome(outcome == OUT_NOT_PROPOSED ? OUT_TIMEOUT : outcome).text;
}

void v2_refuse_outcome(struct gatewayd *gw, struct http_req *req, int outcome)
{
    v2_refuse(gw, req, V2_RAFT_ERROR, v2_outcome_text(outcome));
}

/* Of everything but keys. */
static void respond(struct v2_call *call, int status, struct bytes body)
{
    struct v2_headers headers = {.count = 0};

    if (call->headers != V2_HEADERS_NONE)
        v2_headers_of_cluster(call->gw, &headers);
    server_respond_with(call->req, status, status != 204 ? V2_JSON_TYPE : NULL, headers.list,
                        headers.count, body);
}

void v2_respond_json(struct v2_call *call, int status, const struct buf *body)
{
    respond(call, status, buf_bytes(body));
}

void v2_refuse_message(struct v2_call *call, int status, const char *text)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    buf_appendf(&body, "{\"message\":");
    go_text_json(&body, bytes_str(text));
    buf_append_u8(&body, '}');
    respond(call, status, buf_bytes(&body));
}

void v2_refuse_method(struct v2_call *call, const char *allow)
{
    struct v2_headers headers = {.count = 0};

    if (call->headers == V2_HEADERS_OF_CLUSTER)
        v2_headers_of_cluster(call->gw, &headers);
    if (allow != NULL)
        headers.list[headers.count++] = (struct http_header){BYTES_LIT("allow"), bytes_str(allow)};
    server_respond_with(call->req, 405, "text/plain; charset=utf-8", headers.list, headers.count,
                        BYTES_LIT("Method Not Allowed\n"));
}
