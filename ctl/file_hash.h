/* HashKV of a snapshot file, as cmd_hashkv.c computes it. */
#ifndef CONCLAVE_CTL_FILE_HASH_H
#define CONCLAVE_CTL_FILE_HASH_H

#include <stdint.h>

struct bbolt;

/* What a member with the file's history returns for `revision` once it is compacted at
 * `compact_revision`. The file has passed backup_file_open. */
uint32_t file_hash_at(const struct bbolt *db, int64_t revision, int64_t compact_revision);

#endif
