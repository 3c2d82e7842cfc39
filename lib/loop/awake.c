/* A score of recent short waits, and a pause that doubles while the processor stays contended. */
#include "lib/loop/awake.h"

#include "lib/util/macros.h"

enum {
    SCORE_WANTED = 16,
    SCORE_MAX = 32,
    MISS_COST = 4,         /* four of five waits must be short */
    INPUTS_MAX = 2,        /* more of them share the cost of a wake-up */
    AWAY_NS_MAX = 1000000, /* The scheduler would have preferred a thread that had slept. */
    PAUSE_NS_MIN = 10000000,
    PAUSE_NS_MAX = 1000000000,
};

bool awake_wanted(const struct awake *a, uint64_t now_ns)
{
    return a->score >= SCORE_WANTED && now_ns - a->paused_at_ns >= a->pause_ns;
}

void awake_note_turn(struct awake *a, uint64_t wait_ns, uint64_t inputs)
{
    if (wait_ns < a->window_ns && inputs <= INPUTS_MAX)
        a->score = MIN(a->score + 1, (unsigned int)SCORE_MAX);
    else
        a->score -= MIN(a->score, (unsigned int)MISS_COST);
}

void awake_note_yield(struct awake *a, uint64_t away_ns, uint64_t now_ns)
{
    bool again = now_ns - a->paused_at_ns < 3 * a->pause_ns;

    if (away_ns < AWAY_NS_MAX)
        return;
    a->pause_ns = again ? MIN(2 * a->pause_ns, (uint64_t)PAUSE_NS_MAX) : PAUSE_NS_MIN;
    a->paused_at_ns = now_ns;
}
