/* See fitness.h. */
#include "proxyd/upstream/fitness.h"

#include "proxyd/upstream/grpc_call.h"

/* A port for HTTP alone answers without a gRPC status, and that is a sign of life too. */
enum fitness fitness_of_check(const struct http_call *call, int error)
{
    struct bytes text = grpc_message_of_call(call);

    if (error != 0)
        return FITNESS_SILENT;
    if (refusal_is_of_learner(text))
        return FITNESS_LEARNER;
    if (http_call_status(call) == 200 && grpc_status_of_call(call, 0) == GRPC_UNAVAILABLE)
        return FITNESS_STALLED;
    return FITNESS_FIT;
}

const char *fitness_text(enum fitness fitness)
{
    static const char *const texts[] = {
        [FITNESS_UNKNOWN] = "has not answered yet",
        [FITNESS_LEARNER] = "is a learner",
        [FITNESS_SILENT] = "does not answer",
        [FITNESS_STALLED] = "has no leader or cannot read",
        [FITNESS_LOW_ON_SPACE] = "is low on disk space",
        [FITNESS_REFUSING] = "refuses some calls",
        [FITNESS_FIT] = "is healthy",
    };

    return texts[fitness];
}
