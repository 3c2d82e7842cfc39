/* See peer_window.h. */
#include "raftd/peer/peer_window.h"

#include "lib/util/macros.h"

enum {
    FIRST_BYTES = 32 << 10,
    SHARE_BYTES = 24 << 10,
    AHEAD_SHARE_BYTES = 6 << 10,
    PROBE_BYTES = 4 << 10, /* several segments, so that the acknowledgement is not delayed */
    ROOM_BYTES_MAX = 256 << 10,
    SLACK_US = 10000, /* the link stays busy if the loop is late by this */
    PERIOD_US = 1000000,
    PERIOD_ROUND_TRIPS = 64, /* at least, because a probe leaves the link idle for one or two */
};

/* A connection that sees a queue joins the probe of another, which would otherwise time that queue. */
static bool begins_probe(struct peer_window *w, const struct peer_window_input *in, bool is_late)
{
    uint64_t *began_us = in->probe_began_us;

    if (in->waiting <= 2 * PROBE_BYTES)
        return false;
    if (is_late &&
        in->now_us - w->probed_us >= MAX((uint64_t)PERIOD_US, PERIOD_ROUND_TRIPS * w->base_us))
        *began_us = in->now_us;
    return *began_us > w->probed_us && in->now_us - *began_us <= in->rtt_us &&
           in->rtt_us > w->base_us + SLACK_US / 2;
}

static void resize(struct peer_window *w, const struct peer_window_input *in)
{
    uint64_t rtt_us = MAX(in->rtt_us, UINT64_C(1)), target_us, wanted;

    w->base_us = MIN(w->base_us, rtt_us);
    target_us = w->base_us + w->base_us / 4 + SLACK_US;
    if (begins_probe(w, in, rtt_us > target_us)) {
        w->state = WINDOW_DRAINING;
        return;
    }
    if (in->unacknowledged >= w->granted || in->now_us - w->since_us < SLACK_US)
        return; /* The last change does not show in the kernel's mean yet. */
    w->granted = 0;
    w->since_us = in->now_us;
    if (!w->was_full && (rtt_us <= target_us || w->size <= FIRST_BYTES))
        return; /* An unused window does not grow, and a small one is not to blame. */
    wanted = (w->size - MIN(w->size, (uint64_t)in->unsent)) * target_us / rtt_us +
             (in->is_ahead ? AHEAD_SHARE_BYTES : SHARE_BYTES);
    /* On a long route the target is so close to the base that the window would grow slowly. */
    if (in->unsent == 0 && w->base_us > 3 * SLACK_US && rtt_us < w->base_us + w->base_us / 16)
        wanted = 2 * w->size;
    w->size = MIN(MAX(wanted, rtt_us > target_us ? w->size / 2 : w->size), 2 * w->size);
    w->was_full = false;
}

size_t peer_window_room(struct peer_window *w, const struct peer_window_input *in)
{
    uint64_t room;

    if (w->size == 0)
        *w = (struct peer_window){
            .size = FIRST_BYTES, .base_us = in->rtt_us, .timed_us = in->rtt_us};
    if (w->state == WINDOW_OPEN)
        resize(w, in);
    if (w->state != WINDOW_OPEN && in->unacknowledged > 0)
        return 0;
    if (w->state == WINDOW_DRAINING) {
        w->state = WINDOW_TIMING;
        w->since_us = in->now_us;
        return PROBE_BYTES;
    }
    if (w->state == WINDOW_TIMING) {
        w->state = WINDOW_OPEN;
        w->base_us = MIN(w->timed_us, in->now_us - w->since_us); /* One probe may be unlucky. */
        w->timed_us = in->now_us - w->since_us;
        w->probed_us = in->now_us;
    }
    room = MIN(w->size - MIN(w->size, (uint64_t)in->unacknowledged), (uint64_t)ROOM_BYTES_MAX);
    w->granted += room;
    w->was_full |= in->unacknowledged > w->size / 2;
    return (size_t)room;
}
