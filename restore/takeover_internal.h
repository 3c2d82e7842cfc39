/* The parts of a takeover that follow.c shares: etcd's files as they were read, and their conversion. */
#ifndef CONCLAVE_RESTORE_TAKEOVER_INTERNAL_H
#define CONCLAVE_RESTORE_TAKEOVER_INTERNAL_H

#include "lib/bbolt/snapshot_file.h"
#include "restore/etcd_log.h"
#include "restore/etcd_rules.h"
#include "restore/etcd_snapshot.h"
#include "restore/etcd_tree.h"
#include "restore/member_build.h"
#include "restore/takeover.h"
#include "restore/takeover_place.h"

#define TAKEOVER_INCOMPLETE                                                                        \
    "etcd's history is incomplete, so keys may be missing or outdated. Backups fail "              \
    "verification until you compact at the current revision"

/* Functions that return int give 0, or a negative errno with *error. */
struct takeover {
    const struct takeover_args *args;
    struct takeover_place place;
    char **error;
    int lock_fd;
    struct snapshot_file file;
    struct etcd_rules rules;       /* of takeover_read_release */
    struct etcd_snapshot snapshot; /* the newest, of API 2 */
    struct etcd_log log;
    uint64_t index, term; /* the last entry that the database has */
    struct store_members members;
    struct buf encoded_members;
    struct member_build_result built;
    int64_t now_ns;
    struct etcd_tree tree; /* as of the entry that is being carried */
    struct v2_store keys;
    uint64_t carried_count;
    int64_t first_revision; /* of the keyspace before any entry; 0 once it has a later one */
};

void takeover_init(struct takeover *t, const struct takeover_args *args, char **error);
void takeover_fini(struct takeover *t);
void takeover_read_clock(struct takeover *t);

void takeover_read_release(struct takeover *t, const struct bbolt *db);
int takeover_open_db(struct takeover *t, const char *path);
/* With database, snapshot and log open: finds index, term and members, and loads the tree. */
int takeover_find_state(struct takeover *t);
/* Brings the tree from the snapshot to t->index. */
int takeover_advance_tree(struct takeover *t);
/* Call it before `kv` applies its first entry. */
void takeover_note_revision(struct takeover *t, const struct kv *kv);
/* Call it after `kv` has applied a carried entry. Refuses one whose effect in etcd may be another. */
int takeover_check_entry(struct takeover *t, struct kv *kv, uint64_t index, struct bytes payload,
                         int outcome);
/* Applies the rest of the log in memory, and refuses an entry whose effect in etcd may be another.
 * `kv` is as of t->index, and can only be freed afterwards. */
int takeover_rehearse(struct takeover *t, struct kv *kv);
/* Appends the payload of the entry after the tree's, and advances the tree. */
int takeover_carry_entry(struct takeover *t, const struct etcd_entry *e, struct buf *payload);
/* For a member as of t->index, without directories and loop. It borrows from `t`. */
struct member_build_args takeover_build_args(struct takeover *t,
                                             const struct store_members *members);

#endif
