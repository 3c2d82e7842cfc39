/*
 * Finds out which member this is, and creates its log at the first start.
 *
 * An existing log has the ids, and the settings that describe a first start are then only compared
 * with it (members/mismatch.h). A member without a log asks the other members first. If it has taken part before, it has
 * lost its votes and acknowledgements, and must not come back as a blank voter.
 */
#ifndef CONCLAVE_RAFTD_BIRTH_BIRTH_H
#define CONCLAVE_RAFTD_BIRTH_BIRTH_H

#include <stdint.h>
#include "lib/util/bytes.h"

struct applicant;
struct birth;
struct boot_cluster;
struct disk;
struct notices;
struct peer_logs;
struct peers;
struct raftd_members;
struct raftd_self;
struct membership;
struct wal;
struct wanted;

struct birth_args {
    struct raftd_self *self;
    struct disk *disk;
    struct peers *peers;
    const struct raftd_members *members;
    struct boot_cluster *first;
    struct wanted *wanted;
    struct membership *membership;
    struct notices *notices;
    struct peer_logs *logs;
    void (*done)(void *user); /* the ids are known and the log is open */
    void *user;
};

/* Sets the ids in `self` as far as the log or the settings tell them. Without a log it fills
 * `first` from initial-cluster, which may block on the resolver or end the process. */
void birth_identify(struct raftd_self *self, struct wal *wal, struct boot_cluster *first);

struct birth *birth_new(const struct birth_args *args);
void birth_free(struct birth *bi);
/* Calls `done` at once if there is a log, or no other member to ask. */
void birth_start(struct birth *bi);
/* NULL unless this member has auto-membership, and waits for its log. */
struct applicant *birth_applicant(const struct birth *bi);
/* Takes a peer's MEMBERS frame. After the birth, the list matters only if it shows this member
 * as removed. Returns 0 or -EBADMSG. */
int birth_on_members(struct birth *bi, uint64_t from, struct bytes body);

#endif
