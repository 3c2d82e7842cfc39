/*
 * /v2/auth: users, roles, and whether anybody is asked for them (etcd v2http/client_auth.go). stored has
 * the rules (stored/v2/v2_auth.h); here requests are read, and new passwords hashed before they enter the
 * log.
 */
#include "gatewayd/backend/guard.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v2/auth_json.h"
#include "gatewayd/v2/v2.h"
#include "lib/http/http_server.h"
#include "lib/proto/outcome.h"
#include "lib/proto/v2_auth.h"
#include "lib/server/limits.h"
#include "lib/server/request.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

static bool method_is(const struct v2_call *call, const char *method)
{
    return bytes_eq(http_req_method(call->req), bytes_str(method));
}

/* What stands behind "/v2/auth/users/", without a slash at its end. */
static struct bytes name_of(const struct v2_call *call)
{
    struct bytes name = call->path;

    if (name.len > 0) {
        name.data++;
        name.len--;
    }
    if (name.len > 0 && name.data[name.len - 1] == '/')
        name.len--;
    return name;
}

static void ask(struct v2_call *call, enum proto_v2_auth_question question)
{
    buf_clear(&call->body);
    proto_v2_auth_get_encode(&call->body, &(struct proto_v2_auth_get){question, name_of(call)});
    v2_forward_read(call, PROTO_READ_V2_AUTH, false);
}

static void change(struct v2_call *call, const struct proto_v2_auth_change *m)
{
    buf_clear(&call->body);
    proto_v2_auth_change_encode(&call->body, m);
    v2_forward_write(call, PROTO_KIND_V2_AUTH);
}

/* ---- PUT ---- */

static void on_hashed(struct backend_call *backend, int outcome, struct bytes part,
                      uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);
    CLEANUP(buf_fini) struct buf old = call->body;
    struct proto_v2_auth_change m;

    call->body = BUF_INIT;
    if (outcome == OUT_OK && proto_v2_auth_change_decode(buf_bytes(&old), &m) == 0) {
        m.password = part;
        change(call, &m);
    } else if (outcome == OUT_PASSWORD_TOO_LONG || outcome == OUT_INVALID_AUTH_MGMT) {
        v2_refuse_message(call, 400,
                          "auth: a password has at most 72 bytes, and none of them is zero");
    } else if (!v2_is_about_identity(call, outcome)) {
        v2_refuse_message(call, 500, v2_outcome_text(outcome));
    }
}

static void describe_list(struct buf *text, const char *verb, const char *noun, struct bytes names)
{
    struct wire_reader r = proto_v2_names_read(names);
    struct bytes name;

    while (proto_v2_names_next(&r, &name)) {
        buf_appendf(text, "%s%s %s ", text->len != 0 ? ", " : "", verb, noun);
        buf_append_bytes(text, name);
    }
}

/* For the audit log, which reads no body because of the password in it. */
static void describe_change(struct v2_call *call, const struct proto_v2_auth_change *m,
                            bool has_password)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (has_password)
        buf_append_bytes(&text, BYTES_LIT("set password"));
    for (size_t i = 0; i < PROTO_V2_AUTH_LISTS; i++) {
        const char *noun = m->op == PROTO_V2_AUTH_PUT_USER ? "role" : i == 0 ? "read" : "write";

        describe_list(&text, "set", noun, m->set[i]);
        describe_list(&text, "grant", noun, m->grant[i]);
        describe_list(&text, "revoke", noun, m->revoke[i]);
    }
    if (text.len != 0)
        server_request_of(call->req)->v2_change =
            bytes_of(memcpy(http_req_memory(call->req, text.len), text.data, text.len), text.len);
}

static void put(struct v2_call *call, struct auth_json *json, enum proto_v2_auth_op op)
{
    struct proto_v2_auth_change m = {.op = op, .name = buf_bytes(&json->name)};

    for (size_t i = 0; i < PROTO_V2_AUTH_LISTS; i++) {
        m.set[i] = buf_bytes(&json->set[i]);
        m.grant[i] = buf_bytes(&json->grant[i]);
        m.revoke[i] = buf_bytes(&json->revoke[i]);
    }
    describe_change(call, &m, json->password.len != 0);
    if (json->password.len == 0) {
        change(call, &m);
        return;
    }
    buf_clear(&call->body);
    proto_v2_auth_change_encode(&call->body, &m);
    buf_wipe(&call->secret);
    buf_append_secret(&call->secret, json->password.data, json->password.len);
    call->backend.done = on_hashed;
    call->backend.body = buf_bytes(&call->secret);
    backend_read(call->gw->backend, &call->backend, PROTO_READ_V2_HASH, false);
}

static bool has_any(const struct buf lists[PROTO_V2_AUTH_LISTS])
{
    for (size_t i = 0; i < PROTO_V2_AUTH_LISTS; i++)
        if (proto_v2_names_are_any(buf_bytes(&lists[i])))
            return true;
    return false;
}

static void read_and_put(struct v2_call *call, int (*read)(struct bytes, struct auth_json *),
                         enum proto_v2_auth_op op, const char *other_name, const char *both)
{
    CLEANUP(auth_json_fini) struct auth_json json = {0};
    struct bytes body = http_req_body(call->req);
    uint64_t bytes_max = call->gw->conf->server.max_request_bytes;

    if (body.len > bytes_max)
        limit_hit(LIMIT_REQUEST_BYTES, bytes_max, http_req_peer(call->req));
    if (body.len > bytes_max)
        v2_refuse_message(call, 400, v2_outcome_text(OUT_REQUEST_TOO_LARGE));
    else if (read(body, &json) != 0)
        v2_refuse_message(call, 400, "Invalid JSON in request body.");
    else if (!bytes_eq(buf_bytes(&json.name), name_of(call)))
        v2_refuse_message(call, 400, other_name);
    else if (has_any(json.set) && (has_any(json.grant) || has_any(json.revoke)))
        v2_refuse_message(call, 400, both);
    else
        put(call, &json, op);
}

/* ---- users and roles ---- */

static void serve_users(struct v2_call *call)
{
    if (method_is(call, "GET"))
        ask(call, name_of(call).len == 0 ? PROTO_V2_AUTH_USERS : PROTO_V2_AUTH_USER);
    else if (method_is(call, "PUT"))
        read_and_put(call, auth_json_read_user, PROTO_V2_AUTH_PUT_USER,
                     "User JSON name does not match the name in the URL",
                     "User JSON contains both roles and grant/revoke");
    else
        change(call, &(struct proto_v2_auth_change){.op = PROTO_V2_AUTH_DELETE_USER,
                                                    .name = name_of(call)});
}

static void serve_roles(struct v2_call *call)
{
    if (method_is(call, "GET"))
        ask(call, name_of(call).len == 0 ? PROTO_V2_AUTH_ROLES : PROTO_V2_AUTH_ROLE);
    else if (method_is(call, "PUT"))
        read_and_put(call, auth_json_read_role, PROTO_V2_AUTH_PUT_ROLE,
                     "Role JSON name does not match the name in the URL",
                     "Role JSON contains both permissions and grant/revoke");
    else
        change(call, &(struct proto_v2_auth_change){.op = PROTO_V2_AUTH_DELETE_ROLE,
                                                    .name = name_of(call)});
}

static void serve(struct v2_call *call, void (*next)(struct v2_call *call))
{
    struct bytes name = name_of(call);

    if (name.len > 0 && memchr(name.data, '/', name.len) != NULL) {
        call->headers = V2_HEADERS_NONE;
        v2_refuse_message(call, 400, "Invalid path");
    } else if (!method_is(call, "GET") && name.len == 0) {
        v2_refuse_method(call, "GET");
    } else if (!method_is(call, "GET") && !method_is(call, "PUT") && !method_is(call, "DELETE")) {
        v2_refuse_method(call, "GET,PUT,DELETE");
    } else {
        call->headers = V2_HEADERS_OF_CLUSTER;
        v2_need_root(call, next);
    }
}

void v2_auth_users_serve(struct v2_call *call)
{
    serve(call, serve_users);
}

void v2_auth_roles_serve(struct v2_call *call)
{
    serve(call, serve_roles);
}

/* ---- on and off ---- */

static void switch_over(struct v2_call *call)
{
    change(call, &(struct proto_v2_auth_change){
                     .op = method_is(call, "PUT") ? PROTO_V2_AUTH_ENABLE : PROTO_V2_AUTH_DISABLE});
}

static void on_role_added(struct backend_call *backend, int outcome, struct bytes part,
                          uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);

    if (outcome == OUT_OK)
        switch_over(call);
    else if (!v2_is_about_identity(call, outcome))
        v2_refuse_outcome(call->gw, call->req, outcome);
}

/* Neither direction may undo v3 logins. Without a role guest, enabling creates one that may do
 * everything, and without the mark, disabling opens the API. */
static void serve_switch(struct v2_call *call)
{
    const struct proto_auth_state *auth = backend_auth_state(call->gw->backend);
    bool enables = method_is(call, "PUT");

    if (!auth->enabled || enables == auth->v2_enabled) {
        switch_over(call);
        return;
    }
    call->backend.done = on_role_added;
    v2_add_empty_role(call->gw, call->req, &call->backend,
                      enables ? "guest" : PROTO_V2_ROLE_CLOSED);
}

void v2_auth_enable_serve(struct v2_call *call)
{
    call->headers = V2_HEADERS_OF_CLUSTER;
    if (method_is(call, "GET"))
        ask(call, PROTO_V2_AUTH_ENABLED);
    else
        v2_need_root(call, serve_switch);
}
