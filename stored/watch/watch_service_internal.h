/* The state of the watch service, for watch_service.c and its test. */
#ifndef CONCLAVE_STORED_WATCH_WATCH_SERVICE_INTERNAL_H
#define CONCLAVE_STORED_WATCH_WATCH_SERVICE_INTERNAL_H

#include "stored/state/state.h"
#include "stored/watch/watch_service.h"

struct kv;
struct loop_timer;
struct stored_gateway;
struct watch_hub;
struct watch_log;

/* The watchers of one gatewayd. */
struct watch_lane {
    struct stored_watch *watch;
    struct stored_gateway *gw;
    struct watch_hub *hub;     /* NULL until the first message */
    struct watch_hub *dropped; /* of a gatewayd that died, freed in slices; or NULL */
};

struct stored_watch {
    struct stored_watch_args args;
    struct watch_lane *lanes;
    struct watch_log *log;
    struct loop_timer *timer;
    uint64_t auth_generation; /* all watchers are permitted as of this one */
};

static inline struct kv *kv_of(const struct stored_watch *watch)
{
    return stored_state_kv(watch->args.state);
}

#endif
