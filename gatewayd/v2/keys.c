/*
 * /v2/keys: reads the parameters, in etcd's order, and makes a write, a read or a wait of them
 * (etcd v2http client.go parseKeyRequest, apply_v2.go).
 */
#include <inttypes.h>
#include <stdlib.h>

#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/quota.h"
#include "gatewayd/v2/form.h"
#include "gatewayd/v2/v2.h"
#include "lib/http/http_server.h"
#include "lib/proto/outcome.h"
#include "lib/server/limits.h"
#include "lib/server/request.h"
#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

struct key_request {
    bool recursive, sorted, wait, dir, quorum, stream, no_value;
    bool exists; /* prevExist */
    bool refresh;
    uint64_t prev_index, wait_index, ttl_s;
};

static bool method_is(const struct v2_call *call, const char *method)
{
    return bytes_eq(http_req_method(call->req), bytes_str(method));
}

/* ---- reading ---- */

/* Why a request is refused; code 0: it is not. */
struct refusal {
    enum v2_error_code code;
    const char *cause; /* NULL: text */
    char *text;        /* free() */
};

static void refuse(struct refusal *r, enum v2_error_code code, const char *cause)
{
    if (r->code == 0)
        *r = (struct refusal){.code = code, .cause = cause};
}

/* The body counts for these methods only, and goes before the query. */
static void read_form(struct v2_call *call, struct form *form, struct refusal *r)
{
    struct bytes url = http_req_path(call->req);
    const uint8_t *query = memchr(url.data, '?', url.len);
    const char *type_error = NULL;
    bool is_form = false;

    if (method_is(call, "PUT") || method_is(call, "POST"))
        form_type_check(http_req_header(call->req, "content-type"), &is_form, &type_error);
    if (type_error != NULL)
        refuse(r, V2_INVALID_FORM, type_error);
    else if ((is_form && form_read(form, http_req_body(call->req), &r->text) != 0) ||
             (query != NULL &&
              form_read(form, bytes_of(query + 1, (size_t)(url.data + url.len - query - 1)),
                        &r->text) != 0))
        r->code = V2_INVALID_FORM;
}

static void read_bool(const struct form *form, enum form_name name, const char *cause, bool *ret,
                      struct refusal *r)
{
    if (form_bool(form, name, ret) != 0)
        refuse(r, V2_INVALID_FIELD, cause);
}

static void read_index(const struct form *form, enum form_name name, const char *cause,
                       uint64_t *ret, struct refusal *r)
{
    if (form_u64(form, name, ret) != 0)
        refuse(r, V2_INDEX_NOT_A_NUMBER, cause);
}

static void check_refresh(const struct form *form, struct refusal *r)
{
    if (form_get(form, FORM_VALUE).len != 0)
        refuse(r, V2_REFRESH_WITH_VALUE, "A value was provided on a refresh");
    else if (form_get(form, FORM_TTL).len == 0)
        refuse(r, V2_REFRESH_WITHOUT_TTL, "No TTL value set");
}

/* The first mistake in this order is the one that etcd tells. */
static void read_parameters(const struct v2_call *call, const struct form *form,
                            struct key_request *ret, struct refusal *r)
{
    read_index(form, FORM_PREV_INDEX, "invalid value for \"prevIndex\"", &ret->prev_index, r);
    read_index(form, FORM_WAIT_INDEX, "invalid value for \"waitIndex\"", &ret->wait_index, r);
    read_bool(form, FORM_RECURSIVE, "invalid value for \"recursive\"", &ret->recursive, r);
    read_bool(form, FORM_SORTED, "invalid value for \"sorted\"", &ret->sorted, r);
    read_bool(form, FORM_WAIT, "invalid value for \"wait\"", &ret->wait, r);
    read_bool(form, FORM_DIR, "invalid value for \"dir\"", &ret->dir, r);
    read_bool(form, FORM_QUORUM, "invalid value for \"quorum\"", &ret->quorum, r);
    read_bool(form, FORM_STREAM, "invalid value for \"stream\"", &ret->stream, r);
    if (ret->wait && !method_is(call, "GET"))
        refuse(r, V2_INVALID_FIELD, "\"wait\" can only be used with GET requests");
    if (form_has(form, FORM_PREV_VALUE) && form_get(form, FORM_PREV_VALUE).len == 0)
        refuse(r, V2_PREV_VALUE_REQUIRED, "\"prevValue\" cannot be empty");
    read_bool(form, FORM_NO_VALUE_ON_SUCCESS, "invalid value for \"noValueOnSuccess\"",
              &ret->no_value, r);
    if (form_get(form, FORM_TTL).len != 0 && form_u64(form, FORM_TTL, &ret->ttl_s) != 0)
        refuse(r, V2_TTL_NOT_A_NUMBER, "invalid value for \"ttl\"");
    read_bool(form, FORM_PREV_EXIST, "invalid value for prevExist", &ret->exists, r);
    read_bool(form, FORM_REFRESH, "invalid value for refresh", &ret->refresh, r);
    if (ret->refresh)
        check_refresh(form, r);
}

/* The key without the slash at its end. */
static struct bytes key_of(const struct v2_call *call)
{
    struct bytes key = call->path;

    if (key.len > 1 && key.data[key.len - 1] == '/')
        key.len--;
    return key.len != 0 ? key : BYTES_LIT("/");
}

static void check_limits(const struct v2_call *call, const struct form *form, struct refusal *r)
{
    uint64_t bytes_max = call->gw->conf->server.max_request_bytes;
    struct bytes key = key_of(call);

    if (r->code != 0)
        return;
    if (key.len > PROTO_V2_PATH_BYTES_MAX)
        r->text = xasprintf("a key has at most %d bytes", (int)PROTO_V2_PATH_BYTES_MAX);
    else if (!proto_v2_path_is_clean(key))
        r->text = xasprintf("a key has at most %d names", (int)PROTO_V2_DEPTH_MAX);
    else if (form->text.len > bytes_max)
        r->text = xasprintf("%s: max-request-bytes is %" PRIu64,
                            v2_outcome_text(OUT_REQUEST_TOO_LARGE), bytes_max);
    if (form->text.len > bytes_max)
        limit_hit(LIMIT_REQUEST_BYTES, bytes_max, http_req_peer(call->req));
    if (r->text != NULL)
        r->code = V2_INVALID_FORM;
}

/* ---- writing ---- */

static enum proto_v2_op op_of(const struct v2_call *call, const struct form *form,
                              const struct key_request *m)
{
    bool compares = m->prev_index != 0 || form_has(form, FORM_PREV_VALUE);

    if (method_is(call, "POST"))
        return PROTO_V2_CREATE_IN_ORDER;
    if (method_is(call, "DELETE"))
        return compares ? PROTO_V2_COMPARE_AND_DELETE : PROTO_V2_DELETE;
    if (form_has(form, FORM_PREV_EXIST) && !m->exists)
        return PROTO_V2_CREATE;
    if (compares)
        return PROTO_V2_COMPARE_AND_SWAP;
    return m->exists ? PROTO_V2_UPDATE : PROTO_V2_SET;
}

static void on_admitted(struct backend_call *backend, int outcome, struct bytes part,
                        uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);

    if (outcome != OUT_OK)
        v2_refuse_outcome(call->gw, call->req, outcome);
    else
        v2_forward_write(call, PROTO_KIND_V2_WRITE);
}

/* As gatewayd/v3/quota.h, for what is added by this write. */
static void admit(struct v2_call *call)
{
    if (quota_fits(call->gw->backend, call->cost)) {
        v2_forward_write(call, PROTO_KIND_V2_WRITE);
        return;
    }
    call->backend.done = on_admitted;
    call->backend.body = bytes_of(&call->cost, sizeof(call->cost)); /* a proto_u64 */
    backend_read(call->gw->backend, &call->backend, PROTO_READ_ADMIT, false);
}

static bool is_barred_guest(const struct v2_call *call)
{
    const struct proto_auth_state *auth = backend_auth_state(call->gw->backend);

    return call->backend.identity.len == 0 && auth->v2_enabled && !auth->v2_guests_write;
}

static void on_caught_up(struct backend_call *backend, int outcome, struct bytes part,
                         uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);

    if (outcome != OUT_OK)
        v2_refuse_outcome(call->gw, call->req, outcome);
    else if (is_barred_guest(call))
        v2_is_about_identity(call, OUT_PERMISSION_DENIED);
    else
        admit(call);
}

/* A guest without write permission must not reach the log or raise the NOSPACE alarm. The read only
 * makes sure that the role has not been granted one meanwhile. */
static void check_guest(struct v2_call *call)
{
    if (!is_barred_guest(call)) {
        admit(call);
        return;
    }
    call->backend.done = on_caught_up;
    call->backend.body = BYTES_EMPTY;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_V2_STATS, true);
}

static bool has_slash(const struct v2_call *call)
{
    return call->path.len > 0 && call->path.data[call->path.len - 1] == '/';
}

static uint8_t write_flags(const struct v2_call *call, const struct form *form,
                           const struct key_request *m, bool removes)
{
    unsigned int flags = (m->dir ? PROTO_V2_DIR : 0U) |
                         (m->recursive ? (unsigned int)PROTO_V2_RECURSIVE : 0U) |
                         (has_slash(call) ? (unsigned int)PROTO_V2_SLASH : 0U);

    if (removes)
        return (uint8_t)flags;
    if (m->refresh)
        flags |= PROTO_V2_REFRESH;
    if (form_get(form, FORM_TTL).len != 0)
        flags |= PROTO_V2_TTL;
    if (m->no_value)
        flags |= PROTO_V2_NO_VALUE;
    return (uint8_t)flags;
}

static void write_key(struct v2_call *call, const struct form *form, const struct key_request *m)
{
    bool removes = method_is(call, "DELETE");
    struct proto_v2_write w = {
        .op = op_of(call, form, m),
        .flags = write_flags(call, form, m, removes),
        .now_ns = clock_unix_ns(),
        .ttl_s = m->ttl_s,
        .prev_index = m->prev_index,
        .path = key_of(call),
        .prev_value = form_get(form, FORM_PREV_VALUE),
        .value = removes ? BYTES_EMPTY : form_get(form, FORM_VALUE),
    };

    server_request_of(call->req)->v2_is_recursive = removes && m->recursive;
    if (w.op == PROTO_V2_CREATE || w.op == PROTO_V2_CREATE_IN_ORDER)
        w.flags &= (uint8_t)~PROTO_V2_REFRESH; /* there is nothing to keep */
    buf_reserve(&call->body, sizeof(w) + w.path.len + w.prev_value.len + w.value.len);
    proto_v2_write_encode(&call->body, &w);
    call->cost = removes || m->refresh ? 0 : w.path.len + w.value.len;
    v2_identify(call, check_guest);
}

/* ---- reading keys ---- */

static void ask_for_key(struct v2_call *call)
{
    v2_forward_read(call, PROTO_READ_V2_GET, call->linearizable);
}

static void read_key(struct v2_call *call, const struct key_request *m)
{
    proto_v2_get_encode(&call->body,
                        &(struct proto_v2_get){
                            .flags = (uint8_t)((m->recursive ? PROTO_V2_GET_RECURSIVE : 0) |
                                               (has_slash(call) ? PROTO_V2_GET_SLASH : 0)),
                            .path = key_of(call),
                        });
    call->linearizable = m->quorum && method_is(call, "GET");
    v2_identify(call, ask_for_key);
}

static void begin_wait(struct v2_call *call)
{
    struct proto_v2_wait m = call->wait;

    m.identity = call->backend.identity;
    v2_wait_begin(call, &m);
}

static void wait_for_key(struct v2_call *call, const struct key_request *m)
{
    call->wait = (struct proto_v2_wait){
        .flags = (uint8_t)((m->recursive ? PROTO_V2_WAIT_RECURSIVE : 0) |
                           (m->stream ? PROTO_V2_WAIT_STREAM : 0) |
                           (has_slash(call) ? PROTO_V2_WAIT_SLASH : 0)),
        .since = m->wait_index,
        .path = key_of(call),
    };
    v2_identify(call, begin_wait);
}

void v2_keys_serve(struct v2_call *call)
{
    CLEANUP(form_fini) struct form form = {0};
    struct key_request m = {0};
    struct refusal r = {0};

    read_form(call, &form, &r);
    if (r.code == 0)
        read_parameters(call, &form, &m, &r);
    check_limits(call, &form, &r);
    if (r.code != 0)
        v2_refuse(call->gw, call->req, r.code, r.cause != NULL ? r.cause : r.text);
    else if (!method_is(call, "GET") && !method_is(call, "HEAD"))
        write_key(call, &form, &m);
    else if (m.wait && !m.quorum)
        wait_for_key(call, &m);
    else
        read_key(call, &m);
    free(r.text);
}
