/* History service (lib/etcd/history.proto): the times of revisions, and the changes of leases. */
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/relay.h"
#include "lib/etcd/history.pb-c.h"
#include "lib/proto/gatewayd_stored.h"

/* A malformed request is left to stored. */
static bool asks_too_much(struct bytes message)
{
    Conclavepb__TimesRequest *request;
    bool is_too_much;

    if (message.len > PROTO_TIMES_REQUEST_BYTES_MAX)
        return true;
    request = conclavepb__times_request__unpack(NULL, message.len, message.data);
    if (request == NULL)
        return false;
    is_too_much = request->n_revisions > PROTO_TIMES_MAX || request->n_times_ms > PROTO_TIMES_MAX;
    conclavepb__times_request__free_unpacked(request, NULL);
    return is_too_much;
}

static void times(struct grpc_call *call)
{
    if (asks_too_much(call->base.message))
        server_call_end(&call->base, GRPC_INVALID_ARGUMENT,
                        "conclave: at most 10000 revisions and 10000 times in one request");
    else
        grpc_forward_read(call, PROTO_READ_TIMES, true);
}

static void lease_history(struct grpc_call *call)
{
    grpc_forward_read(call, PROTO_READ_LEASE_HISTORY, false);
}

const struct v3_handler v3_times = {.run = times};
const struct v3_handler v3_lease_history = {.run = lease_history};
