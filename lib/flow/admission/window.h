/*
 * Decides how much may be in flight: enough to keep the cluster busy, and so little that the queues
 * behind this process stay short. README.md gives the reasons for the rules.
 *
 * A window has three parts. window_latency.h estimates the latency that requests should have,
 * window_size.h adjusts the size to it, and window_probe.h finds the cause of a high latency. This
 * file counts what is in flight, decides when to probe, and acts on the cause that a probe finds.
 */
#ifndef CONCLAVE_FLOW_WINDOW_H
#define CONCLAVE_FLOW_WINDOW_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/flow/admission/window_latency.h"
#include "lib/flow/admission/window_probe.h"
#include "lib/flow/admission/window_size.h"

enum { WINDOW_SLACK_NS = 20000000 };

enum window_mode {
    WINDOW_EXCLUSIVE, /* No light client has been seen next to a flood lately. */
    WINDOW_SHARED,    /* One has, so the slack and the floor are a quarter. */
};

struct window {
    uint64_t wall_offset_ns; /* the wall clock minus the caller's; the caller keeps it current */
    uint64_t count, used;    /* the number and the cost of the requests in flight */
    struct window_size size;
    struct window_latency latency;

    /* The rest is private. */
    struct window_probe probe;
    uint64_t initial;
    enum window_mode mode;
    uint64_t shared_until_ns;
    bool is_late; /* The mean latency has been too high since late_since_ns. */
    uint64_t late_since_ns;
    bool is_size_cleared; /* The last probe found that this size does not cause the latency. */
    uint64_t grows_from_ns, forget_at_ns;
    uint64_t lingering, lingers_until_ns; /* see window_result.lingers */
};

/* What became of a request. */
struct window_result {
    uint64_t cost;       /* as it entered; 0 if it has left before, without a latency */
    uint32_t probe;      /* as window_enter returned it */
    uint64_t latency_ns; /* 0: it tells nothing about the latency */
    bool lingers;        /* its work goes on unobserved, so its cost stays for a while */
    bool others_wait;
};

void window_init(struct window *w, uint64_t initial);
uint64_t window_target_ns(const struct window *w);
uint64_t window_limit(const struct window *w); /* the size, or less during a probe */
/* Cuts the slack and the floor to a quarter for a second, and large requests go one at a time. That
 * costs the flood some of its batching. */
void window_note_light_client(struct window *w, uint64_t now_ns);
/* A request of any cost may enter if there is room at all. */
bool window_has_room(struct window *w, uint64_t now_ns);
uint32_t window_enter(struct window *w, uint64_t cost);
void window_leave(struct window *w, const struct window_result *result, uint64_t now_ns);

#endif
