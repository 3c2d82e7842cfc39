/*
 * Limits what a connection of bulk data has in the network.
 *
 * TCP fills the queue in front of a slow link, where heartbeats, read indexes and keep-alives then
 * wait too, and it shares the link unevenly, so one follower falls behind and its reads wait. This
 * window is sized by the delay instead, as in FAST TCP: it covers a little more than the round trip, and each
 * connection adds its share to the queue. Connections get rates in proportion to their shares.
 *
 * A longer route, or the queue of other traffic, must not be taken for this connection's doing. So
 * while the delay is high, the window closes about once a second, and times a few bytes alone.
 *
 * It has no clock and no socket.
 */
#ifndef CONCLAVE_RAFTD_PEER_WINDOW_H
#define CONCLAVE_RAFTD_PEER_WINDOW_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* All zero at first. */
struct peer_window {
    enum { WINDOW_OPEN, WINDOW_DRAINING, WINDOW_TIMING } state;
    uint64_t size;
    uint64_t granted; /* in this round, which lasts until a byte of it is acknowledged */
    bool was_full;
    uint64_t base_us;             /* the round trip without a queue */
    uint64_t since_us;            /* of this round, or of WINDOW_TIMING */
    uint64_t probed_us, timed_us; /* when the last probe ended, and its result */
};

struct peer_window_input {
    uint64_t now_us, rtt_us;  /* the latter is the kernel's mean */
    size_t unacknowledged;    /* bytes in the kernel and the network */
    size_t unsent;            /* those of them that TCP itself holds back */
    size_t waiting;           /* bytes that the caller wants to write */
    uint64_t *probe_began_us; /* shared by all windows; 0 at first */
    bool is_ahead;            /* of another follower, which should get more of the link */
};

/* How many bytes may be written before the next call. After 0, call again in a millisecond. */
size_t peer_window_room(struct peer_window *w, const struct peer_window_input *in);

#endif
