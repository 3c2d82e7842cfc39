/*
 * /v2/members and /v2/machines (etcd v2http client.go membersHandler). Changes go the way of the
 * Cluster service: an entry that the leader's raftd may refuse.
 */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "gatewayd/gatewayd.h"
#include "lib/server/request.h"
#include "gatewayd/backend/member_change.h"
#include "gatewayd/v2/v2.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/http/http_server.h"
#include "lib/json/json_codec.h"
#include "lib/log/log.h"
#include "lib/proto/outcome.h"
#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

static bool method_is(const struct v2_call *call, const char *method)
{
    return bytes_eq(http_req_method(call->req), bytes_str(method));
}

/* What stands behind "/v2/members/". */
static struct bytes name_of(const struct v2_call *call)
{
    return call->path.len != 0 ? bytes_of(call->path.data + 1, call->path.len - 1) : BYTES_EMPTY;
}

/* ---- the table of members ---- */

static void read_table(struct v2_call *call, backend_done done, bool linearizable)
{
    call->backend.done = done;
    call->backend.body = BYTES_EMPTY;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_MEMBER_TABLE, linearizable);
}

/* The next that was not removed. */
static bool next_member(struct wire_reader *r, struct proto_member *ret)
{
    while (r->pos < r->end && proto_member_read(r, ret) == 0)
        if (!ret->removed)
            return true;
    return false;
}

/* The table is a few kilobytes: it comes in one part. */
static bool has_table(struct v2_call *call, int outcome)
{
    if (outcome == OUT_OK && !backend_call_active(&call->backend))
        return true;
    backend_cancel(call->gw->backend, &call->backend);
    log_warn("cannot list members: %s", v2_outcome_text(outcome));
    v2_refuse_message(call, 500, "Internal Server Error");
    return false;
}

static void put_urls(struct buf *b, struct bytes comma_list)
{
    struct url_list urls;

    url_list_split(comma_list, &urls);
    buf_append_u8(b, '[');
    for (size_t i = 0; i < urls.count; i++) {
        buf_appendf(b, i != 0 ? "," : "");
        go_text_json(b, bytes_str(urls.items[i]));
    }
    buf_append_u8(b, ']');
    url_list_fini(&urls);
}

static void put_member(struct buf *b, const struct proto_member *m)
{
    buf_appendf(b, "{\"id\":\"%" PRIx64 "\",\"name\":", m->id);
    go_text_json(b, m->name);
    buf_appendf(b, ",\"peerURLs\":");
    put_urls(b, m->peer_urls);
    buf_appendf(b, ",\"clientURLs\":");
    put_urls(b, m->client_urls);
    buf_append_u8(b, '}');
}

/* ---- GET ---- */

static void on_list(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct wire_reader r = wire_reader(part);
    struct proto_member m;

    if (!has_table(call, outcome))
        return;
    buf_appendf(&body, "{\"members\":[");
    for (const char *comma = ""; next_member(&r, &m); comma = ",") {
        buf_appendf(&body, "%s", comma);
        put_member(&body, &m);
    }
    buf_appendf(&body, "]}\n");
    v2_respond_json(call, 200, &body);
}

static void on_leader(struct backend_call *backend, int outcome, struct bytes part,
                      uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);
    uint64_t leader = backend_status(call->gw->backend)->leader_id;
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct wire_reader r = wire_reader(part);
    struct proto_member m;

    if (!has_table(call, outcome))
        return;
    while (next_member(&r, &m)) {
        if (m.id != leader)
            continue;
        put_member(&body, &m);
        buf_append_u8(&body, '\n');
        v2_respond_json(call, 200, &body);
        return;
    }
    v2_refuse_message(call, 503, "During election");
}

static void get_members(struct v2_call *call)
{
    struct bytes name = name_of(call);

    if (name.len == 0)
        read_table(call, on_list, false);
    else if (bytes_eq(name, BYTES_LIT("leader")))
        read_table(call, on_leader, false);
    else
        v2_refuse_message(call, 404, "Not found");
}

/* ---- changes ---- */

static void refuse_id(struct v2_call *call, int status, const char *what, struct bytes id)
{
    CLEANUP(freep) char *text = xasprintf("%s: %.*s", what, (int)id.len, (const char *)id.data);

    v2_refuse_message(call, status, text);
}

/* Whether the member that is not there was removed. */
static void on_table_of_missing(struct backend_call *backend, int outcome, struct bytes part,
                                uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);
    struct wire_reader r = wire_reader(part);
    struct proto_member m;
    char id[24];

    if (!has_table(call, outcome))
        return;
    snprintf(id, sizeof(id), "%" PRIx64, call->member);
    while (r.pos < r.end && proto_member_read(&r, &m) == 0) {
        if (m.id == call->member && m.removed && method_is(call, "DELETE")) {
            refuse_id(call, 410, "Member permanently removed", bytes_str(id));
            return;
        }
    }
    refuse_id(call, 404, "No such member", bytes_str(id));
}

static void refuse_change(struct v2_call *call, int outcome)
{
    switch (outcome) {
    case OUT_MEMBER_EXIST:
        v2_refuse_message(call, 409, "membership: ID exists");
        break;
    case OUT_PEER_URL_EXIST:
        v2_refuse_message(call, 409, "membership: peerURL exists");
        break;
    case OUT_MEMBER_NOT_FOUND:
        read_table(call, on_table_of_missing, true);
        break;
    default: /* the client is told as little as by etcd */
        log_warn("cannot change the membership: %s", v2_outcome_text(outcome));
        v2_refuse_message(call, 500, "Internal Server Error");
    }
}

static void respond_added(struct v2_call *call)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct proto_conf_change change;

    proto_conf_change_decode(buf_bytes(&call->body), &change);
    server_request_of(call->req)->v2_number = change.member.id;
    put_member(&body, &change.member);
    buf_append_u8(&body, '\n');
    v2_respond_json(call, 201, &body);
}

static void on_changed(struct backend_call *backend, int outcome, struct bytes part,
                       uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);

    backend_cancel(call->gw->backend, backend); /* what stored says besides is for gRPC */
    if (outcome != OUT_OK)
        refuse_change(call, outcome);
    else if (method_is(call, "POST"))
        respond_added(call);
    else
        v2_respond_json(call, 204, &BUF_INIT);
}

static void propose(struct v2_call *call)
{
    int outcome = member_change_check(&call->gw->conf->server, server_request_of(call->req),
                                      backend_auth_state(call->gw->backend)->v2_enabled);

    if (outcome != OUT_OK) {
        v2_refuse_message(call, 403, v2_outcome_text(outcome));
        return;
    }
    call->backend.done = on_changed;
    call->backend.body = buf_bytes(&call->body);
    backend_propose(call->gw->backend, &call->backend, PROTO_KIND_CONF_CHANGE);
}

static void on_permitted(struct backend_call *backend, int outcome, struct bytes part,
                         uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);

    if (outcome == OUT_OK)
        propose(call);
    else if (outcome == OUT_USER_EMPTY)
        v2_refuse_message(call, 401, "Insufficient credentials");
    else
        refuse_change(call, outcome);
}

/* The members are those of API 3 too: while its auth is on, its root alone changes them. */
static void propose_if_permitted(struct v2_call *call)
{
    static const uint8_t need = PROTO_AUTH_NEED_ROOT;
    bool linearizable = member_change_needs_read_index(call->gw->backend);

    if (!linearizable && backend_auth_is_off(call->gw->backend)) {
        propose(call);
        return;
    }
    call->backend.identity = BYTES_EMPTY; /* a user of API 2 is nobody there */
    call->backend.done = on_permitted;
    call->backend.body = bytes_of(&need, 1);
    backend_read(call->gw->backend, &call->backend, PROTO_READ_AUTH_NEED, linearizable);
}

static bool is_json(struct bytes type)
{
    const uint8_t *end = type.len != 0 ? memchr(type.data, ';', type.len) : NULL;
    size_t len = end != NULL ? (size_t)(end - type.data) : type.len;

    while (len != 0 && type.data[len - 1] == ' ')
        len--;
    return len == strlen("application/json") &&
           strncasecmp((const char *)type.data, "application/json", len) == 0;
}

/* {"peerURLs":["http://host:2380"]}; false: refused. */
static bool read_urls(struct v2_call *call, struct url_list *ret)
{
    struct bytes type = http_req_header(call->req, "content-type");
    CLEANUP(buf_fini) struct buf message = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    size_t used;
    int e;

    if (!is_json(type)) {
        error = xasprintf("Bad Content-Type %.*s, accept application/json", (int)type.len,
                          type.len != 0 ? (const char *)type.data : "");
        v2_refuse_message(call, 415, error);
        return false;
    }
    e = json_to_pb(http_req_body(call->req), &etcdserverpb__member_add_request__descriptor,
                   &message, &used, &error);
    if (e == 0)
        e = member_urls_read(buf_bytes(&message), PB_MEMBER_ADD_REQUEST__PEER_URLS, ret, &error);
    if (e != 0)
        v2_refuse_message(call, 400, error != NULL ? error : "unexpected end of JSON input");
    return e == 0;
}

static void add_member(struct v2_call *call)
{
    struct url_list urls;

    if (!read_urls(call, &urls))
        return;
    call->member = member_addition_encode(&call->body, &urls, false);
    url_list_fini(&urls);
    propose_if_permitted(call);
}

static bool read_id(struct bytes text, uint64_t *ret)
{
    char digits[17] = "", *end;

    if (text.len == 0 || text.len >= sizeof(digits))
        return false;
    memcpy(digits, text.data, text.len);
    if (strspn(digits, "0123456789abcdefABCDEF") != text.len)
        return false;
    *ret = strtoull(digits, &end, 16);
    return true;
}

static void change_member(struct v2_call *call, enum proto_conf_op op)
{
    CLEANUP(freep) char *joined = NULL;
    struct proto_conf_change change = {.op = op};
    struct url_list urls;

    if (name_of(call).len == 0) {
        v2_refuse_method(call, NULL);
        return;
    }
    if (!read_id(name_of(call), &call->member)) {
        refuse_id(call, 404, "No such member", name_of(call));
        return;
    }
    if (op == PROTO_CONF_UPDATE) {
        if (!read_urls(call, &urls))
            return;
        joined = url_list_join(&urls);
        url_list_fini(&urls);
        change.member.peer_urls = bytes_str(joined);
    }
    change.member.id = call->member;
    proto_conf_change_encode(&call->body, &change);
    propose_if_permitted(call);
}

static void change_members(struct v2_call *call)
{
    if (method_is(call, "POST"))
        add_member(call);
    else
        change_member(call, method_is(call, "PUT") ? PROTO_CONF_UPDATE : PROTO_CONF_REMOVE);
}

void v2_members_serve(struct v2_call *call)
{
    call->headers = V2_HEADERS_OF_CLUSTER;
    if (method_is(call, "GET"))
        get_members(call);
    else
        v2_need_root(call, change_members);
}

/* ---- /v2/machines ---- */

static void on_machines(struct backend_call *backend, int outcome, struct bytes part,
                        uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct wire_reader r = wire_reader(part);
    struct url_list urls = {0};
    struct proto_member m;

    if (!has_table(call, outcome))
        return;
    while (next_member(&r, &m)) {
        struct url_list own;

        url_list_split(m.client_urls, &own);
        for (size_t i = 0; i < own.count; i++)
            url_list_add(&urls, bytes_str(own.items[i]));
        url_list_fini(&own);
    }
    for (size_t i = 0; i < urls.count; i++)
        buf_appendf(&body, "%s%s", i != 0 ? ", " : "", urls.items[i]);
    url_list_fini(&urls);
    server_respond_text(call->req, 200, buf_bytes(&body));
}

void v2_machines_serve(struct v2_call *call)
{
    read_table(call, on_machines, false);
}
