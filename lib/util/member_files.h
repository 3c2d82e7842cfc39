/*
 * The small files that more than one process of a member reads.
 *
 * member/db.id names the owner of the keyspace. stored writes it, and raftd reads it if the WAL is
 * lost.
 *
 * A finding is a text that describes corruption. The daemon that finds corruption leaves it in the
 * run directory and exits, and its successor does not open the corrupt files. The data directory is
 * not touched before raftd has decided that a repair is possible.
 */
#ifndef CONCLAVE_UTIL_MEMBER_FILES_H
#define CONCLAVE_UTIL_MEMBER_FILES_H

#include <stdbool.h>
#include <stdint.h>

#define FINDING_KEYSPACE "keyspace-corrupt"
#define FINDING_WAL "wal-corrupt"
/* The finding in member/db, which outlasts the run directory. */
#define FINDING_IN_DB "CORRUPT"
/* The directory inside the WAL's that keeps the segments which a repair has set aside. */
#define WAL_SET_ASIDE "corrupt"

struct db_id {
    uint64_t cluster_id, member_id;
    bool has_checksum; /* Older releases wrote none. */
};

/* Returns 0, -ENOENT, -EBADMSG if the file is corrupt, or another negative errno. */
int db_id_read(const char *member_dir, struct db_id *ret);
int db_id_write(const char *member_dir, const struct db_id *id, bool sync);

/* Returns the text (free()), or NULL if there is no such finding. */
char *finding_read(const char *dir, const char *name);
/* Keeps an earlier finding of that name. Any thread. Returns 0 or a negative errno. */
int finding_write(const char *dir, const char *name, const char *text, bool sync);
void finding_remove(const char *dir, const char *name);

#endif
