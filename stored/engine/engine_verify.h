/*
 * Verifies a LevelDB directory by reading its files, before LevelDB opens it and while it is open.
 *
 * Opening is destructive: LevelDB creates an empty database when CURRENT is missing, deletes every
 * table that a truncated MANIFEST does not list, and skips zeroed blocks of a log.
 *
 * The functions block. They return 0, -EBADMSG for corruption (a read error of the device counts as
 * such), or another negative errno; *ret_error (free()) then names the file and the cause.
 */
#ifndef CONCLAVE_STORED_ENGINE_ENGINE_VERIFY_H
#define CONCLAVE_STORED_ENGINE_ENGINE_VERIFY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "stored/engine/engine_sync.h"

enum engine_origin {
    ENGINE_ORIGIN_NEW, /* there is no database yet */
    ENGINE_ORIGIN_OWN,
    ENGINE_ORIGIN_FOREIGN, /* whoever opened it last did not write SYNCED */
};

/* For a closed directory: verifies all but the content of the older tables. Only if that succeeds,
 * it cuts off what a crash of the host has torn, and keeps those bytes in the file TORN. */
int engine_verify_closed(const char *dir, enum engine_origin *ret_origin, char **ret_error);

struct engine_tables {
    struct engine_file_size *list; /* free() */
    size_t count;
};
/* For an open directory: verifies CURRENT, the MANIFEST and the logs, and lists the tables. */
int engine_verify_open(const char *dir, struct engine_tables *ret, char **ret_error);
/* Verifies one of them, past the page cache. A table that LevelDB has dropped since is no error. */
int engine_verify_table(const char *dir, struct engine_file_size table, char **ret_error);

/* The number of the MANIFEST that CURRENT names. */
int engine_read_current(const char *dir, uint64_t *ret_number, char **ret_error);

#endif
