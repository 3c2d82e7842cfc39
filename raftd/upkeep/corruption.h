/*
 * The leader's periodic check for corruption. Every corrupt-check-time it asks all members for a
 * contents hash, and raises the CORRUPT alarm for members whose contents or chain differ.
 */
#ifndef CONCLAVE_RAFTD_UPKEEP_CORRUPTION_H
#define CONCLAVE_RAFTD_UPKEEP_CORRUPTION_H

#include <stdint.h>

struct consensus;
struct corruption;
struct hashes;
struct peers;
struct proposer;
struct proto_contents;
struct raftd_members;
struct raftd_self;

struct corruption_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct peers *peers;
    const struct raftd_members *members;
    struct hashes *hashes;
    struct proposer *proposer;
};

struct corruption *corruption_new(const struct corruption_args *args);
void corruption_free(struct corruption *c);
/* Takes stored's CONTENTS. */
void corruption_on_contents(struct corruption *c, const struct proto_contents *m);
void corruption_tick(struct corruption *c);
/* Proposes the CORRUPT alarm for a member, once. */
void corruption_raise_alarm(struct corruption *c, uint64_t member_id);

#endif
