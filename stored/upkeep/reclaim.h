/* Returns the disk space of compacted history and of old checkpoints, in the background. */
#ifndef CONCLAVE_STORED_UPKEEP_RECLAIM_H
#define CONCLAVE_STORED_UPKEEP_RECLAIM_H

#include <stdbool.h>
#include <stdint.h>

struct buf;
struct loop;
struct stored_checkpoint;
struct stored_reclaim;
struct stored_state;
struct stored_turn;

/* Everything here is borrowed and outlives the object. */
struct stored_reclaim_args {
    struct loop *loop;
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_checkpoint *checkpoint;
};

struct stored_reclaim *stored_reclaim_new(const struct stored_reclaim_args *args);
void stored_reclaim_free(struct stored_reclaim *reclaim);

void stored_reclaim_work(struct stored_reclaim *reclaim);
/* How long entries of this size should take, so that reclaiming keeps up. Usually 0. */
uint64_t stored_reclaim_pause_ns(const struct stored_reclaim *reclaim, uint64_t entry_bytes);
/* Runs a round of KV_RECLAIM_ALL after the one that may be running, and merges the erased and the
 * oversized tables. `done` comes on the loop, unless the state closes first. One request at a time. */
void stored_reclaim_all(struct stored_reclaim *reclaim, void (*done)(void *user), void *user);
/* Call this before the state closes. */
void stored_reclaim_abandon(struct stored_reclaim *reclaim);

void stored_reclaim_metrics(const struct stored_reclaim *reclaim, struct buf *b);

#endif
