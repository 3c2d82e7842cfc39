/* History service (lib/etcd/history.proto): the times of revisions. */
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/relay.h"

static void times(struct grpc_call *call)
{
    grpc_forward_read(call, PROTO_READ_TIMES, true);
}

const struct v3_handler v3_times = {.run = times};
