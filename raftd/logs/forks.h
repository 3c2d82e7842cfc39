/*
 * Keeps members apart whose logs have forked, and stops this one if it seems to be on the side that
 * has missed a removal (forks.md, "A fork").
 */
#ifndef CONCLAVE_RAFTD_LOGS_FORKS_H
#define CONCLAVE_RAFTD_LOGS_FORKS_H

#include <stdbool.h>
#include <stdint.h>
#include "raftd/peer/peers.h"

struct consensus;
struct disk;
struct forks;
struct notices;
struct raft_entry;
struct raftd_self;
struct membership;

struct forks_args {
    const struct raftd_self *self;
    const struct consensus *consensus;
    struct disk *disk;
    struct peers *peers;
    const struct membership *membership;
};

/* Ends the process if an earlier one has stopped for a fork. */
struct forks *forks_new(const struct forks_args *args);
void forks_free(struct forks *f);

void forks_on_up(struct forks *f, uint64_t id);
/* To be called after each ready is taken, and before its messages are sent. */
void forks_refresh(struct forks *f);
/* To be called before each Raft message or request for a new log, with the lane of that message. */
void forks_tell(struct forks *f, uint64_t id, enum peer_lane lane);
/* 0 or -EBADMSG */
int forks_on_claim(struct forks *f, const struct peer_header *h, const struct peer_frame *frame);
void forks_on_committed(struct forks *f, struct raft_entry *const *entries, size_t count);
/* To be called when a keyspace with the history of that leader replaces this member's. */
void forks_on_snapshot(struct forks *f, uint64_t leader, bool may_be_other_history);
/* Judges the claims that came before the core has started. */
void forks_start(struct forks *f);
/* Whether nothing but introductions may pass between this member and that one. */
bool forks_refuses(const struct forks *f, uint64_t id);
/* Whether that member cannot vouch that its history includes this member's. */
bool forks_may_lack_own_writes(const struct forks *f, uint64_t id);
/* Whether that member makes claims, but has not proven that it has this member's committed entries. */
bool forks_owes_proof(const struct forks *f, uint64_t id);
/* Before this time, the disks of that member and of others may have been rolled back unnoticed. */
uint64_t forks_in_contact_since_ms(const struct forks *f, uint64_t id);
/* fork_find_blind_join, unless that member vouches for this one and has given that proof. */
uint64_t forks_find_blind_join(const struct forks *f, uint64_t id);
/* Needs the core. May end the process. */
void forks_tick(struct forks *f);
/* Stops this member until the operator intervenes, as for a fork. */
NORETURN void forks_stop_for_rescue(const struct forks *f, uint64_t other);
/* To be called before the notices of this member's removal are believed, which may set the files
 * aside. Ends the process instead if one of them is of another history. */
void forks_check_accusers(const struct forks *f, const struct notices *notices);

/* Leaves the claim of an intact log to the process that will repair it, which opens no log. Exits
 * instead if a fork is known already. Needs the member table, but no core. */
void forks_save_claim(struct forks *f);
/* From now on the claim is the saved one, or else that of the keyspace, which has applied so far. */
void forks_begin_repair(struct forks *f, uint64_t applied, uint64_t applied_term);
/* Whether neither this member nor that one may get a new log from the other. */
bool forks_forbids_repair(const struct forks *f, uint64_t id);
/* Exits if this member has forked from one that has all of its removals. */
void forks_check_before_repair(const struct forks *f);

#endif
