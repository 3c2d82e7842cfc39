/*
 * Decides when a loop polls for its next input instead of sleeping. Waking a thread costs more than
 * a small request does, so polling pays while requests come one by one in quick succession.
 *
 * The loop polls only while its recent waits would have ended within the window. An idle or a fully
 * loaded process therefore never polls. It also stops for a while when another thread needs the
 * processor. These functions have no clock; the loop tells them the times.
 */
#ifndef CONCLAVE_LOOP_AWAKE_H
#define CONCLAVE_LOOP_AWAKE_H

#include <stdbool.h>
#include <stdint.h>

struct awake {
    uint64_t window_ns; /* the longest poll, set by the owner; 0: never poll */
    unsigned int score;
    uint64_t pause_ns, paused_at_ns;
};

bool awake_wanted(const struct awake *a, uint64_t now_ns);
/* Notes the wait before a turn, asleep or not, and the number of inputs that ended it. */
void awake_note_turn(struct awake *a, uint64_t wait_ns, uint64_t inputs);
/* Notes how long the polling thread was away after it had offered its processor. */
void awake_note_yield(struct awake *a, uint64_t away_ns, uint64_t now_ns);

#endif
