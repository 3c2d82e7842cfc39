/* See heavy_hitters.h. */
#include "lib/util/containers/heavy_hitters.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"

enum { SLOT_MASK = 2 * HITTERS_MAX - 1, KEPT_ROWS = HITTERS_MAX / 2 };
static_assert((SLOT_MASK & (SLOT_MASK + 1)) == 0, "the number of slots is a power of two");

void heavy_hitters_clear(struct heavy_hitters *h)
{
    memset(h, 0, offsetof(struct heavy_hitters, rows));
}

/* Returns the name's slot, or the empty one where it belongs. */
static uint16_t *find_slot(struct heavy_hitters *h, uint32_t hash, struct bytes name)
{
    for (size_t i = hash;; i++) {
        uint16_t *slot = &h->slots[i & SLOT_MASK];

        if (*slot == 0 ||
            (h->rows[*slot - 1].hash == hash && bytes_eq(hitter_name(&h->rows[*slot - 1]), name)))
            return slot;
    }
}

/* ---- making room ---- */

static void replace_smallest(uint64_t heap[HITTERS_ERROR_DIVISOR], uint64_t value)
{
    size_t at = 0;

    for (size_t child = 1; child < HITTERS_ERROR_DIVISOR; at = child, child = 2 * at + 1) {
        if (child + 1 < HITTERS_ERROR_DIVISOR && heap[child + 1] < heap[child])
            child++;
        if (heap[child] >= value)
            break;
        heap[at] = heap[child];
    }
    heap[at] = value;
}

/* Fewer than HITTERS_ERROR_DIVISOR rows have credit in the column afterwards. */
static void decrement_column(struct heavy_hitters *h, size_t column)
{
    uint64_t largest[HITTERS_ERROR_DIVISOR] = {0}; /* a min-heap */

    for (size_t i = 0; i < h->count; i++)
        if (h->rows[i].credits[column] > largest[0])
            replace_smallest(largest, h->rows[i].credits[column]);
    for (size_t i = 0; i < h->count; i++)
        h->rows[i].credits[column] -= MIN(h->rows[i].credits[column], largest[0]);
}

static bool has_credit(const struct hitter *row)
{
    uint64_t any = 0;

    for (size_t column = 0; column < HITTER_COLUMNS; column++)
        any |= row->credits[column];
    return any != 0;
}

/* The oldest rows without credit fill the rest, or names with equal counts would all vanish. */
void heavy_hitters_shrink(struct heavy_hitters *h)
{
    size_t spare = KEPT_ROWS, kept = 0;

    if (h->count <= KEPT_ROWS)
        return;
    for (size_t column = 0; column < HITTER_COLUMNS; column++)
        decrement_column(h, column);
    for (size_t i = 0; i < h->count; i++)
        spare -= has_credit(&h->rows[i]);
    memset(h->slots, 0, sizeof(h->slots));
    for (size_t i = 0; i < h->count; i++) {
        const struct hitter *row = &h->rows[i];

        if (!has_credit(row)) {
            if (spare == 0)
                continue;
            spare--;
        }
        *find_slot(h, row->hash, hitter_name(row)) = (uint16_t)(kept + 1);
        if (kept != i)
            h->rows[kept] = *row;
        kept++;
    }
    assert(kept == KEPT_ROWS);
    h->count = kept;
    h->has_dropped = true;
}

/* ---- counting ---- */

static struct hitter *find_or_add(struct heavy_hitters *h, struct bytes name)
{
    uint16_t *slot;
    uint32_t hash;

    if (h->last < h->count && bytes_eq(hitter_name(&h->rows[h->last]), name))
        return &h->rows[h->last];
    hash = crc32c(0, name.data, name.len);
    slot = find_slot(h, hash, name);
    if (*slot == 0 && h->count == HITTERS_MAX) {
        heavy_hitters_shrink(h);
        slot = find_slot(h, hash, name);
    }
    if (*slot == 0) {
        h->rows[h->count] = (struct hitter){.hash = hash, .name_len = (uint8_t)name.len};
        if (name.len != 0)
            memcpy(h->rows[h->count].name, name.data, name.len);
        *slot = (uint16_t)++h->count;
    }
    h->last = *slot - 1U;
    return &h->rows[h->last];
}

void heavy_hitters_merge(struct heavy_hitters *h, struct bytes name,
                         const uint64_t counts[HITTER_COLUMNS],
                         const uint64_t credits[HITTER_COLUMNS])
{
    struct hitter *row =
        find_or_add(h, bytes_of(name.data, MIN(name.len, (size_t)HITTER_NAME_BYTES_MAX)));

    for (size_t column = 0; column < HITTER_COLUMNS; column++) {
        row->counts[column] += counts[column];
        row->credits[column] += credits[column];
    }
}

void heavy_hitters_add(struct heavy_hitters *h, struct bytes name,
                       const uint64_t counts[HITTER_COLUMNS])
{
    heavy_hitters_merge(h, name, counts, counts);
}

/* ---- ranking ---- */

static int compare_rows(const void *a, const void *b, void *user)
{
    const struct hitter *x = *(const struct hitter *const *)a,
                        *y = *(const struct hitter *const *)b;
    size_t column = *(const size_t *)user;

    if (x->counts[column] != y->counts[column])
        return x->counts[column] > y->counts[column] ? -1 : 1;
    return bytes_cmp(hitter_name(x), hitter_name(y));
}

size_t heavy_hitters_top(const struct heavy_hitters *h, size_t per_column,
                         const struct hitter *ret[HITTERS_MAX])
{
    bool is_selected[HITTERS_MAX] = {0};
    size_t count = 0;

    for (size_t i = 0; i < h->count; i++)
        ret[i] = &h->rows[i];
    for (size_t column = HITTER_COLUMNS; column-- > 0;) {
        qsort_r(ret, h->count, sizeof(*ret), compare_rows, &column);
        for (size_t i = 0; i < MIN(per_column, h->count) && ret[i]->counts[column] > 0; i++)
            is_selected[ret[i] - h->rows] = true;
    }
    for (size_t i = 0; i < h->count; i++)
        if (is_selected[ret[i] - h->rows])
            ret[count++] = ret[i];
    return count;
}
