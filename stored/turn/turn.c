/* Passes requests for a turn to the loop, paces long jobs, and remembers a failure or a stop. */
#include "stored/turn/turn.h"

#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    REST_MS = 1,
    WINDOW_MS = 100,
    LIGHT_WRITES_MAX = 2000, /* per window; beyond it, resting jobs could not keep up */
};

/* A light write load gets shorter slices, so that a put finds the loop free (README.md). */
static const struct {
    const char *label;
    uint64_t us, light_us;
} slices[STORED_WORK_COUNT] = {
    [STORED_WORK_APPLY] = {"work=\"apply\"", 5000, 5000},
    [STORED_WORK_LONG_ENTRY] = {"work=\"long-entry\"", 1000, 1000},
    /* This is the minimum. It gets as long as the iteration has taken so far. */
    [STORED_WORK_BULK_DELETE] = {"work=\"bulk-delete\"", 100, 100},
    [STORED_WORK_WATCH_EVENTS] = {"work=\"watch-events\"", 4000, 150},
    [STORED_WORK_WATCH_HISTORY] = {"work=\"watch-history\"", 1000, 150},
    /* This is the minimum. They get a quarter of what the iteration has taken so far. */
    [STORED_WORK_RESPONSES] = {"work=\"responses\"", 1000, 100},
    [STORED_WORK_V2_HISTORY] = {"work=\"v2-history\"", 1000, 1000},
    /* 150 us are less than a put takes anyway. */
    [STORED_WORK_BACKGROUND] = {"work=\"background\"", 500, 150},
};

struct stored_turn {
    struct stored_turn_args args;
    bool failed, stopping, is_hurried;
    struct loop_timer *rest;
    uint64_t rested_turn;           /* the loop's turn in which the last rest ended */
    uint64_t window;                /* the time in units of WINDOW_MS */
    uint64_t writes, writes_before; /* in that window, and in the one before it */
    uint64_t deferred[STORED_WORK_COUNT];
};

static void on_rested(void *user)
{
    struct stored_turn *turn = user;

    turn->rested_turn = loop_turn_count(turn->args.loop);
    stored_turn_request(turn);
}

struct stored_turn *stored_turn_new(const struct stored_turn_args *args)
{
    struct stored_turn *turn = xcalloc(1, sizeof(*turn));

    turn->args = *args;
    turn->rest = loop_timer_new(args->loop, "rest of long jobs", on_rested, turn);
    return turn;
}

void stored_turn_free(struct stored_turn *turn)
{
    if (turn == NULL)
        return;
    loop_timer_free(turn->rest);
    free(turn);
}

void stored_turn_request(struct stored_turn *turn)
{
    loop_hook_arm(turn->args.work_hook);
}

static void move_window(struct stored_turn *turn)
{
    uint64_t window = loop_now_ms(turn->args.loop) / WINDOW_MS;

    if (window == turn->window)
        return;
    turn->writes_before = window == turn->window + 1 ? turn->writes : 0;
    turn->writes = 0;
    turn->window = window;
}

void stored_turn_count_writes(struct stored_turn *turn, uint64_t count)
{
    move_window(turn);
    turn->writes += count;
}

bool stored_turn_is_lightly_loaded(struct stored_turn *turn)
{
    uint64_t writes;

    move_window(turn);
    writes = MAX(turn->writes, turn->writes_before);
    return !turn->is_hurried && writes > 0 && writes <= LIGHT_WRITES_MAX;
}

void stored_turn_set_hurried(struct stored_turn *turn, bool is_hurried)
{
    turn->is_hurried = is_hurried;
}

uint64_t stored_turn_slice_ns(struct stored_turn *turn, enum stored_work work)
{
    return 1000 * (stored_turn_is_lightly_loaded(turn) ? slices[work].light_us : slices[work].us);
}

uint64_t stored_turn_take_slice(struct stored_turn *turn)
{
    if (stored_turn_is_lightly_loaded(turn)) {
        if (!loop_timer_active(turn->rest))
            loop_timer_start(turn->rest, REST_MS, 0);
        if (turn->rested_turn != loop_turn_count(turn->args.loop)) {
            turn->deferred[STORED_WORK_BACKGROUND]++;
            return 0;
        }
    } else {
        stored_turn_request(turn);
    }
    return loop_clock_ns() + stored_turn_slice_ns(turn, STORED_WORK_BACKGROUND);
}

void stored_turn_defer(struct stored_turn *turn, enum stored_work work)
{
    turn->deferred[work]++;
    stored_turn_request(turn);
}

void stored_turn_metrics(const struct stored_turn *turn, struct buf *b)
{
    static const char family[] = "conclave_stored_work_deferred_total";

    metrics_family(b, family, "counter",
                   "Times that work was left for a later iteration of the event loop.");
    for (size_t i = 0; i < STORED_WORK_COUNT; i++)
        metrics_sample(b, family, slices[i].label, turn->deferred[i]);
}

void stored_turn_fatal(struct stored_turn *turn, const char *text)
{
    turn->failed = true;
    turn->args.fatal(turn->args.user, text);
}

void stored_turn_corrupt(struct stored_turn *turn, const char *text)
{
    turn->failed = true;
    (turn->args.corrupt != NULL ? turn->args.corrupt : turn->args.fatal)(turn->args.user, text);
}

bool stored_turn_has_failed(const struct stored_turn *turn)
{
    return turn->failed;
}

void stored_turn_stop(struct stored_turn *turn)
{
    turn->stopping = true;
}

bool stored_turn_is_stopping(const struct stored_turn *turn)
{
    return turn->stopping;
}
