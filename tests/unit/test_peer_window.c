/* Two connections on a simulated link with an unbounded queue: it stays busy, and its queue short. */
#include <criterion/criterion.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/peer/peer_window.h"

enum { SEGMENT_BYTES = 1448, SEGMENTS_MAX = 1 << 16, STEP_US = 1000, SECOND_US = 1000000 };

struct connection {
    struct peer_window window;
    struct peer_window_input in;
    uint64_t delivered;
};

struct link {
    uint64_t now_us, free_us, mbit, round_trip_us, longest_queue_us, probe_began_us;
    struct connection connections[2];
    struct segment {
        struct connection *from;
        uint64_t sent_us, acknowledged_us, bytes;
    } segments[SEGMENTS_MAX];
    uint64_t head, tail;
};

static void send_room(struct link *l, struct connection *c)
{
    c->in.now_us = l->now_us;
    c->in.probe_began_us = &l->probe_began_us;
    c->in.waiting = 1 << 20;
    for (uint64_t room = peer_window_room(&c->window, &c->in), bytes; room > 0; room -= bytes) {
        bytes = MIN(room, (uint64_t)SEGMENT_BYTES);
        l->free_us = MAX(l->free_us, l->now_us) + bytes * 8 / l->mbit;
        l->longest_queue_us = MAX(l->longest_queue_us, l->free_us - l->now_us);
        c->in.unacknowledged += bytes;
        cr_assert_lt(l->tail - l->head, SEGMENTS_MAX);
        l->segments[l->tail++ % SEGMENTS_MAX] =
            (struct segment){c, l->now_us, l->free_us + l->round_trip_us, bytes};
    }
}

/* Returns how much of the link was used, in percent. */
static uint64_t run(struct link *l, uint64_t seconds)
{
    l->longest_queue_us = l->connections[0].delivered = l->connections[1].delivered = 0;
    for (uint64_t end = l->now_us + seconds * SECOND_US; l->now_us < end; l->now_us += STEP_US) {
        for (; l->head < l->tail; l->head++) {
            const struct segment *s = &l->segments[l->head % SEGMENTS_MAX];

            if (s->acknowledged_us > l->now_us)
                break;
            s->from->in.unacknowledged -= s->bytes;
            s->from->in.rtt_us = (7 * s->from->in.rtt_us + s->acknowledged_us - s->sent_us) / 8;
            s->from->delivered += s->bytes;
        }
        send_room(l, &l->connections[0]);
        send_room(l, &l->connections[1]);
    }
    return (l->connections[0].delivered + l->connections[1].delivered) * 800 /
           (l->mbit * seconds * SECOND_US);
}

static struct link *link_new(uint64_t mbit, uint64_t round_trip_us)
{
    struct link *l = xcalloc(1, sizeof(*l));

    l->now_us = 100 * SECOND_US;
    l->mbit = mbit;
    l->connections[0].in.rtt_us = l->connections[1].in.rtt_us = l->round_trip_us = round_trip_us;
    return l;
}

Test(peer_window, fills_the_link_but_not_its_queue)
{
    static const uint64_t rows[][2] = {{20, 100},   {100, 100},   {250, 1000},
                                       {20, 20000}, {250, 20000}, {100, 100000}};

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct link *l = link_new(rows[i][0], rows[i][1]);
        uint64_t percent;

        run(l, 10);
        percent = run(l, 20);
        cr_expect_geq(percent, 95, "row %zu: %lu %%", i, percent);
        cr_expect_leq(l->longest_queue_us, l->round_trip_us * 3 / 2 + 60000, "row %zu: %lu us", i,
                      l->longest_queue_us);
        free(l);
    }
}

Test(peer_window, the_follower_that_is_behind_catches_up)
{
    struct link *l = link_new(20, 100);

    l->connections[0].in.is_ahead = true;
    run(l, 2);
    run(l, 4);
    cr_expect_gt(l->connections[1].delivered, l->connections[0].delivered * 3 / 2, "%lu and %lu",
                 l->connections[1].delivered, l->connections[0].delivered);
    free(l);
}

Test(peer_window, follows_changes_of_the_link)
{
    struct link *l = link_new(250, 100);

    run(l, 2);
    l->round_trip_us = 50000;
    run(l, 4);
    cr_expect_geq(run(l, 10), 95, "a longer route");
    l->round_trip_us = 100;
    l->mbit = 20;
    run(l, 10);
    cr_expect_geq(run(l, 10), 95);
    cr_expect_leq(l->longest_queue_us, 75000, "a slower link: %lu us", l->longest_queue_us);
    free(l);
}
