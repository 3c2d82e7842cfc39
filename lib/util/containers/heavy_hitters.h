/*
 * Finds the names with the largest sums in a stream, in fixed memory, for several columns at once.
 *
 * This is the weighted Misra-Gries summary with batched decrements. A row has counts, which are what
 * it has received since it entered the table, and credits, which decide whether it stays. When the
 * table is full, the HITTERS_ERROR_DIVISOR-th largest credit of each column is subtracted from all
 * rows, and half of the rows, all without credit, are dropped.
 *
 * So a count is never too high, and it is too low by at most 1/HITTERS_ERROR_DIVISOR of its column's
 * total; a missing name has no more than that. Merging tables keeps this bound (Agarwal et al.,
 * "Mergeable Summaries").
 */
#ifndef CONCLAVE_UTIL_HEAVY_HITTERS_H
#define CONCLAVE_UTIL_HEAVY_HITTERS_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

enum {
    HITTER_COLUMNS = 4,
    HITTER_NAME_BYTES_MAX = 75, /* a longer name is cut */
    HITTERS_ERROR_DIVISOR = 128,
    HITTERS_MAX = 2 * HITTER_COLUMNS * HITTERS_ERROR_DIVISOR,
};

struct hitter {
    uint64_t counts[HITTER_COLUMNS], credits[HITTER_COLUMNS];
    uint32_t hash;
    uint8_t name_len;
    uint8_t name[HITTER_NAME_BYTES_MAX];
};

/* All zero is an empty table. Callers may read the first `count` rows and has_dropped. */
struct heavy_hitters {
    size_t count;
    size_t last;                     /* the row that was found last */
    bool has_dropped;                /* false: all counts are exact */
    uint16_t slots[2 * HITTERS_MAX]; /* by hash: a row's index plus one, or 0 */
    struct hitter rows[HITTERS_MAX];
};

static inline struct bytes hitter_name(const struct hitter *row)
{
    return bytes_of(row->name, row->name_len);
}

void heavy_hitters_clear(struct heavy_hitters *h);
void heavy_hitters_add(struct heavy_hitters *h, struct bytes name,
                       const uint64_t counts[HITTER_COLUMNS]);
/* Adds a row of another table. */
void heavy_hitters_merge(struct heavy_hitters *h, struct bytes name,
                         const uint64_t counts[HITTER_COLUMNS],
                         const uint64_t credits[HITTER_COLUMNS]);
/* Leaves at most HITTERS_MAX / 2 rows, within the error bound. */
void heavy_hitters_shrink(struct heavy_hitters *h);
/* Selects the rows that are among the `per_column` largest of any column, in descending order of the
 * first column. Returns their number. They are valid until the table changes. */
size_t heavy_hitters_top(const struct heavy_hitters *h, size_t per_column,
                         const struct hitter *ret[HITTERS_MAX]);

#endif
