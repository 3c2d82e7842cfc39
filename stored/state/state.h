/*
 * The member's state: its directory, the engine in that directory, and the keyspace on the engine.
 */
#ifndef CONCLAVE_STORED_STATE_STATE_H
#define CONCLAVE_STORED_STATE_STATE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct engine_leveldb;
struct kv;
struct loop;
struct stored_conf;
struct stored_dir;
struct stored_state;
struct stored_turn;

/* Everything here is borrowed and outlives the object. */
struct stored_state_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct stored_turn *turn;
    const char *run_dir;
    bool exits_after_stop;
};

struct stored_state *stored_state_new(const struct stored_state_args *args);
void stored_state_free(struct stored_state *state);

/* Waits for the directory's lock and recovers from a crash. Returns 0 or a logged negative
 * errno. */
int stored_state_claim_dir(struct stored_state *state);
/* Names the function to call when the durable index has moved. Required before the first open. */
void stored_state_on_durable(struct stored_state *state, void (*durable)(void *user), void *user);
/* Opening returns 0 or a logged negative errno. Close the state before freeing it, also then. */
int stored_state_open(struct stored_state *state, uint64_t token_ttl_ms);
void stored_state_close(struct stored_state *state);
/* Unmaps the checkpoint that the keyspace was opened with, once another one has been produced. */
void stored_state_release_checkpoint(struct stored_state *state);
/* Whether a long job may write to the engine without taking the room that entries need. If not, a
 * turn follows when the engine has written. */
bool stored_state_takes_upkeep(const struct stored_state *state);

/* Both are NULL while the state is closed. A state from the leader replaces them, so a caller
 * must not keep the pointers. */
struct kv *stored_state_kv(const struct stored_state *state);
struct engine_leveldb *stored_state_engine(const struct stored_state *state);
struct stored_dir *stored_state_dir(struct stored_state *state);

/* Returns why the keyspace must not be opened, or NULL. It is settled by stored_state_claim_dir. */
const char *stored_state_corruption(const struct stored_state *state);
/* Makes the finding durable, in the file db/CORRUPT. A failure is logged. */
void stored_state_mark_corrupt(struct stored_state *state);
/* Sets the corrupt keyspace aside and activates the staged one. With a reason in `why_keep` or in
 * db/KEEP, it becomes a db.kept-* instead of a db.corrupt*. Returns 0 or a negative errno. */
int stored_state_replace_corrupt(struct stored_state *state, struct bytes why_keep);

/* Compares raftd's ids with the file db.id, or writes that file the first time. A mismatch or a
 * failed write is fatal and returns a negative errno. */
int stored_state_check_identity(struct stored_state *state, uint64_t cluster_id,
                                uint64_t member_id);
/* The ids of a new directory are 0 until raftd has told them. */
uint64_t stored_state_cluster_id(const struct stored_state *state);
uint64_t stored_state_member_id(const struct stored_state *state);

#endif
