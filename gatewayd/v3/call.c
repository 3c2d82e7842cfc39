/* Ends a v3 call with an error, or sends its client elsewhere where that spares it the error. */
#include "gatewayd/v3/call.h"

#include "gatewayd/gatewayd.h"
#include "gatewayd/steering.h"
#include "lib/proto/outcome.h"

void grpc_fail_outcome(struct grpc_call *call, int outcome)
{
    /* With this outcome the call had no effect, as when it was admitted just before a repair. */
    if (outcome == OUT_NO_LEADER && !call->base.ended && !call->base.streaming)
        steering_on_refusal(call->gw->steering, call);
    server_call_fail(&call->base, outcome);
}
