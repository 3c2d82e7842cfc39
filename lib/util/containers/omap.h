/*
 * Ordered map from uint64_t to a non-NULL pointer: pages of sorted keys below one sorted array of
 * pages, which are a quarter full or more on average. No operation's time grows with the number of
 * keys but for that array, which moves 16 bytes a page when one comes or goes: a hash map of the
 * same size stops for its own growth. Owns its pages, not the values.
 */
#ifndef CONCLAVE_UTIL_OMAP_H
#define CONCLAVE_UTIL_OMAP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct omap_page;
struct omap_slot {
    uint64_t first; /* lowest key of the page */
    struct omap_page *page;
};

struct omap {
    struct omap_slot *slots;
    size_t slot_count, slot_cap;
    size_t count;
};

#define OMAP_INIT ((struct omap){NULL, 0, 0, 0})

void omap_fini(struct omap *m);
void *omap_get(const struct omap *m, uint64_t key);       /* NULL when absent */
void omap_add(struct omap *m, uint64_t key, void *value); /* the key is not there yet */
void *omap_remove(struct omap *m, uint64_t key);          /* the value removed, or NULL */

/* In ascending order of keys; ends with the next change of the map. */
struct omap_iter {
    const struct omap *map;
    size_t slot, at;
};
struct omap_iter omap_seek(const struct omap *m, uint64_t from); /* at the first key >= from */
bool omap_next(struct omap_iter *it, uint64_t *ret_key, void **ret_value); /* false: no more */

#endif
