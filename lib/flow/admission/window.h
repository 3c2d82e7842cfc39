/*
 * How much may be in flight: enough to keep the cluster busy, and so little that the queues behind
 * this process stay short. README.md gives the reasons for the rules.
 *
 * - The base is the latency without such queues, and the target is a little more.
 * - A response below the target widens a window for which requests wait. One above narrows it.
 * - A probe cuts what is in flight to an eighth, and times a few requests. Only a probe shows whether
 *   the latency is this window's own doing, so only a probe takes the window below its floor.
 * - The base rises only by the probes that all hosts make at the same moments of the wall clock.
 */
#ifndef CONCLAVE_FLOW_WINDOW_H
#define CONCLAVE_FLOW_WINDOW_H

#include <stdbool.h>
#include <stdint.h>

enum { WINDOW_SLACK_NS = 20000000 };

struct window_probe {
    uint32_t number; /* 0: none is in progress */
    bool is_common;  /* all busy hosts make it */
    unsigned int started, pending, timed;
    uint64_t began_ns, opens_ns, limit, sum_ns, least_ns;
    uint64_t used_before, latency_before_ns;
};

struct window {
    uint64_t wall_offset_ns; /* the wall clock minus the caller's; the caller keeps it current */
    uint64_t count;          /* of requests in flight */
    uint64_t size, used;     /* in the unit of costs */
    uint64_t latency_ns;     /* the recent mean */

    /* The rest is private. */
    uint64_t initial, floor;
    uint64_t used_max; /* of this load */
    uint64_t lingering, lingers_until_ns;
    uint64_t base_ns, probed_ns; /* 0: not known; the latter is the result of the last probe */
    uint64_t late_since_ns, grows_from_ns, forget_at_ns;
    uint64_t served, served_since_ns;
    uint64_t best_served;     /* in SAMPLE_NS; it fades */
    uint64_t shared_until_ns; /* 0: no light client has been seen lately */
    bool is_blameless;        /* the last probe did not lower the latency */
    uint32_t probe_count;
    struct window_probe probe;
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
