/* See engine_merge.h. */
#include "stored/engine/engine_merge.h"

#include <leveldb/c.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/wire/wire.h"

enum {
    MERGE_STEP_BYTES = 64 << 20, /* exists twice while it is merged, and closing waits for it */
    MERGE_KEY_BYTES = 32,        /* of the keys at which a large range is split */
    LEVEL1_MIB = 10,             /* LevelDB's own goal */
    DRAIN_MS_MAX = 3000,
    DRAIN_POLL_MS = 10,
};

uint64_t engine_range_bytes(leveldb_t *db, struct bytes from, struct bytes to)
{
    const char *from_data = (const char *)from.data, *to_data = (const char *)to.data;
    uint64_t size = 0;

    leveldb_approximate_sizes(db, 1, &from_data, &from.len, &to_data, &to.len, &size);
    return size;
}

void engine_merge_add_range(struct buf *ranges, struct bytes from, struct bytes to,
                            uint64_t min_bytes)
{
    wire_put_bytes(ranges, from);
    wire_put_bytes(ranges, to);
    wire_put_u64(ranges, min_bytes);
}

/* The highest key below `to` such that [from, key] has at most MERGE_STEP_BYTES, found bit by bit. */
static void find_step_end(leveldb_t *db, struct bytes from, struct bytes to,
                          uint8_t ret[MERGE_KEY_BYTES])
{
    struct bytes key = bytes_of(ret, MERGE_KEY_BYTES);

    memset(ret, 0, MERGE_KEY_BYTES);
    for (size_t bit = 0; bit < 8 * MERGE_KEY_BYTES; bit++) {
        ret[bit / 8] ^= 0x80 >> bit % 8;
        if (bytes_cmp(key, to) >= 0 || engine_range_bytes(db, from, key) > MERGE_STEP_BYTES)
            ret[bit / 8] ^= 0x80 >> bit % 8;
    }
}

static unsigned int level1_mib(leveldb_t *db)
{
    char *text = leveldb_property_value(db, "leveldb.stats");
    const char *row = text != NULL ? strstr(text, "\n  1 ") : NULL;
    char *after_files = NULL;
    unsigned long mib = 0;

    if (row != NULL && strtoul(row + strlen("\n  1 "), &after_files, 10) > 0)
        mib = strtoul(after_files, NULL, 10);
    leveldb_free(text);
    return (unsigned int)mib;
}

/* A new table that has a delete or metadata spans all keys, so a merge rewrites all of level 1 with it.
 * LevelDB moves most of that level down for free, but not while merges follow each other. */
static void let_level1_drain(const struct engine_merge_args *m)
{
    for (int ms = 0;
         ms < DRAIN_MS_MAX && level1_mib(m->db) > LEVEL1_MIB && !m->is_stopping(m->user);
         ms += DRAIN_POLL_MS)
        usleep(DRAIN_POLL_MS * 1000);
}

static void merge_range(const struct engine_merge_args *m, struct bytes from, struct bytes to)
{
    uint8_t ends[2][MERGE_KEY_BYTES];

    for (size_t step = 0; !m->is_stopping(m->user); step++) {
        struct bytes end = to;

        if (m->is_large)
            let_level1_drain(m);
        if (engine_range_bytes(m->db, from, to) > MERGE_STEP_BYTES) {
            find_step_end(m->db, from, to, ends[step % 2]);
            if (bytes_cmp(bytes_of(ends[step % 2], MERGE_KEY_BYTES), from) > 0)
                end = bytes_of(ends[step % 2], MERGE_KEY_BYTES);
        }
        leveldb_compact_range(m->db, (const char *)from.data, from.len, (const char *)end.data,
                              end.len);
        if (end.data == to.data)
            return;
        from = end;
    }
}

/* Ranges with little between them are merged as one, because each merge flushes the write buffer
 * and rewrites the tables at both ends. */
void engine_merge_ranges(const struct engine_merge_args *m, struct bytes ranges)
{
    struct bytes from = BYTES_EMPTY, to = BYTES_EMPTY;
    struct wire_reader r = wire_reader(ranges);

    while (r.pos < r.end && !m->is_stopping(m->user)) {
        struct bytes next_from = wire_get_bytes(&r), next_to = wire_get_bytes(&r);
        uint64_t min_bytes = wire_get_u64(&r);

        if (min_bytes > 0 && engine_range_bytes(m->db, next_from, next_to) < min_bytes)
            continue;
        if (to.len > 0 && engine_range_bytes(m->db, to, next_from) > 2 * m->table_bytes) {
            merge_range(m, from, to);
            to = BYTES_EMPTY;
        }
        if (to.len == 0)
            from = next_from;
        to = next_to;
    }
    /* Even an empty range flushes the write buffer, and only then does LevelDB delete the tables that
     * an iterator has kept. */
    if (to.len == 0)
        from = to = BYTES_LIT("\0");
    merge_range(m, from, to);
}
