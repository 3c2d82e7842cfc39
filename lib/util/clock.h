/* The clocks, for code without an event loop and for wall times. */
#ifndef CONCLAVE_UTIL_CLOCK_H
#define CONCLAVE_UTIL_CLOCK_H

#include <stdint.h>
#include <time.h>

static inline int64_t clock_ns(clockid_t clock)
{
    struct timespec now = {0};

    clock_gettime(clock, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

#define clock_unix_ns() clock_ns(CLOCK_REALTIME)
#define clock_unix_s() ((double)clock_unix_ns() / 1e9)
#define clock_monotonic_ms() ((uint64_t)clock_ns(CLOCK_MONOTONIC) / 1000000)

#endif
