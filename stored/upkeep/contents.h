/*
 * Hashes the whole keyspace for raftd, which compares the members to find corruption. A CONTENTS
 * entry asks for the hash, so all members read the same state, however far each has come and
 * however much compacted history it has removed. The hash keeps what it has not read yet on
 * the disk, so it is given up for a defragmentation. raftd then asks again.
 */
#ifndef CONCLAVE_STORED_UPKEEP_CONTENTS_H
#define CONCLAVE_STORED_UPKEEP_CONTENTS_H

#include <stdbool.h>
#include <stdint.h>

struct stored_contents;
struct stored_raftd;
struct stored_state;
struct stored_turn;

/* Everything here is borrowed and outlives the object. */
struct stored_contents_args {
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_raftd *raftd;
};

struct stored_contents *stored_contents_new(const struct stored_contents_args *args);
void stored_contents_free(struct stored_contents *contents);

/* Starts a hash as of `index`, the entry executed last. An unfinished hash is given up. */
void stored_contents_begin(struct stored_contents *contents, uint64_t index);
/* Call this in each turn. */
void stored_contents_work(struct stored_contents *contents);
/* Call this before the state closes. */
void stored_contents_give_up(struct stored_contents *contents);
/* Gives up a hash to free the space that it holds, and logs that. The next one is not throttled. */
void stored_contents_give_way(struct stored_contents *contents);

bool stored_contents_is_running(const struct stored_contents *contents);

#endif
