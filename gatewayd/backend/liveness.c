/* See liveness.h. */
#include "gatewayd/backend/liveness.h"

#include "lib/util/macros.h"

enum {
    TICK_MS_MIN = 500,
    DOWN_TICKS = 5,
    SILENT_TICKS = 7,
    LOOP_LOSSES = 5, /* The supervisor then waits most of a second before the next start. */
    LOOP_HANGS = 2,  /* Each costs clients seconds, unlike a crash. */
    RELAPSE_TICKS = 2,
    PROBATION_TICKS = 5,
    FORGIVE_TICKS = 20, /* as the supervisor */
};

uint64_t liveness_tick_ms(uint64_t election_ms)
{
    return MAX(election_ms / 2, (uint64_t)TICK_MS_MIN);
}

bool liveness_tick(struct liveness *l, bool is_up)
{
    l->up_ticks = is_up ? l->up_ticks + 1 : 0;
    l->down_ticks = is_up ? 0 : l->down_ticks + 1;
    l->outage_ticks += !is_up && l->losses != 0;
    if (l->up_ticks >= RELAPSE_TICKS)
        l->outage_ticks = 0;
    if (l->up_ticks >= FORGIVE_TICKS)
        l->losses = 0;
    l->heard_ticks = is_up ? l->heard_ticks + (l->silent_ticks == 0) : 0;
    if (l->heard_ticks >= FORGIVE_TICKS)
        l->hangs = 0;
    return is_up && l->silent_ticks++ == 0;
}

void liveness_on_heard(struct liveness *l)
{
    l->silent_ticks = l->down_ticks = 0;
}

/* A daemon that was killed for its silence has been of no use for that long. */
void liveness_on_lost(struct liveness *l)
{
    l->losses++;
    /* Lives that end before the link is up are not seen here, so a loop can look like an outage. */
    if (l->outage_ticks >= DOWN_TICKS)
        l->losses = MAX(l->losses, (unsigned int)LOOP_LOSSES);
    l->hangs += l->silent_ticks >= SILENT_TICKS;
    l->down_ticks = l->silent_ticks >= SILENT_TICKS ? DOWN_TICKS : 0;
    l->up_ticks = l->heard_ticks = l->silent_ticks = 0;
}

bool liveness_crashes(const struct liveness *l)
{
    return l->hangs >= LOOP_HANGS || (l->losses >= LOOP_LOSSES && l->up_ticks < PROBATION_TICKS);
}

bool liveness_has_failed(const struct liveness *l)
{
    return liveness_crashes(l) || l->down_ticks >= DOWN_TICKS || l->silent_ticks >= SILENT_TICKS;
}
