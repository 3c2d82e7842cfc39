/*
 * Decides whether a daemon behind gatewayd has failed, which that daemon cannot report itself.
 *
 * Time is counted in ticks of gatewayd, so a machine that pauses or starves all its processes makes
 * none of them fail. A single quick restart is no failure either.
 */
#ifndef CONCLAVE_GATEWAYD_BACKEND_LIVENESS_H
#define CONCLAVE_GATEWAYD_BACKEND_LIVENESS_H

#include <stdbool.h>
#include <stdint.h>

/* All zero at first. */
struct liveness {
    uint64_t down_ticks, up_ticks; /* in a row */
    uint64_t outage_ticks; /* down after a loss, however many very short lives came between */
    uint64_t silent_ticks;
    uint64_t heard_ticks; /* those of up_ticks that followed a sign of life */
    unsigned int losses;  /* since it last stayed up */
    unsigned int hangs;   /* losses after a silence, since it last kept responding */
};

/* Half an election timeout, but no less than for the default one. */
uint64_t liveness_tick_ms(uint64_t election_ms);
/* Returns whether the daemon should be asked for a sign of life. */
bool liveness_tick(struct liveness *l, bool is_up);
void liveness_on_heard(struct liveness *l);
void liveness_on_lost(struct liveness *l);

/* Whether it has ended or hung again and again, and its present life has not lasted yet. */
bool liveness_crashes(const struct liveness *l);
/* Whether it crashes, stays down, or is silent. */
bool liveness_has_failed(const struct liveness *l);

#endif
