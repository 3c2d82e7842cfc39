/*
 * How fast clients may write while members catch up. Pure.
 *
 * Clients that write as fast as the cluster allows leave nothing for a member of the same speed
 * to gain with. Time is divided into rounds. A round without a limit shows the *free rate*, and
 * each round shows each member's *speed*: the write rate at which it would just hold its ground.
 *
 *   free --3 rounds in which a member hardly gains--> limited --15 rounds--> free, for one round
 *     ^                                                  |
 *     '---- resting <--------it does not gain------------'
 *
 * The limit is three quarters of the speed, and never below half of the free rate. A member that
 * does not gain then costs one round, and each further attempt waits twice as long.
 * All rates are in entries per second.
 */
#ifndef CONCLAVE_RAFTD_REPLICATION_BACKPRESSURE_H
#define CONCLAVE_RAFTD_REPLICATION_BACKPRESSURE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* All zero at first. */
struct backpressure {
    uint64_t limit; /* 0: none */
    uint64_t free_rate, free_bytes_per_s;
    bool load_has_changed; /* since the free rate was measured */
    unsigned int losing_rounds, limited_rounds, gaining_rounds, resting_rounds;
    bool has_gained;       /* in the last round */
    unsigned int failures; /* attempts without a lasting gain */
};

/* Precedes backpressure_update. The limit counts entries, so it fits only writes like those of the
 * free round, and ends when it lets far fewer than half of their bytes pass. */
void backpressure_note_bytes(struct backpressure *t, uint64_t bytes_per_s);
/* Ends a round, given the speeds of all members that are catching up. Returns the limit for the next. */
uint64_t backpressure_update(struct backpressure *t, uint64_t write_rate, const uint64_t *speeds,
                             size_t count);

struct backpressure_transfer {
    uint64_t total_bytes, sent_bytes, bytes_per_s; /* of the snapshot; the total is an estimate */
    uint64_t held_entries, held_bytes, room_bytes; /* of the log after it */
};

/* The speed of a member that receives a snapshot: the rate at which the log's room lasts until the
 * snapshot is active. 0 if that is unknown. */
uint64_t backpressure_transfer_speed(const struct backpressure_transfer *t);

/* How far a member is behind in time. One with a slow disk stays some seconds behind at any write rate. */
enum { LAG_ROUNDS = 3 };
struct lag {
    uint64_t
        leader_indexes[LAG_ROUNDS]; /* applied at the ends of the last rounds, the oldest first */
    unsigned int short_rounds;
};

void lag_init(struct lag *l, uint64_t leader_index);
/* Ends a round, given the applied indexes. Returns whether the lag has stayed within LAG_ROUNDS for
 * long enough to count the member as caught up. */
bool lag_update(struct lag *l, uint64_t leader_index, uint64_t member_index, bool had_transfer);

/* The rate of a counter that is reported now and then. All zero at first. */
struct meter {
    uint64_t value, ms;             /* of the newest change */
    uint64_t taken_value, taken_ms; /* the same, at the last meter_take */
};

void meter_note(struct meter *m, uint64_t value, uint64_t now_ms);
/* Returns the increase per second since the last call. */
uint64_t meter_take(struct meter *m);

#endif
