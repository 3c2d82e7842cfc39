/*
 * Remembers that this member's keyspace was found to differ from others without a majority on its side.
 * The member refuses linearizable reads and writes meanwhile. member/differs carries that over a
 * restart, after which the member that differs may be down, or not compared for a while. A member
 * that receives this keyspace takes over its differences.
 *
 * A difference is settled by hashes of its own kind, from its index on, since the members may well
 * have agreed before (hashes.c, upkeep/comparison.c). It also ends with a repair, or when the member
 * becomes the only voter. It has no part in the member's condition, votes or hashes. But members
 * with a keyspace of their own, or under repair, refuse this one meanwhile (snap_receiver.c).
 *
 * Writes block. They happen only when a difference is found or ends.
 */
#ifndef CONCLAVE_RAFTD_KEYSPACE_DIFFERENCES_H
#define CONCLAVE_RAFTD_KEYSPACE_DIFFERENCES_H

#include <stdbool.h>
#include <stdint.h>

/* These numbers are in the file, and in PEER_SNAP_META. */
enum difference_kind {
    DIFFERENCE_CHAIN,
    DIFFERENCE_CONTENTS,
    DIFFERENCE_FINGERPRINT,
    DIFFERENCE_KINDS
};

struct differences;

struct differences *differences_new(const char *member_dir, bool sync);
void differences_free(struct differences *d);

/* Keeps the highest index of each kind. */
void differences_note(struct differences *d, enum difference_kind kind, uint64_t index);
/* A difference of the chains that a majority may yet decide; 0: none. This process goes on serving,
 * but a later one and a copy take it for a difference, since they may not see the other member. */
void differences_suspect(struct differences *d, uint64_t index);
/* As differences_note, for each kind in `kinds`, as differences_kinds returns them. */
void differences_note_all(struct differences *d, unsigned int kinds, uint64_t index);
/* Ends the difference of that kind, unless it was found after `index`. */
void differences_settle(struct differences *d, enum difference_kind kind, uint64_t index);
/* Likewise for every kind. */
void differences_settle_all(struct differences *d, uint64_t index);
/* Repeats the last write if it has failed. */
void differences_retry(struct differences *d);

uint64_t differences_index(const struct differences *d, enum difference_kind kind); /* 0: none */
/* 1 << kind, for each that exists or is suspected. */
unsigned int differences_kinds(const struct differences *d);
bool differences_exist(const struct differences *d);

#endif
