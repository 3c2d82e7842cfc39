/*
 * Decides whether this member believes the others' notices that it was removed.
 *
 * A notice may come from a member whose own removal this one has missed. But such members and this one
 * are never a majority of its table (reconfig.h), so it believes only senders that are such a majority
 * with it. Until then it keeps its files and its vote, and a leader that works with it ends the matter.
 *
 * With auto-membership, all voters of its table may be gone for good. A majority of the wanted list
 * then counts in the same way, because that names the hosts on which the cluster runs now.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_NOTICES_H
#define CONCLAVE_RAFTD_MEMBERS_NOTICES_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "lib/util/macros.h"

struct consensus;
struct notices;
struct peers;
struct raftd_self;
struct membership;
struct wanted;

struct notices_args {
    const struct raftd_self *self;
    const struct consensus *consensus;
    const struct peers *peers;
    struct membership *membership;
    const struct wanted *wanted;
};

struct notices *notices_new(const struct notices_args *args);
void notices_free(struct notices *n);

/* `list` is the sender's table, which shows this member as removed. */
void notices_hear(struct notices *n, uint64_t from, struct bytes list);
/* Whether the notices count now. To be called at each tick of the core, or of a WAL repair. */
bool notices_judge(struct notices *n);
NORETURN void notices_end_member(struct notices *n);
/* Whether that member has lately sent one. */
bool notices_have_sender(const struct notices *n, uint64_t id);
/* Whether there is one that no quorum has contradicted yet. */
bool notices_are_pending(const struct notices *n);

#endif
