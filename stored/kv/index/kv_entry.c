#include "stored/kv/index/kv_entry.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "stored/kv/index/huge_pages.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { MOVE_CELLS_MAX = 1024 }; /* Moving so few cells costs next to nothing. */

static void *history_block(struct kv_history *h)
{
    return h != NULL ? (char *)h - h->dropped * sizeof(h->cells[0]) : NULL;
}

struct kv_entry *kv_entry_new(struct bytes key)
{
    struct kv_entry *e = xmalloc(MAX(offsetof(struct kv_entry, key) + key.len, sizeof(*e)));

    huge_pages_follow();
    *e = (struct kv_entry){.key_len = (uint32_t)key.len};
    if (key.len != 0)
        memcpy(e->key, key.data, key.len);
    return e;
}

void kv_entry_free(struct kv_entry *e)
{
    if (e != NULL)
        free(history_block(e->history));
    free(e);
}

/* ---- history ---- */

/* Moves a history back to the start of its allocation. */
static struct kv_history *history_slide(struct kv_history *h)
{
    if (h->dropped == 0)
        return h;
    h = memmove(history_block(h), h, sizeof(*h) + h->count * sizeof(h->cells[0]));
    h->cap += h->dropped;
    h->dropped = 0;
    return h;
}

/* A long history is compacted in many slices, so only its head moves until little is left. */
static struct kv_history *history_drop(struct kv_history *h, uint32_t drop)
{
    if (drop == h->count) {
        free(history_block(h));
        return NULL;
    }
    h = memmove((char *)h + drop * sizeof(h->cells[0]), h, sizeof(*h));
    h->dropped += drop;
    h->cap -= drop;
    h->count -= drop;
    h->generations_end = h->generations_end > drop ? h->generations_end - drop : 0;
    h->found_from = h->found_end = 0;
    if (h->count > MOVE_CELLS_MAX && h->count > h->dropped / 8)
        return h;
    h = history_slide(h);
    if (h->cap > 2 * h->count) {
        h = xrealloc(h, sizeof(*h) + h->count * sizeof(h->cells[0]));
        h->cap = h->count;
    }
    return h;
}

void kv_entry_reserve(struct kv_entry *e, uint32_t more)
{
    struct kv_history *h = e->history;
    uint32_t cap = (h != NULL ? h->count : 0) + more;

    huge_pages_follow();
    if (h == NULL) {
        h = xmalloc(sizeof(*h) + cap * sizeof(h->cells[0]));
        h->count = h->generations_end = h->found_from = h->found_end = h->dropped = 0;
    } else {
        h = xrealloc(history_slide(h), sizeof(*h) + cap * sizeof(h->cells[0]));
    }
    h->cap = cap;
    e->history = h;
}

static void history_push(struct kv_entry *e, struct kv_cell cell)
{
    const struct kv_history *h = e->history;

    if (h == NULL || h->count == h->cap)
        kv_entry_reserve(e, h == NULL ? 2 : h->cap / 2 + 1);
    e->history->cells[e->history->count++] = cell;
}

void kv_entry_push_newest(struct kv_entry *e)
{
    if (!kv_entry_is_live(e)) {
        history_push(e, (struct kv_cell){.main = e->create_revision,
                                         .sub = (uint32_t)e->version,
                                         .size = KV_CELL_GENERATION |
                                                 (uint32_t)((uint64_t)e->version >> 32)});
    }
    history_push(e, (struct kv_cell){.main = e->mod_revision, .sub = e->mod_sub, .size = e->size});
    if (!kv_entry_is_live(e))
        e->history->generations_end = e->history->count;
}

void kv_entry_set_history(struct kv_entry *e, const void *cells, uint32_t count)
{
    struct kv_history *h;

    free(history_block(e->history));
    e->history = NULL;
    if (count == 0)
        return;
    h = e->history = xmalloc(sizeof(*h) + count * sizeof(h->cells[0]));
    h->count = h->cap = count;
    h->generations_end = h->found_from = h->found_end = h->dropped = 0;
    memcpy(h->cells, cells, count * sizeof(h->cells[0]));
    for (uint32_t i = 0; i < count; i++)
        if (h->cells[i].size == KV_CELL_DELETED)
            h->generations_end = i + 1;
}

static bool is_generation(const struct kv_cell *c)
{
    return (c->size & KV_CELL_GENERATION) == KV_CELL_GENERATION;
}

static int64_t generation_version(const struct kv_cell *c)
{
    return (int64_t)((uint64_t)(c->size & ~KV_CELL_GENERATION) << 32 | c->sub);
}

/* Cells with main <= revision: how many of the array's front they are (a generation cell belongs
 * to the deletion after it). */
static uint32_t cells_up_to(const struct kv_history *h, int64_t revision)
{
    uint32_t from = 0, to = h->count;

    while (from < to) {
        uint32_t mid = from + (to - from) / 2;
        uint32_t probe = is_generation(&h->cells[mid]) ? mid + 1 : mid;

        if (h->cells[probe].main <= revision)
            from = probe + 1;
        else
            to = mid;
    }
    return from;
}

/* The same for the cells before (main, sub). */
static uint32_t cells_before(const struct kv_history *h, int64_t main, uint32_t sub)
{
    uint32_t n = cells_up_to(h, main);

    while (n > 0 && h->cells[n - 1].main == main && h->cells[n - 1].sub >= sub)
        n -= h->cells[n - 1].size == KV_CELL_DELETED ? 2 : 1;
    return n;
}

void kv_entry_set_sub(struct kv_entry *e, int64_t main, uint32_t old_sub, uint32_t sub)
{
    struct kv_cell *c;

    if (e->mod_revision == main && e->mod_sub == old_sub) {
        e->mod_sub = sub;
        return;
    }
    c = &e->history->cells[cells_before(e->history, main, old_sub + 1) - 1];
    assert(c->main == main && c->sub == old_sub);
    c->sub = sub;
}

/* The cell that ends the generation of the put in cell i, which is an ended one. A generation may be
 * long, and who reads its versions one by one is not to look for its end each time. */
static uint32_t find_generation(struct kv_history *h, uint32_t i)
{
    uint32_t j = i;

    if (i >= h->found_from && i < h->found_end)
        return h->found_end;
    for (; !is_generation(&h->cells[j]); j++) {
        assert(j + 1 < h->count);
        if (j == h->found_from && j < h->found_end)
            j = h->found_end - 1;
    }
    h->found_from = i;
    h->found_end = j;
    return j;
}

/* create_revision and version of the put in cell i. */
static void describe_cell(const struct kv_entry *e, uint32_t i, struct kv_version *ret)
{
    struct kv_history *h = e->history;
    const struct kv_cell *c = &h->cells[i];
    uint32_t j;

    ret->main = c->main;
    ret->sub = c->sub;
    ret->size = c->size;
    if (i >= h->generations_end) {
        ret->create_revision = e->create_revision;
        /* the puts after it: the rest of the cells, and the newest version if it is one */
        ret->version = e->version - (int64_t)(h->count - i - 1) - kv_entry_is_live(e);
        return;
    }
    j = find_generation(h, i);
    ret->create_revision = h->cells[j].main;
    ret->version = generation_version(&h->cells[j]) - (int64_t)(j - i - 1);
}

bool kv_entry_at_sub(const struct kv_entry *e, int64_t main, uint32_t sub, struct kv_version *ret)
{
    uint32_t n;

    if (e->mod_revision < main || (e->mod_revision == main && e->mod_sub < sub)) {
        if (!kv_entry_is_live(e))
            return false;
        *ret = kv_entry_newest(e);
        return true;
    }
    if (e->history == NULL)
        return false;
    n = cells_before(e->history, main, sub);
    if (n == 0 || e->history->cells[n - 1].size == KV_CELL_DELETED)
        return false;
    describe_cell(e, n - 1, ret);
    return true;
}

bool kv_entry_before(const struct kv_entry *e, int64_t revision, struct kv_entry *ret,
                     uint32_t *ret_cells)
{
    const struct kv_history *h = e->history;
    uint32_t n = h != NULL ? cells_up_to(h, revision) : 0;
    struct kv_version v;

    if (n == 0)
        return false;
    *ret = *e;
    ret->lease = 0;
    if (h->cells[n - 1].size == KV_CELL_DELETED) {
        assert(n >= 2 && is_generation(&h->cells[n - 2]));
        ret->create_revision = h->cells[n - 2].main;
        ret->version = generation_version(&h->cells[n - 2]);
        ret->mod_revision = h->cells[n - 1].main;
        ret->mod_sub = h->cells[n - 1].sub;
        ret->size = KV_CELL_DELETED;
        *ret_cells = n - 2;
        return true;
    }
    describe_cell(e, n - 1, &v);
    ret->create_revision = v.create_revision;
    ret->version = v.version;
    ret->mod_revision = v.main;
    ret->mod_sub = v.sub;
    ret->size = v.size;
    *ret_cells = n - 1;
    return true;
}

size_t kv_entry_versions(const struct kv_entry *e, int64_t from, uint32_t from_sub, int64_t to,
                         struct kv_cell *ret, size_t max)
{
    const struct kv_history *h = e->history;
    size_t count = 0;

    if (e->mod_revision < from || (e->mod_revision == from && e->mod_sub < from_sub))
        return 0;
    for (uint32_t i = h != NULL ? cells_before(h, from, from_sub) : 0;
         h != NULL && i < h->count && count < max; i++) {
        if (is_generation(&h->cells[i]))
            continue;
        if (h->cells[i].main > to)
            return count;
        ret[count++] = h->cells[i];
    }
    if (count < max && e->mod_revision <= to)
        ret[count++] = (struct kv_cell){e->mod_revision, e->mod_sub, e->size};
    return count;
}

bool kv_entry_has(const struct kv_entry *e, int64_t main, uint32_t sub)
{
    const struct kv_history *h = e->history;

    if (e->mod_revision == main && e->mod_sub == sub)
        return true;
    for (uint32_t n = h != NULL ? cells_up_to(h, main) : 0; n > 0; n--) {
        const struct kv_cell *c = &h->cells[n - 1];

        if (is_generation(c))
            continue;
        if (c->main != main)
            return false;
        if (c->sub == sub)
            return true;
    }
    return false;
}

int64_t kv_entry_compact_part(const struct kv_entry *e, int64_t revision, uint32_t max)
{
    const struct kv_history *h = e->history;
    const struct kv_cell *c;

    if (h == NULL || h->count <= max)
        return revision;
    c = &h->cells[max];
    if (is_generation(c)) /* it belongs to the deletion behind it */
        c++;
    return MIN(c->main, revision);
}

bool kv_entry_compact(struct kv_entry *e, int64_t revision, kv_entry_dropped dropped, void *user,
                      uint64_t *ret_record_bytes)
{
    struct kv_history *h = e->history;
    bool remove = !kv_entry_is_live(e) && e->mod_revision < revision;
    uint64_t record_bytes = 0;

    if (h != NULL) {
        uint32_t drop = cells_up_to(h, revision - 1);
        bool is_superseded = e->mod_revision <= revision || cells_up_to(h, revision) > drop;

        if (drop > 0 && !is_superseded && h->cells[drop - 1].size != KV_CELL_DELETED)
            drop--; /* A read at the revision sees this put. */
        for (uint32_t i = 0; i < drop; i++) {
            const struct kv_cell *c = &h->cells[i];

            if (is_generation(c))
                continue;
            if (c->size != KV_CELL_DELETED)
                record_bytes += c->size;
            dropped(user, *c);
        }
        if (drop > 0)
            e->history = history_drop(h, drop);
    }
    if (remove)
        dropped(user, (struct kv_cell){e->mod_revision, e->mod_sub, KV_CELL_DELETED});
    *ret_record_bytes = record_bytes;
    return remove;
}
