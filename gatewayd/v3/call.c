/* Ends a v3 call with an error, or sends its client elsewhere where that spares it the error. */
#include "gatewayd/v3/call.h"

#include "gatewayd/availability.h"
#include "gatewayd/gatewayd.h"
#include "lib/proto/outcome.h"

void grpc_fail_outcome(struct grpc_call *call, int outcome)
{
    /* The call was admitted just before a repair began. This outcome means that it had no effect. */
    if (outcome == OUT_NO_LEADER && !call->base.ended && !call->base.streaming)
        availability_turns_away(call->gw->availability, call->base.request);
    server_call_fail(&call->base, outcome);
}
