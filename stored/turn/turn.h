/*
 * The things that any object of stored may ask of the process: another turn of work, time for a long
 * job, and its end after a failure. stored_steps.c says what happens in a turn.
 */
#ifndef CONCLAVE_STORED_TURN_TURN_H
#define CONCLAVE_STORED_TURN_TURN_H

#include <stdbool.h>
#include <stdint.h>

struct buf;
struct loop;
struct loop_hook;
struct stored_turn;

/* The kinds of work that get a time slice. turn.c has the table of their durations. */
enum stored_work {
    STORED_WORK_APPLY,
    STORED_WORK_LONG_ENTRY, /* an entry that needs several slices */
    STORED_WORK_BULK_DELETE,
    STORED_WORK_WATCH_EVENTS,
    STORED_WORK_WATCH_HISTORY, /* also the watchers of a gatewayd that has died */
    STORED_WORK_RESPONSES,     /* those that are sent in parts */
    STORED_WORK_V2_HISTORY,
    STORED_WORK_BACKGROUND, /* each long job (stored_turn_take_slice) */
    STORED_WORK_COUNT,
};

struct stored_turn_args {
    struct loop *loop;
    struct loop_hook *work_hook; /* borrowed */
    void (*fatal)(void *user, const char *text);
    void (*corrupt)(void *user, const char *text); /* NULL: `fatal` is called instead */
    void *user;
};

struct stored_turn *stored_turn_new(const struct stored_turn_args *args);
void stored_turn_free(struct stored_turn *turn);

/* Has the loop run the work of all objects once more. Several requests make one turn. */
void stored_turn_request(struct stored_turn *turn);
/* How long the work may run in this iteration. */
uint64_t stored_turn_slice_ns(struct stored_turn *turn, enum stored_work work);
/* Like stored_turn_request, for work that is left over at the end of its slice. */
void stored_turn_defer(struct stored_turn *turn, enum stored_work work);
void stored_turn_metrics(const struct stored_turn *turn, struct buf *b);
/* Returns the time on loop_clock_ns until which a long job may work, or 0 if it has to rest. Either
 * way another turn follows, so only a job that has work to do may ask. */
uint64_t stored_turn_take_slice(struct stored_turn *turn);
/* Whether clients write, but so little that long jobs are throttled for them (README.md). */
bool stored_turn_is_lightly_loaded(struct stored_turn *turn);
/* Writes are few only because they wait for the long jobs, so those must not rest. */
void stored_turn_set_hurried(struct stored_turn *turn, bool is_hurried);
/* Counts a client's entry, by its size in plain puts. */
void stored_turn_count_writes(struct stored_turn *turn, uint64_t count);
/* Ends the process, from any thread. The call returns only in tests. */
void stored_turn_fatal(struct stored_turn *turn, const char *text);
/* Like stored_turn_fatal, for corruption of the keyspace's files, which starts a repair. `text`
 * says what is corrupt and where. */
void stored_turn_corrupt(struct stored_turn *turn, const char *text);
/* After a failure no entry may be executed. */
bool stored_turn_has_failed(const struct stored_turn *turn);
/* Once the process stops, objects begin no new work. */
void stored_turn_stop(struct stored_turn *turn);
bool stored_turn_is_stopping(const struct stored_turn *turn);

#endif
