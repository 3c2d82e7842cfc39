/*
 * The two things that any object of stored may ask of the process: another turn of work, and its
 * end after a failure. stored_steps.c says what happens in a turn.
 */
#ifndef CONCLAVE_STORED_TURN_TURN_H
#define CONCLAVE_STORED_TURN_TURN_H

#include <stdbool.h>

struct loop_hook;
struct stored_turn;

struct stored_turn_args {
    struct loop_hook *work_hook; /* borrowed */
    void (*fatal)(void *user, const char *text);
    void *user;
};

struct stored_turn *stored_turn_new(const struct stored_turn_args *args);
void stored_turn_free(struct stored_turn *turn);

/* Has the loop run the work of all objects once more. Several requests make one turn. */
void stored_turn_request(struct stored_turn *turn);
/* Ends the process, from any thread. The call returns only in tests. */
void stored_turn_fatal(struct stored_turn *turn, const char *text);
/* After a failure no entry may be executed. */
bool stored_turn_has_failed(const struct stored_turn *turn);
/* Once the process stops, objects begin no new work. */
void stored_turn_stop(struct stored_turn *turn);
bool stored_turn_is_stopping(const struct stored_turn *turn);

#endif
