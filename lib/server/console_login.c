/*
 * See login.h. The check is an empty transaction with the request's token, run through the backend
 * like any call, so it is the same at members and proxies. It needs no permission and no quorum, and
 * the backend names a user for it only if authentication is enabled and the token is valid.
 */
#include "lib/server/console_login.h"

#include <stdlib.h>

#include "lib/server/console_fronts.h"
#include "lib/json/json_error.h"
#include "lib/loop/loop.h"
#include "lib/server/call_private.h"
#include "lib/server/server_private.h"
#include "lib/util/xmalloc.h"

enum { HELD_BYTES_MAX = 1 << 20 };

static const char disabled_text[] =
    "authentication is disabled, so the console's own address (listen-console-urls) would open the "
    "store to clients that the client port keeps out; enable authentication, or remove that setting";

struct console_login {
    struct server_request *request;
    struct server_request check; /* of the transaction; no hook and no client sees it */
    char *error;                 /* of the check */
    struct loop_timer *decide;   /* NULL: the check has not started */
    struct buf held;
    bool is_buffered, has_ended;
};

bool console_login_is_required(const struct server_request *r)
{
    bool is_page = r->route != NULL && strcmp(r->route, "/console") == 0;

    return (http_req_tag(r->http) & SERVER_PORT_CONSOLE) != 0 && !is_page &&
           r->method != &etcd_method_authenticate && server_console_port_is_wider(r->server);
}

void console_login_begin(struct server_request *r)
{
    r->login = xcalloc(1, sizeof(*r->login));
    r->login->request = r;
}

void console_login_end(struct server_request *r)
{
    struct console_login *login = TAKE(r->login);

    if (login->check.state != NULL)
        call_on_closed(r->server->backend, &login->check);
    loop_timer_free(login->decide);
    buf_fini(&login->held);
    free(login->check.user);
    free(login->error);
    free(login);
}

/* ---- the decision ---- */

/* Each route keeps its own form of errors. */
static void refuse(struct server_request *r, enum grpc_code code, const char *text)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    int status = json_http_status(code);

    r->is_refused = status < 500;
    if (r->state != NULL) {
        server_call_end(r->state, code, text);
    } else if (r->protocol == SERVER_JSON) {
        r->code = (int)code;
        json_error_put(&body, JSON_ERROR_UNARY, code, text);
        server_respond(r->http, status, "application/json", buf_bytes(&body));
    } else {
        buf_appendf(&body, "%s\n", text);
        server_respond_text(r->http, status == 400 ? 401 : status, buf_bytes(&body));
    }
}

static void pass_on(struct server_request *r, const struct console_login *login)
{
    void *backend = r->server->backend;

    if (login->is_buffered)
        schedule_http(r);
    if (login->held.len != 0)
        r->front->on_data(backend, r, buf_bytes(&login->held));
    if (login->has_ended && !r->is_finished)
        r->front->on_end(backend, r);
}

static void decide(void *user)
{
    struct console_login *login = user;
    struct server_request *r = login->request;

    if (r->is_finished)
        return;
    if (login->check.code != GRPC_OK) {
        refuse(r, (enum grpc_code)login->check.code, login->error);
    } else if (login->check.user == NULL) {
        refuse(r, GRPC_PERMISSION_DENIED, disabled_text);
    } else {
        pass_on(r, login);
        console_login_end(r);
    }
}

/* ---- the check ---- */

/* A backend does not expect its call to be closed from within the writer. */
static void note_end(struct server_call *call, enum grpc_code code, const char *text)
{
    struct console_login *login = CONTAINER_OF(call->request, struct console_login, check);

    login->error = xstrdup(text);
    loop_timer_start(login->decide, 0, 0);
}

static void note_reply(struct server_call *call, struct bytes message)
{
    note_end(call, GRPC_OK, "");
}

static void ignore_data(struct server_call *call, const struct bytes *pieces, size_t piece_count)
{
}

static void ignore_close(struct server_call *call)
{
}

static void start_check(struct console_login *login)
{
    static const struct server_call_writer writer = {
        .reply = note_reply,
        .data = ignore_data,
        .end = note_end,
        .closed = ignore_close,
        .metadata_prefix = "grpc-metadata-",
    };
    const struct server_request *r = login->request;
    struct server_call *call;

    login->check = (struct server_request){
        .server = r->server,
        .http = r->http,
        .front = r->front,
        .protocol = SERVER_WEBSOCKET, /* whose calls never send an HTTP response themselves */
        .method = &etcd_method_txn,
        .verb = r->verb,
        .code = SERVER_NO_CODE,
        .started_ns = r->started_ns,
        .client = r->client,
        .proxy = r->proxy,
        .is_console = true,
        .is_finished = true,
    };
    login->decide = loop_timer_new(r->server->loop, "console login", decide, login);
    call = call_new(&login->check, &writer, 0);
    if (r->front == &console_snapshot_front)
        call->token = console_snapshot_token(r);
    call_run(call, BYTES_EMPTY);
}

void console_login_hold(struct server_request *r, enum console_login_event event, struct bytes data)
{
    struct console_login *login = r->login;

    /* A stream without a call has been refused by its front. */
    if (r->is_finished || (event == CONSOLE_LOGIN_OPEN && r->state == NULL))
        return;
    if (login->held.len + data.len > HELD_BYTES_MAX) {
        refuse(r, GRPC_RESOURCE_EXHAUSTED, "too much data before the login was verified");
        return;
    }
    buf_append_bytes(&login->held, data);
    login->is_buffered = event == CONSOLE_LOGIN_REQUEST;
    login->has_ended = event == CONSOLE_LOGIN_END;
    if (login->decide == NULL)
        start_check(login);
}
