/*
 * See relay.h. A large result is passed on part by part. stored states the total with each part,
 * which the message's prefix needs, and learns how much the client has taken. A client that does
 * not read therefore holds at most one window here.
 */
#include "gatewayd/v3/relay.h"

#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/identity.h"
#include "lib/util/macros.h"

/* What etcd adds to the client's bytes before it compares them with max-request-bytes: the field's
 * tag and length, and a header with a 64-bit ID (etcd raft_internal.proto). */
enum { RAFT_REQUEST_OVERHEAD_BYTES = 18 };

static void relay_part(struct grpc_call *call, struct bytes part, uint64_t total_bytes)
{
    uint8_t prefix[GRPC_PREFIX_BYTES];

    if (!call->base.streaming) {
        grpc_put_prefix(prefix, total_bytes);
        server_call_write(&call->base, bytes_of(prefix, sizeof(prefix)), 1);
    }
    server_call_write(&call->base, part, 0);
    if (call->backend.received_bytes == total_bytes)
        server_call_end(&call->base, GRPC_OK, "");
    else if (server_call_queued(&call->base) == 0)
        backend_consumed(call->gw->backend, &call->backend);
}

/* stored serves these reads to anybody, because gatewayd needs them for itself too. */
static bool is_unchecked(const struct backend_call *c)
{
    return c->type == BACKEND_READ &&
           (c->kind == PROTO_READ_MEMBERS || c->kind == PROTO_READ_ALARMS);
}

static void on_result(struct backend_call *backend, int outcome, struct bytes part,
                      uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);

    if (outcome != OUT_OK && grpc_auth_again(call, outcome))
        return;
    if (outcome == OUT_OK && is_unchecked(backend) && !call->base.streaming &&
        grpc_auth_is_outdated(call)) {
        backend_cancel(call->gw->backend, backend);
        grpc_auth_run(call);
    } else if (outcome == OUT_TIMEOUT && call->handler->on_late != NULL) {
        call->handler->on_late(call);
    } else if (outcome != OUT_OK) {
        grpc_fail_outcome(call, outcome);
    } else if (!call->base.streaming && part.len == total_bytes) {
        grpc_reply(call, part);
    } else if (total_bytes > UINT32_MAX || call->base.ended) {
        backend_cancel(call->gw->backend, &call->backend);
        /* A write has been applied, so it must not end with the code of a refusal. */
        server_call_end(&call->base,
                        etcd_request_reads(call->base.method, call->base.message)
                            ? GRPC_RESOURCE_EXHAUSTED
                            : GRPC_INTERNAL,
                        "grpc: trying to send message larger than max");
    } else {
        relay_part(call, part, total_bytes);
    }
}

void grpc_forward_proposal(struct grpc_call *call, enum proto_kind kind)
{
    if (call->base.message.len + RAFT_REQUEST_OVERHEAD_BYTES >
        call->gw->conf->server.max_request_bytes)
        grpc_fail_outcome(call, OUT_REQUEST_TOO_LARGE);
    else
        grpc_forward_proposal_of(
            call, kind, call->rewritten.len > 0 ? buf_bytes(&call->rewritten) : call->base.message);
}

void grpc_forward_proposal_of(struct grpc_call *call, enum proto_kind kind, struct bytes body)
{
    call->backend.done = on_result;
    call->backend.body = body;
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_propose(call->gw->backend, &call->backend, kind);
}

void grpc_forward_read(struct grpc_call *call, enum proto_read_kind kind, bool linearizable)
{
    if (linearizable && grpc_auth_awaits_read_index(call))
        return;
    call->backend.done = on_result;
    call->backend.body = call->base.message;
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_read(call->gw->backend, &call->backend, kind, linearizable);
}
