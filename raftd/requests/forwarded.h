/*
 * The proposals that other members forward to this one. Each is appended or refused, perhaps after
 * a wait. A refusal promises the sender that this attempt has entered no log and never will.
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_FORWARDED_H
#define CONCLAVE_RAFTD_REQUESTS_FORWARDED_H

#include <stdbool.h>
#include <stdint.h>

struct changes;
struct consensus;
struct forwarded;
struct peer_frame;
struct peers;
struct proposer;
struct raftd_self;

struct forwarded_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct peers *peers;
    struct changes *changes;
    struct proposer *proposer;
};

struct forwarded *forwarded_new(const struct forwarded_args *args);
void forwarded_free(struct forwarded *fw);
/* Takes PROPOSE or PROPOSE_IN_TERM. Returns 0 or -EBADMSG. */
int forwarded_on_frame(struct forwarded *fw, uint64_t from, const struct peer_frame *f);
/* Tries the waiting proposals again, and refuses those that have timed out. */
void forwarded_flush(struct forwarded *fw);
bool forwarded_change_waits(const struct forwarded *fw);

#endif
