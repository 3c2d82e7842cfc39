/* When a command of many requests tries again, and when it gives up. */
#ifndef CONCLAVE_CTL_CTL_RETRY_H
#define CONCLAVE_CTL_CTL_RETRY_H

#include "ctl/ctl.h"
#include "lib/api/errors.h"
#include "lib/loop/loop.h"

enum {
    CTL_RETRY_PAUSE_MS = 200,
    CTL_RETRY_TIMEOUTS = 6, /* 30 s by default, which outlasts an election or a restart */
};

static inline bool ctl_retry_helps(int code, const char *message)
{
    if (code == GRPC_RESOURCE_EXHAUSTED)
        return grpc_outcome_of_text(bytes_str(message)) == OUT_TOO_MANY_REQUESTS;
    return code == GRPC_UNAVAILABLE || code == GRPC_DEADLINE_EXCEEDED || code == GRPC_CANCELED ||
           code == GRPC_UNKNOWN || code == GRPC_INTERNAL;
}

/* `since_ns` is loop_clock_ns() at the last success. */
static inline bool ctl_retry_is_over(const struct ctl *c, uint64_t since_ns)
{
    return c->command_ns != 0 && (loop_clock_ns() - since_ns) / CTL_RETRY_TIMEOUTS >= c->command_ns;
}

static inline void ctl_retry_pause(struct ctl *c)
{
    uint64_t end_ns = loop_clock_ns() + CTL_RETRY_PAUSE_MS * UINT64_C(1000000);

    for (uint64_t now_ns; (now_ns = loop_clock_ns()) < end_ns;)
        loop_run_once(c->loop, loop_ms_from_ns(end_ns - now_ns));
}

/* If another attempt may help, pauses, clears the error and returns true. */
static inline bool ctl_retry(struct ctl *c, uint64_t since_ns, struct grpc_error *error)
{
    if (!ctl_retry_helps(error->code, error->message) || ctl_retry_is_over(c, since_ns))
        return false;
    grpc_error_fini(error);
    ctl_retry_pause(c);
    return true;
}

#endif
