/*
 * The small files that more than one process of a member reads.
 *
 * member/db.id names the owner of the keyspace. stored writes it, and raftd reads it if the WAL is
 * lost.
 *
 * member/self says who the member of a cluster block is. raftd writes it, and the supervisor reads
 * it, because the list in the configuration file may have changed. member/peers has the first peer
 * URL of every member, separated by commas, for the same reason; a member without a block has it too.
 *
 * A finding is a text that describes corruption. The daemon that finds corruption leaves it in the
 * run directory and exits, and its successor does not open the corrupt files. The data directory is
 * not touched before raftd has decided that a repair is possible.
 */
#ifndef CONCLAVE_DATADIR_MEMBER_FILES_H
#define CONCLAVE_DATADIR_MEMBER_FILES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/datadir/layout.h"

#define FINDING_KEYSPACE "keyspace-corrupt"
#define FINDING_WAL "wal-corrupt"
#define FINDING_WAL_CLAIM "wal-claim" /* describes that WAL, if it is intact (raftd/logs/forks.h) */

struct db_id {
    uint64_t cluster_id, member_id;
    bool has_checksum; /* An old file has none. */
};

/* Returns 0, -ENOENT, -EBADMSG if the file is corrupt, or another negative errno. */
int db_id_read(const char *member_dir, struct db_id *ret);
int db_id_write(const char *member_dir, const struct db_id *id, bool sync);

struct member_self {
    char name[256];             /* as configured */
    char peer_url[1025];        /* the first one in the cluster's member list */
    char configured_urls[1025]; /* the peer URLs that the configuration gave it */
    bool has_peers;
};

/* Both return as the functions for db.id do. An unchanged file is not written again. */
int member_self_read(const char *member_dir, struct member_self *ret);
int member_self_write(const char *member_dir, const struct member_self *self);

/* Returns the text of member/peers (free()), or NULL if it cannot be read. */
char *member_peers_read(const char *member_dir);
int member_peers_write(const char *member_dir, const char *urls);

/* The number of files with the prefix DATA_DB_KEPT or DATA_ENTRIES_KEPT, which only the operator deletes. */
size_t member_count_kept(const char *member_dir, const char *prefix);

/* Returns the text (free()), or NULL if there is no such finding. */
char *finding_read(const char *dir, const char *name);
/* Keeps an earlier finding of that name. Any thread. Returns 0 or a negative errno. */
int finding_write(const char *dir, const char *name, const char *text, bool sync);
void finding_remove(const char *dir, const char *name);

#endif
