/* Has LevelDB merge the tables of key ranges, in steps that bound the extra space and the time to stop. */
#ifndef CONCLAVE_STORED_ENGINE_MERGE_H
#define CONCLAVE_STORED_ENGINE_MERGE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"

struct leveldb_t;

struct engine_merge_args {
    struct leveldb_t *db;
    uint64_t table_bytes;
    bool is_large;
    bool (*is_stopping)(void *user); /* asked between steps */
    void *user;
};

/* Adds the keys from `from` to `to`, inclusive, to a list of ascending ranges. The range is skipped
 * if its tables take less than `min_bytes`. */
void engine_merge_add_range(struct buf *ranges, struct bytes from, struct bytes to,
                            uint64_t min_bytes);
/* Blocks until the ranges are merged, or the caller is stopping. */
void engine_merge_ranges(const struct engine_merge_args *m, struct bytes ranges);
/* What the tables of these keys take on disk, approximately. */
uint64_t engine_range_bytes(struct leveldb_t *db, struct bytes from, struct bytes to);

#endif
