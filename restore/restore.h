/* A member's data directory from a snapshot file, or from that of a stopped member: see README.md. */
#ifndef CONCLAVE_RESTORE_RESTORE_H
#define CONCLAVE_RESTORE_RESTORE_H

#include <stdbool.h>
#include <stdint.h>

struct restore_args {
    const char *snapshot;                    /* the file; NULL: of a member */
    const char *member_dir, *member_wal_dir; /* its data directory; its log, NULL or "": in there */
    bool expects_offsite;                    /* as in kv_import_args */
    bool without_v3;                         /* the keys of API 2 alone */
    const char *name, *data_dir;
    const char *wal_dir; /* NULL or "": in the data directory */
    const char *initial_cluster, *initial_cluster_token, *advertise_peer_urls;
    /* NULL, or NAME=ID,... in hexadecimal. The other members then start empty, and get a snapshot. */
    const char *member_ids;
    bool skip_hash_check;
    uint64_t bump_revision;
    bool mark_compacted; /* with bump_revision, and only then */
    /* Unlike etcd's restore, it begins with the entry of lib/proto/recovery.h. The rest needs this. */
    bool recovers;
    const char *former_dir, *former_wal_dir; /* of the data that it replaces; NULL or "": none */
    uint64_t known_revision;                 /* from elsewhere, or 0 */
    bool had_logins;                         /* even if the former data has them off */
    bool allows_older_users;
};

/* 0 with a line for people in *ret_summary, or negative with *ret_error; free() either. Refusals
 * have etcd's words. It may return in a child process (scratch.h). */
int restore_member(const struct restore_args *args, char **ret_summary, char **ret_error);

#endif
