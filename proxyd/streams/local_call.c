/* See local_call.h. */
#include "proxyd/streams/local_call.h"

#include <stdlib.h>

#include "lib/server/call.h"
#include "lib/server/client.h"
#include "lib/util/shared_bytes.h"
#include "lib/server/passive.h"
#include "lib/util/xmalloc.h"
#include "proxyd/forward/forward_headers.h"
#include "proxyd/forward/namespace.h"
#include "proxyd/proxyd.h"
#include "proxyd/streams/ticket_holder.h"

struct local_call {
    struct proxyd *p;
    struct server_call *client;
    const struct local_service *service;
    void *state;
    const struct shape *request_shape, *response_shape; /* NULL: keys pass as they are */
    struct caller caller;
    struct ticket_holder *ticket;
    struct list link; /* in the proxy's local_calls */
};

/* Afterwards *message may lie in `room`. */
static bool translate(const struct local_call *call, const struct shape *shape,
                      struct bytes *message, struct buf *room)
{
    if (shape == NULL)
        return true;
    if (!namespace_translate(shape, bytes_str(call->p->conf->namespace), *message, room))
        return false;
    *message = buf_bytes(room);
    return true;
}

/* ---- responses ---- */

void local_call_send(struct local_call *call, struct bytes message)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT;

    if (!translate(call, call->response_shape, &message, &room))
        server_call_end(call->client, GRPC_UNAVAILABLE,
                        "httpproxy: the member's answer has keys outside of the namespace");
    else if (call->client->method->type == GRPC_UNARY)
        server_call_reply(call->client, message);
    else
        server_call_send(call->client, message);
}

void local_call_send_shared(struct local_call *call, struct bytes head, struct shared_bytes *rest)
{
    uint8_t prefix[GRPC_PREFIX_BYTES];

    assert(call->response_shape == NULL);
    grpc_put_prefix(prefix, head.len + rest->len);
    server_call_write(call->client, bytes_of(prefix, sizeof(prefix)), 1);
    server_call_write(call->client, head, 0);
    server_call_write_shared(call->client, rest, 0, rest->len);
}

void local_call_end(struct local_call *call, int code, struct bytes text)
{
    server_call_relay_end(call->client, code, text);
}

void local_calls_end(struct proxyd *p, const char *field, const char *text)
{
    struct list todo;

    list_init(&todo);
    list_move_all(&todo, &p->local_calls);
    while (!list_empty(&todo)) {
        struct local_call *call = LIST_ENTRY(list_pop_front(&todo), struct local_call, link);

        if (local_call_has_ended(call))
            continue;
        if (field != NULL && http_req_header(call->client->request->http, field).data == NULL)
            list_push_back(&p->local_calls, &call->link);
        else
            server_call_end(call->client, GRPC_UNAVAILABLE, text);
    }
}

void local_call_fail(struct local_call *call, int outcome)
{
    server_call_fail(call->client, outcome);
}

bool local_call_has_ended(const struct local_call *call)
{
    return call->client->ended;
}

size_t local_call_queued(const struct local_call *call)
{
    return server_call_queued(call->client);
}

void local_call_drained(struct local_call *call)
{
    if (call->service->drained != NULL)
        call->service->drained(call->state);
}

/* ---- requests ---- */

void local_call_message(struct local_call *call, struct bytes message)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT;

    if (translate(call, call->request_shape, &message, &room))
        call->service->message(call->state, message);
    else
        server_call_fail(call->client, OUT_MALFORMED);
}

void local_call_half_close(struct local_call *call)
{
    if (call->service->half_closed != NULL)
        call->service->half_closed(call->state);
}

const struct caller *local_call_caller(const struct local_call *call)
{
    return &call->caller;
}

void local_call_outlive_token(struct local_call *call)
{
    if (call->ticket == NULL)
        call->ticket = ticket_holder_new(call->p, &call->caller);
}

struct local_call *local_call_new(struct proxyd *p, struct server_call *client,
                                  const struct local_service *service)
{
    struct local_call *call = xcalloc(1, sizeof(*call));

    call->p = p;
    call->client = client;
    call->service = service;
    list_push_back(&p->local_calls, &call->link);
    if (*p->conf->namespace != '\0' && !service->translates_keys) {
        call->request_shape = namespace_shape_of(etcd_method_types(client->method)->input);
        call->response_shape = namespace_shape_of(etcd_method_types(client->method)->output);
    }
    if (client->token.data != NULL)
        call->caller.token = xstrndup((const char *)client->token.data, client->token.len);
    call->caller.forwarded_for = forward_chain_of(client->request);
    call->caller.connection = server_request_connection_hash(client->request);
    call->caller.console = forward_console_of(p, client->request);
    call->caller.is_passive = server_request_is_passive(client->request);
    call->caller.request = client->request;
    call->caller.requires_leader = client->requires_leader;
    if (client->method->type == GRPC_UNARY && (client->method->flags & METHOD_BLOCKS) == 0)
        server_call_arm_deadline(client);
    else
        server_call_waits(client);
    call->state = service->open(p, call);
    if (client->method->type != GRPC_BIDI_STREAM && !client->ended)
        local_call_message(call, client->message);
    return call;
}

void local_call_free(struct local_call *call)
{
    if (call == NULL)
        return;
    list_remove(&call->link);
    call->service->close(call->state);
    ticket_holder_free(call->ticket);
    caller_fini(&call->caller);
    free(call);
}
