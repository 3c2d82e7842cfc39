/* See request.h. */
#include "lib/server/request.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/server/audit_request.h"
#include "lib/http/http_access.h"
#include "lib/http/http_path.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/server/server_private.h"
#include "lib/util/xmalloc.h"

struct bytes server_request_path_below_v3(const struct server_request *r)
{
    static const struct bytes prefixes[] = {BYTES_LIT("/v3/"), BYTES_LIT("/v3beta/"),
                                            BYTES_LIT("/v3alpha/")};
    struct bytes path = http_path_only(http_req_path(r->http));

    for (size_t i = 0; i < ARRAY_LEN(prefixes); i++) {
        size_t len = prefixes[i].len;

        if (path.len >= len && memcmp(path.data, prefixes[i].data, len) == 0)
            return bytes_of(path.data + len - 1, path.len - len + 1);
    }
    return (struct bytes){0};
}

/* ---- completion ---- */

static void log_finished(const struct server_request *r)
{
    static const char *const protocols[] = {
        [SERVER_GRPC] = "grpc", [SERVER_JSON] = "json", [SERVER_WEBSOCKET] = "websocket",
        [SERVER_V2] = "v2",     [SERVER_HTTP] = "http",
    };
    CLEANUP(buf_fini) struct buf line = BUF_INIT;

    buf_appendf(&line, "client=%s user=", http_req_peer(r->http));
    grpc_message_encode(&line, bytes_str(r->user != NULL ? r->user : "-"));
    buf_appendf(&line, " protocol=%s method=", protocols[r->protocol]);
    if (r->method != NULL)
        buf_appendf(&line, "%s", r->method->path);
    else
        buf_appendf(&line, "%s:%s", r->verb, r->route != NULL ? r->route : "unknown");
    if (r->code != SERVER_NO_CODE)
        buf_appendf(&line, " result=%s", grpc_code_name(r->code));
    else if (http_req_status(r->http) != 0)
        buf_appendf(&line, " result=%d", http_req_status(r->http));
    else
        buf_appendf(&line, " result=%s", grpc_code_name(GRPC_CANCELED));
    log_debug("request finished: %.*s", (int)line.len, (const char *)line.data);
}

void server_request_finish(struct server_request *r)
{
    if (r->is_finished)
        return;
    r->is_finished = true;
    if (r->request_class != NULL)
        schedule_leave(r, 0);
    if (UNLIKELY(log_enabled(LOG_LEVEL_DEBUG)))
        log_finished(r);
    audit_request_finished(r);
    r->server->ops->on_finished(r->server->backend, r);
}

/* ---- responses ---- */

/* The referrer policy is not no-referrer, with which a form's Origin would be null. */
const struct http_header server_console_fields[SERVER_CONSOLE_FIELDS] = {
    HTTP_HEADER("content-security-policy",
                "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
                "connect-src 'self'; form-action 'self'; frame-src 'self'; frame-ancestors 'none'; "
                "base-uri 'none'"),
    HTTP_HEADER("x-content-type-options", "nosniff"),
    HTTP_HEADER("referrer-policy", "same-origin"),
    HTTP_HEADER("cross-origin-resource-policy", "same-origin"),
    HTTP_HEADER("cache-control", "no-store"),
};

/* A challenge would make the browser ask for a password and send it with later requests. */
bool server_console_drops_field(struct bytes name)
{
    return bytes_eq(name, BYTES_LIT("www-authenticate")) ||
           bytes_has_prefix(name, BYTES_LIT("access-control-"));
}

enum { FIELDS_MAX = 4 + HTTP_CORS_HEADERS + SERVER_CONSOLE_FIELDS + SERVER_EXTRA_FIELDS_MAX };

struct fields {
    struct http_header list[FIELDS_MAX];
    size_t count;
    struct buf user, incarnation;
};

/* A field that the response has already stays as it is. */
static void add_console_fields(struct fields *f)
{
    for (size_t i = 0; i < SERVER_CONSOLE_FIELDS; i++) {
        size_t k = 0;

        while (k < f->count && !bytes_eq(f->list[k].name, server_console_fields[i].name))
            k++;
        if (k == f->count)
            f->list[f->count++] = server_console_fields[i];
    }
}

static void make_fields(const struct server_request *r, int status, const char *type,
                        const struct http_header *extra, size_t extra_count, struct fields *f)
{
    assert(extra_count <= SERVER_EXTRA_FIELDS_MAX);
    f->count = 0;
    f->user = BUF_INIT;
    f->incarnation = BUF_INIT;
    if (type != NULL)
        f->list[f->count++] = (struct http_header){BYTES_LIT("content-type"), bytes_str(type)};
    if (status >= 400 && type != NULL && strncmp(type, "text/", 5) == 0)
        f->list[f->count++] = HTTP_HEADER("x-content-type-options", "nosniff");
    if (!r->hides_response && !r->is_console)
        f->count += http_cors_headers(r->http, r->server->conf->cors, f->list + f->count);
    f->count += server_request_user_field(r, &f->user, &f->list[f->count]);
    f->count += server_request_incarnation_field(r, &f->incarnation, &f->list[f->count]);
    for (size_t i = 0; i < extra_count; i++)
        if (!r->is_console || !server_console_drops_field(extra[i].name))
            f->list[f->count++] = extra[i];
    if (r->is_console)
        add_console_fields(f);
}

void server_respond_with(struct http_req *req, int status, const char *type,
                         const struct http_header *extra, size_t extra_count, struct bytes body)
{
    struct server_request *r = server_request_of(req);
    struct fields fields;

    if (r->method == NULL && status >= 500)
        server_request_step_aside(r); /* A timeout must not count as the cluster's latency. */
    if (r->method == NULL)
        server_request_count_sent(r, body.len);
    make_fields(r, status, type, extra, extra_count, &fields);
    http_respond(req, &(struct http_response){.status = status,
                                              .headers = fields.list,
                                              .header_count = fields.count,
                                              .body = &body,
                                              .body_count = body.len != 0});
    buf_fini(&fields.user);
    buf_fini(&fields.incarnation);
    server_request_finish(r);
}

void server_respond(struct http_req *req, int status, const char *type, struct bytes body)
{
    static const struct http_header allow = HTTP_HEADER("allow", "GET");

    server_respond_with(req, status, type, &allow, status == 405, body);
}

void server_respond_text(struct http_req *req, int status, struct bytes body)
{
    server_respond(req, status, "text/plain; charset=utf-8", body);
}

void server_respond_begin(struct http_req *req, int status, const char *type,
                          const struct http_header *extra, size_t extra_count)
{
    struct server_request *r = server_request_of(req);
    struct fields fields;

    if (r->method == NULL)
        server_request_count_sent(r, 0);
    make_fields(r, status, type, extra, extra_count, &fields);
    http_respond_begin(req, status, fields.list, fields.count);
    buf_fini(&fields.user);
    buf_fini(&fields.incarnation);
}

struct bytes server_bearer_token(struct bytes header)
{
    static const struct bytes bearer = BYTES_LIT("Bearer ");

    if (header.len >= bearer.len && memcmp(header.data, bearer.data, bearer.len) == 0)
        return bytes_of(header.data + bearer.len, header.len - bearer.len);
    return header;
}
