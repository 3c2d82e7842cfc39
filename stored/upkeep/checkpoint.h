/* Writes checkpoints: the index of keys as a file, which spares a start reading all history. */
#ifndef CONCLAVE_STORED_UPKEEP_CHECKPOINT_H
#define CONCLAVE_STORED_UPKEEP_CHECKPOINT_H

#include <stdbool.h>
#include <stdint.h>

struct checkpoint_file;
struct loop;
struct stored_checkpoint;
struct stored_conf;
struct stored_state;
struct stored_turn;

/* Everything here is borrowed and outlives the object. */
struct stored_checkpoint_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct stored_turn *turn;
    struct stored_state *state;
};

struct stored_checkpoint *stored_checkpoint_new(const struct stored_checkpoint_args *args);
void stored_checkpoint_free(struct stored_checkpoint *cp);

void stored_checkpoint_start(struct stored_checkpoint *cp);
void stored_checkpoint_stop(struct stored_checkpoint *cp);
void stored_checkpoint_work(struct stored_checkpoint *cp);
/* Begins a checkpoint unless one is being written, and lets it write its tables without pauses. */
void stored_checkpoint_hurry(struct stored_checkpoint *cp);
/* The file in place is unusable; another is written soon. */
void stored_checkpoint_rewrite(struct stored_checkpoint *cp);
/* Call this after a state has opened. */
void stored_checkpoint_state_open(struct stored_checkpoint *cp);
/* Gives up the checkpoint that is being written, because the state closes. */
void stored_checkpoint_abandon(struct stored_checkpoint *cp);

/* Writes the checkpoint of a clean stop while the state is open. Returns 0, -EALREADY if a
 * checkpoint is not worth its time, or another negative errno. */
int stored_checkpoint_final_write(struct stored_checkpoint *cp, struct checkpoint_file **ret);
/* Gives that file its name, once the engine is synced and closed. Frees `c`. */
int stored_checkpoint_final_place(struct checkpoint_file *c);

/* The applied index of the checkpoint in place, and whether another is being written. */
uint64_t stored_checkpoint_index(const struct stored_checkpoint *cp);
bool stored_checkpoint_is_running(const struct stored_checkpoint *cp);

#endif
