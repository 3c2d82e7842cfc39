/*
 * The facts about this member and this process that nearly every object reads. They are set during
 * the start, and only the last two change afterwards. No other object can be reached from here.
 */
#ifndef CONCLAVE_RAFTD_SELF_H
#define CONCLAVE_RAFTD_SELF_H

#include <stdbool.h>
#include <stdint.h>
#include <time.h>
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/net/url.h"
#include "raftd/raftd_conf.h"

struct daemon;
struct loop;

struct raftd_self {
    struct daemon *daemon;
    struct loop *loop;
    const struct raftd_conf *conf;
    const char *name;
    struct url_list advertise_urls;
    uint64_t cluster_id, member_id; /* 0 until a joining member has heard from the others */
    uint64_t generation;
    uint64_t process; /* random; tells other members which process writes this member's log */
    uint64_t request_timeout_ms;
    int64_t started_ns;           /* unix time */
    unsigned int cluster_version; /* as stored has reported it; 0 until then */
    bool stopping;
};

static inline uint64_t self_now_ms(const struct raftd_self *self)
{
    return loop_now_ms(self->loop);
}

static inline uint64_t self_election_ticks(const struct raftd_self *self)
{
    return self->conf->election_ms / self->conf->heartbeat_ms;
}

/* Stretches a wait for another member, given for the default election timeout, to the configured one,
 * which grows with the round trip. */
static inline uint64_t self_scaled_ms(const struct raftd_self *self, uint64_t default_ms)
{
    return default_ms * MAX(self->conf->election_ms, UINT64_C(1000)) / 1000;
}

#endif
