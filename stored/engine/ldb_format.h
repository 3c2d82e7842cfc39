/*
 * Read-only parsers of LevelDB's files (its doc/log_format.md, doc/table_format.md and
 * db/version_edit.cc). LevelDB cannot verify a directory without rewriting it, and it skips some
 * kinds of corruption silently even with paranoid checks.
 */
#ifndef CONCLAVE_STORED_ENGINE_LDB_FORMAT_H
#define CONCLAVE_STORED_ENGINE_LDB_FORMAT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "lib/util/containers/omap.h"

enum { LDB_LOG_BLOCK_BYTES = 32 << 10 }; /* No fragment of a record crosses one. */

/* What follows the last complete record of a log or MANIFEST. */
enum ldb_tail {
    LDB_TAIL_NONE,
    LDB_TAIL_PARTIAL, /* the file ends inside a record, which LevelDB ignores */
    LDB_TAIL_ZEROS,   /* an invalid record with a sector that was never written */
    LDB_TAIL_INVALID,
};

struct ldb_log_end {
    size_t records_end; /* the offset after the last complete record */
    size_t checked_end; /* the offset of the first fragment that is partial or invalid */
    enum ldb_tail tail;
};
struct ldb_log_end ldb_log_check(struct bytes file);

/* The state that a MANIFEST's complete records describe. */
struct ldb_manifest {
    struct ldb_log_end end;
    bool is_complete;    /* all its edits decode, and one names a log */
    uint64_t log_number; /* of the oldest log that is needed; 0 in a new database */
    struct omap tables;  /* by file number; the pointer's value is the size */
};
void ldb_manifest_parse(struct bytes file, struct ldb_manifest *ret);
void ldb_manifest_fini(struct ldb_manifest *m);

/* Verifies the checksums of all blocks. False: the block or footer at *ret_offset is corrupt. */
bool ldb_table_check(struct bytes file, size_t *ret_offset);

#endif
