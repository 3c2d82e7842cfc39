/*
 * What a new member is made of: the state that stored opens, from a database of etcd or Conclave, and the log
 * that raftd goes on with. Everything is durable when it returns; the directory gets its place from the caller.
 */
#ifndef CONCLAVE_RESTORE_MEMBER_BUILD_H
#define CONCLAVE_RESTORE_MEMBER_BUILD_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "raftd/wal/wal.h"
#include "stored/kv/snapshot/kv_import.h"

struct kv;
struct loop;
struct proto_recovery;
struct snapshot_file;

struct member_build_args {
    struct loop *loop;
    const struct snapshot_file *file; /* checked */
    const char *dir;                  /* gets `member`; replaced when it is there */
    const char *wal_dir;              /* "": in there */
    struct wal_metadata who;
    uint64_t index, term; /* the state is as of this entry, and the log begins behind it */
    struct wal_hard_state hard_state;
    struct bytes members; /* proto_member list */
    bool is_restore;      /* begins a new incarnation; a migration continues the first one */
    bool has_peers;       /* with is_restore: other members are restored too */
    bool are_peers_empty; /* They get a copy of this keyspace, so there is nothing to compare. */
    uint64_t bump_revision;
    bool without_v3, expects_offsite;
    /* With is_restore: NULL, or what the cluster's first entry says. try_state may still complete it. */
    const struct proto_recovery *recovery;
    bool accepts_inconsistency; /* as in kv_import_args */
    uint64_t chain_hash;        /* as in kv_import_args */
    int (*fill_v2)(void *user, struct v2_store *store, struct lease_table *leases,
                   char **ret_error); /* likewise, with `user` */
    /* Applied entries that end at `index`, with no membership change after the first. The log keeps
     * them for members that lag. */
    const struct wal_entry *applied;
    size_t applied_count;
    /* What the new log has behind `index`; NULL: nothing. 0, or negative with *ret_error. */
    int (*fill_log)(void *user, struct wal *wal, char **ret_error);
    /* member_build passes it the opened state, which is freed next. It may be NULL, and fails like fill_log. */
    int (*try_state)(void *user, struct kv *kv);
    void (*on_step)(void *user); /* after each batch of the import; may be NULL */
    void *user;
};

struct member_build_result {
    struct kv_import_result imported;
    bool has_made_wal_dir; /* also after a failure */
};

/* 0, or negative with *ret_error (free()). The caller removes what is left (scratch.h). */
int member_build(const struct member_build_args *args, struct member_build_result *ret,
                 char **ret_error);
/* Its two halves, for a caller that opens the keyspace in between and may advance it. Both leave the
 * other files in `dir` alone, and the second replaces what an earlier attempt at it has written. */
int member_build_keyspace(const struct member_build_args *args, struct member_build_result *ret,
                          char **ret_error);
int member_build_log(const struct member_build_args *args, struct member_build_result *ret,
                     char **ret_error);

#endif
