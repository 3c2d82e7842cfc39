/* The front of API 2: its routes. */
#include <string.h>

#include "gatewayd/backend/guard.h"
#include "gatewayd/gatewayd.h"
#include "lib/server/client.h"
#include "lib/server/request.h"
#include "lib/http/http_path.h"
#include "gatewayd/v2/form.h"
#include "gatewayd/v2/v2.h"
#include "lib/util/macros.h"

struct route {
    const char *path;
    bool below;        /* also path + "/..." */
    const char *allow; /* in etcd's order; NULL: the handler knows */
    void (*serve)(struct v2_call *call);
    enum v2_subject subject;
};

static const struct route routes[] = {
    {"/v2/keys", true, "HEAD,GET,PUT,POST,DELETE", v2_keys_serve, V2_SUBJECT_KEYS},
    {"/v2/members", true, "GET,POST,DELETE,PUT", v2_members_serve, V2_SUBJECT_CLUSTER},
    {"/v2/machines", false, "GET,HEAD", v2_machines_serve, V2_SUBJECT_CLUSTER},
    {"/v2/auth/users", true, NULL, v2_auth_users_serve, V2_SUBJECT_ACCOUNTS},
    {"/v2/auth/roles", true, NULL, v2_auth_roles_serve, V2_SUBJECT_ACCOUNTS},
    {"/v2/auth/enable", false, "GET,PUT,DELETE", v2_auth_enable_serve, V2_SUBJECT_ACCOUNTS},
    {"/v2/stats/self", false, "GET", v2_stats_self_serve, V2_SUBJECT_CLUSTER},
    {"/v2/stats/leader", false, "GET", v2_stats_leader_serve, V2_SUBJECT_CLUSTER},
    {"/v2/stats/store", false, "GET", v2_stats_store_serve, V2_SUBJECT_CLUSTER},
};

/* path: without escapes, as Go's ServeMux compares it. */
static const struct route *find_route(struct bytes path)
{
    for (size_t i = 0; i < ARRAY_LEN(routes); i++) {
        size_t len = strlen(routes[i].path);

        if (path.len >= len && memcmp(path.data, routes[i].path, len) == 0 &&
            (path.len == len || (routes[i].below && path.data[len] == '/')))
            return &routes[i];
    }
    return NULL;
}

/* Of the request, or in text when it had escapes; redirect.c has refused those that are none. */
static struct bytes plain_path(const struct http_req *req, struct buf *text)
{
    struct bytes path = http_path_only(http_req_path(req)), bad;

    if (path.len == 0 || memchr(path.data, '%', path.len) == NULL)
        return path;
    http_unescape(text, path, false, &bad);
    return buf_bytes(text);
}

static bool owns(void *backend, struct server_request *r)
{
    const struct gatewayd *gw = backend;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    return gw->conf->enable_v2 && find_route(plain_path(r->http, &text)) != NULL;
}

static bool is_in_list(const char *comma_list, struct bytes item)
{
    for (const char *pos = comma_list; *pos != '\0';) {
        size_t len = strcspn(pos, ",");

        if (bytes_eq(bytes_of(pos, len), item))
            return true;
        pos += len + (pos[len] == ',');
    }
    return false;
}

/* ---- a call ---- */

static void call_drained(struct v2_task *task)
{
    struct v2_call *call = CONTAINER_OF(task, struct v2_call, task);

    backend_consumed(call->gw->backend, &call->backend);
}

static void call_closed(struct v2_task *task)
{
    v2_call_fini(CONTAINER_OF(task, struct v2_call, task));
}

static const struct v2_task_ops call_ops = {.drained = call_drained, .closed = call_closed};

const struct backend_call *v2_backend_call_of(struct v2_task *task)
{
    return task->ops == &call_ops ? &CONTAINER_OF(task, struct v2_call, task)->backend : NULL;
}

static struct v2_call *call_new(struct gatewayd *gw, struct http_req *req)
{
    struct v2_call *call = http_req_memory(req, sizeof(*call));

    call->task.ops = &call_ops;
    call->gw = gw;
    call->req = req;
    call->backend.request = server_request_of(req);
    call->backend.key_tag = server_key_tag(req);
    call->path = plain_path(req, &call->path_text);
    server_request_of(req)->state = &call->task;
    return call;
}

static enum http_body_mode on_headers(void *backend, struct server_request *r,
                                      size_t *body_bytes_max)
{
    *body_bytes_max = FORM_BODY_BYTES_MAX;
    return HTTP_BODY_BUFFER;
}

static void on_request(void *backend, struct server_request *r)
{
    struct v2_call *call = call_new(backend, r->http);
    const struct route *route = find_route(call->path);
    size_t root = strlen(route->path);

    call->path = bytes_of(call->path.data + root, call->path.len - root);
    if (route->allow == NULL || is_in_list(route->allow, http_req_method(r->http)) ||
        !v2_is_served(backend))
        v2_gate_pass(call, route->subject, route->serve);
    else
        v2_refuse_method(call, route->allow);
}

static void on_too_large(void *backend, struct server_request *r)
{
    v2_refuse(backend, r->http, V2_INVALID_FORM,
              "http: POST too large: a form has at most 10485760 bytes");
}

static void on_drained(void *backend, struct server_request *r)
{
    struct v2_task *task = r->state;

    task->ops->drained(task);
}

static void on_closed(void *backend, struct server_request *r)
{
    struct v2_task *task = r->state;

    server_request_finish(r); /* Its hook reads the task, and a wait frees itself. */
    task->ops->closed(task);
}

const struct server_front v2_front = {
    .protocol = SERVER_HTTP,
    .ports = SERVER_PORT_HTTP,
    .owns = owns,
    .on_headers = on_headers,
    .on_request = on_request,
    .on_too_large = on_too_large,
    .on_drained = on_drained,
    .on_closed = on_closed,
};
