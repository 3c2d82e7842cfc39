/*
 * Remembers that this member's keyspace was seen to differ from a voter's without a majority on its side.
 * The other member may stop or lose its keyspace at any time, so that is in member/differs from the first
 * sight. The member sends no snapshot meanwhile, since the receiver may be the one that is right.
 * Once it has waited for a majority in vain, or has restarted, it also refuses linearizable reads and writes.
 *
 * A difference is settled by hashes of its own kind, from its index on, since the members may well
 * have agreed before (hashes.c, upkeep/comparison.c). Otherwise it ends only when the keyspace is replaced,
 * or the member becomes the only voter. It has no part in the member's votes or hashes.
 *
 * Writes block. They happen only when a difference is found or ends.
 */
#ifndef CONCLAVE_RAFTD_KEYSPACE_DIFFERENCES_H
#define CONCLAVE_RAFTD_KEYSPACE_DIFFERENCES_H

#include <stdbool.h>
#include <stdint.h>

/* The file has this order. */
enum difference_kind {
    DIFFERENCE_CHAIN,
    DIFFERENCE_CONTENTS,
    DIFFERENCE_FINGERPRINT,
    DIFFERENCE_KINDS
};

struct differences;

struct differences *differences_new(const char *member_dir, bool sync);
void differences_free(struct differences *d);

/* Notes a difference that a majority may yet decide. Keeps the highest index of each kind. */
void differences_note(struct differences *d, enum difference_kind kind, uint64_t index);
/* Ends the wait for such a majority. A difference of that kind must exist. */
void differences_refuse(struct differences *d, enum difference_kind kind);
/* Ends the difference of that kind, unless it was found after `index`. */
void differences_settle(struct differences *d, enum difference_kind kind, uint64_t index);
/* Likewise for every kind. */
void differences_settle_all(struct differences *d, uint64_t index);
/* Repeats the last write if it has failed. */
void differences_retry(struct differences *d);

uint64_t differences_index(const struct differences *d, enum difference_kind kind); /* 0: none */
bool differences_exist(const struct differences *d);
bool differences_forbid_reads(const struct differences *d);

#endif
