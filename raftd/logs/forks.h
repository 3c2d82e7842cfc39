/*
 * Keeps members apart whose logs have forked, and begins the repair of this one if it is on the side
 * that has missed a removal (README.md, "A fork").
 */
#ifndef CONCLAVE_RAFTD_LOGS_FORKS_H
#define CONCLAVE_RAFTD_LOGS_FORKS_H

#include <stdbool.h>
#include <stdint.h>
#include "raftd/peer/peers.h"

struct consensus;
struct disk;
struct forks;
struct raftd_self;
struct roster;

struct forks_args {
    const struct raftd_self *self;
    const struct consensus *consensus;
    struct disk *disk;
    struct peers *peers;
    const struct roster *roster;
};

struct forks *forks_new(const struct forks_args *args);
void forks_free(struct forks *f);

void forks_on_up(struct forks *f, uint64_t id);
/* To be called before each Raft message to the member, with the lane of that message. */
void forks_tell(struct forks *f, uint64_t id, enum peer_lane lane);
int forks_on_claim(struct forks *f, uint64_t from, struct bytes body); /* 0 or -EBADMSG */
/* Judges the claims that came before the core has started. */
void forks_start(struct forks *f);
/* Whether nothing but introductions may pass between this member and that one. */
bool forks_refuses(const struct forks *f, uint64_t id);
/* Needs the core. May end the process. */
void forks_tick(struct forks *f);

/* Whether a fork is the reason for this loss of the log (disk_loss). The keyspace has forked too then. */
bool forks_have_caused(const char *loss);

#endif
