/*
 * Has the members compare their contents until a majority confirms this member's, in the cases
 * where keyspaces can differ although their chain hashes are equal (lib/datadir/uncompared.h):
 *
 * - After a migration. Each member has converted its own database and replays another part of etcd's
 *   log, and etcd's members may have differed already. The member serves nothing meanwhile.
 * - When release 0.3.0 or earlier has left the keyspace (stored/kv/apply/kv_orphans.h). The member has served
 *   that keyspace before, so this runs in the background.
 * - After the keyspace was received from another member. This runs in the background too.
 *
 * Members that were restored together also serve nothing at first, since each may have got another
 * file. They wait only for a majority with their chain hash.
 *
 * A member that a majority contradicts repairs itself, and is then compared again. One that differs
 * from a voter while no majority decides, here or in the leader's periodic check, notes that
 * (keyspace/differences.h), and has the members compare until a majority has its contents.
 *
 * A received keyspace is a copy until it is confirmed, and agrees with its source whether
 * or not that is right. So copies count for no majority, and only the agreement of all members confirms
 * one that lacks a majority. If the members that respond agree, and are a majority with the copies, they
 * serve and leave the comparison to the background.
 */
#ifndef CONCLAVE_RAFTD_UPKEEP_COMPARISON_H
#define CONCLAVE_RAFTD_UPKEEP_COMPARISON_H

#include <stdbool.h>
#include <stdint.h>
#include "raftd/peer/peer_msg.h"

struct comparison;
struct corruption;
struct differences;
struct feed;
struct hashes;
struct peers;
struct proposer;
struct raftd_members;
struct raftd_self;
struct stored_link;

struct comparison_args {
    const struct raftd_self *self;
    const char *member_dir;
    struct peers *peers;
    const struct raftd_members *members;
    struct stored_link *stored;
    struct feed *feed;
    struct hashes *hashes;
    struct differences *differences;
    struct proposer *proposer;
    struct corruption *corruption;
};

/* Blocks. */
struct comparison *comparison_new(const struct comparison_args *args);
void comparison_free(struct comparison *c);

/* To be called at each tick, and in each turn while it is awaited. `start_index` is the publisher's. */
void comparison_run(struct comparison *c, uint64_t start_index);
enum peer_comparison comparison_progress(const struct comparison *c);
/* To be called before a received keyspace is activated. It blocks to mark the copy, and returns 0 or a
 * negative errno. */
int comparison_on_copy(struct comparison *c, enum peer_comparison senders, uint64_t index);
/* Whether the keyspace at the start was this member's own, had served, and has not been confirmed. */
bool comparison_began_with_original(const struct comparison *c);
/* Whether this member must not serve yet. */
bool comparison_is_awaited(const struct comparison *c);
/* Whether a majority has other contents than this member, in any comparison. */
bool comparison_is_lost(const struct comparison *c);

#endif
