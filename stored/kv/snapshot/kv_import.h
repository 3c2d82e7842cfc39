/*
 * A keyspace made from a snapshot file of etcd or Conclave: history, leases with what is left
 * of them, alarms, users and roles, and the keys of API 2 if it is Conclave's. What belongs to the
 * old cluster (members, indexes) is left behind, and its version decided anew, as with etcd's
 * `snapshot restore`; the new members are given.
 *
 * Fills a fresh engine. Nothing may use its content unless kv_import_finish returned 0: then
 * kv_open on it gives the state. Equal arguments give equal states with equal chain hashes, so the
 * members of a new cluster that were made from copies of one file agree.
 */
#ifndef CONCLAVE_STORED_KV_IMPORT_H
#define CONCLAVE_STORED_KV_IMPORT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct kv;
struct kv_engine;
struct kv_import;
struct lease_table;
struct snapshot_file;
struct v2_store;

struct kv_import_args {
    const struct snapshot_file *file; /* The result counts only if it passes bbolt_check. */
    struct kv_engine *engine;
    uint64_t index, term; /* the state is as of this entry */
    struct bytes members; /* proto_member list */
    /* The new revision is so much above the snapshot's, and everything up to it is compacted, so
     * that clients that cache by revision notice. 0: as it is. */
    uint64_t bump_revision;
    uint64_t bump_auth_revision; /* is added to the auth revision if the file has users */
    bool without_v3;             /* an empty store but for the keys of API 2 */
    bool expects_offsite;        /* sets the off-host mark even if the file lacks it */
    bool without_values;         /* for kv_rehearsal.h */
    bool accepts_inconsistency;  /* what kv_lineage.h finds is counted instead of refused */
    /* The chain hash of the state; 0: made from the file, so that only equal files give equal ones. */
    uint64_t chain_hash;
    /* Returns the hash to store for a user. NULL: that of the file. */
    struct bytes (*convert_password)(struct bytes name, struct bytes hash);
    /* Where the keys of API 2 come from when the file is an etcd's; NULL: only from the file. 0, or -EBADMSG with
     * *ret_error. Leases of nodes are granted in the table. */
    int (*fill_v2)(void *user, struct v2_store *store, struct lease_table *leases,
                   char **ret_error);
    void *user;
};

/* 0, or -EBADMSG with *ret_error (free()). Everything borrowed until kv_import_free. */
int kv_import_new(const struct kv_import_args *args, struct kv_import **ret, char **ret_error);
void kv_import_free(struct kv_import *m); /* NULL is fine */
/* Hands the engine one batch with the next versions, until their keys and values in the file have
 * reached max_bytes. 1: call again, when the engine has room; 0: all versions are over; -EBADMSG with
 * *ret_error. */
int kv_import_step(struct kv_import *m, size_t max_bytes, char **ret_error);
/* The record that makes it a state; after step returned 0. 0 or -EBADMSG with *ret_error. */
int kv_import_finish(struct kv_import *m, char **ret_error);

struct kv_import_result {
    int64_t revision, compact_revision;
    uint64_t key_count;          /* live */
    uint64_t inconsistent_count; /* records; see accepts_inconsistency */
    uint64_t version_count, lease_count, alarm_count, user_count, role_count;
    uint64_t v2_count; /* keys and directories of API 2 */
    /* There are some, but an etcd has written into the file since: they are of a state that is gone, and
     * were left out. */
    bool v2_is_older;
    /* auth is on and nobody has the role root. No request leads there, or out of it; etcd starts with
     * such a file as well. */
    bool locked_out;
};
void kv_import_get_result(const struct kv_import *m, struct kv_import_result *ret);

/* Opens the imported state as a first start does, on the reopened engine, and compares it with the
 * result. Returns 0, or a negative errno with *ret_error (free()). */
int kv_import_open(struct kv_engine *engine, uint64_t index, const struct kv_import_result *result,
                   struct kv **ret_kv, char **ret_error);

#endif
