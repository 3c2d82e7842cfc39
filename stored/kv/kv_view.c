/*
 * Above the compact revision, the view has every version. Up to it, it has those that a compaction
 * keeps; they are listed in a walk over the index, and sorted by whoever reads first.
 */
#include "stored/kv/kv_view.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <xxhash.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_internal.h"

enum { CELLS_AT_ONCE = 64 };

struct kv_view {
    struct kv *kv;
    struct kv_engine *engine;
    struct kv_pin pin; /* until the iterator exists */
    int64_t revision, compact_revision;
    uint64_t needs_sequence;
    uint64_t digest, list_digest;

    /* the walk over the index */
    struct buf cursor;
    struct kv_revision next; /* of the cursor's key; main is 0 before its first */
    bool is_prepared;
    struct buf kept; /* struct kv_revision, up to the compact revision */

    /* reading */
    struct kv_engine_iter *it;
    bool is_sorted, is_at_version;
    size_t kept_at;
    uint64_t read_digest, read_list_digest;
};

static uint64_t cell_hash(struct kv_cell cell)
{
    return XXH3_64bits(&cell, sizeof(cell));
}

uint64_t kv_view_list_hash(int64_t main, uint32_t sub, struct bytes record)
{
    bool is_delete = record.len > 0 && record.data[0] == 0;

    return cell_hash(
        (struct kv_cell){main, sub, is_delete ? KV_CELL_DELETED : (uint32_t)record.len});
}

struct kv_view *kv_view_new(struct kv *kv)
{
    struct kv_view *v = xcalloc(1, sizeof(*v));

    assert(!kv->in_turn);
    kv_ending_finish(kv);
    v->kv = kv;
    v->engine = kv->engine;
    v->revision = kv->revision;
    v->compact_revision = v->pin.revision = kv->compact_revision;
    v->needs_sequence = kv->sequence - 1;
    v->digest = kv->extents.added;
    list_push_back(&kv->pins, &v->pin.node);
    return v;
}

static void unpin(struct kv_view *v)
{
    list_remove(&v->pin.node);
    kv_compact_wake(v->kv);
}

void kv_view_free(struct kv_view *v)
{
    if (v == NULL)
        return;
    unpin(v);
    v->engine->ops->iter_free(v->it);
    buf_fini(&v->cursor);
    buf_fini(&v->kept);
    free(v);
}

/* ---- the index ---- */

static void keep(struct kv_view *v, struct kv_cell cell)
{
    if (cell.main <= v->compact_revision)
        buf_append(&v->kept, &(struct kv_revision){cell.main, cell.sub},
                   sizeof(struct kv_revision));
    v->list_digest += cell_hash(cell);
}

/* Lists some versions of the cursor's key, and returns how many. A compaction keeps the put that a
 * read at its revision sees, and all versions of that revision, which watchers may ask for. */
static size_t list_versions(struct kv_view *v, const struct kv_entry *e)
{
    struct kv_cell cells[CELLS_AT_ONCE];
    struct kv_version put;
    size_t count;

    if (v->next.main == 0) {
        if (kv_entry_at(e, v->compact_revision, &put) && put.main < v->compact_revision)
            keep(v, (struct kv_cell){put.main, put.sub, put.size});
        v->next.main = MAX(v->compact_revision, 1);
    }
    count = kv_entry_versions(e, v->next.main, v->next.sub, v->revision, cells, ARRAY_LEN(cells));
    for (size_t i = 0; i < count; i++)
        keep(v, cells[i]);
    v->next = (struct kv_revision){0};
    if (count == ARRAY_LEN(cells))
        v->next = (struct kv_revision){cells[count - 1].main, cells[count - 1].sub + 1};
    return count;
}

bool kv_view_prepare(struct kv_view *v, size_t max_versions)
{
    struct kv_index_iter it;
    const struct kv_entry *e;
    size_t looked = 0;

    if (v->is_prepared)
        return true;
    if (v->cursor.len > 0)
        kv_index_seek(&v->kv->index, buf_bytes(&v->cursor), &it);
    else
        kv_index_first(&v->kv->index, &it);
    while ((e = kv_index_iter_get(&it)) != NULL && looked < max_versions) {
        looked += 1 + list_versions(v, e);
        if (v->next.main == 0)
            kv_index_iter_next_with_history(&it);
    }
    buf_clear(&v->cursor);
    if (e != NULL)
        buf_append_bytes(&v->cursor, kv_entry_key(e));
    v->is_prepared = e == NULL;
    return v->is_prepared;
}

bool kv_view_ready(struct kv_view *v)
{
    if (v->it != NULL)
        return true;
    kv_view_prepare(v, SIZE_MAX);
    if (!kv_has_written(v->kv, v->needs_sequence))
        return false;
    v->digest -= v->kv->extents.erased;
    v->it = v->engine->ops->iter_new(v->engine, false);
    unpin(v); /* the iterator keeps what it sees */
    return true;
}

uint64_t kv_view_list_digest(const struct kv_view *v)
{
    assert(v->is_prepared);
    return v->list_digest;
}

/* ---- the engine ---- */

static int compare_revisions(const void *pa, const void *pb)
{
    const struct kv_revision *a = pa, *b = pb;

    if (a->main != b->main)
        return a->main < b->main ? -1 : 1;
    return a->sub < b->sub ? -1 : a->sub > b->sub;
}

void kv_view_rewind(struct kv_view *v)
{
    uint8_t first[KV_RECORD_KEY_BYTES];

    if (!v->is_sorted && v->kept.len > 0)
        qsort(v->kept.data, v->kept.len / sizeof(struct kv_revision), sizeof(struct kv_revision),
              compare_revisions);
    v->is_sorted = true;
    v->is_at_version = false;
    v->kept_at = 0;
    v->read_digest = v->read_list_digest = 0;
    kv_record_key(first, 1, 0);
    v->engine->ops->iter_seek(v->it, bytes_of(first, sizeof(first)));
}

static bool is_in_view(struct kv_view *v, int64_t main, uint32_t sub)
{
    if (main > v->compact_revision)
        return true;
    if (v->kept_at == v->kept.len ||
        compare_revisions(v->kept.data + v->kept_at, &(struct kv_revision){main, sub}) != 0)
        return false;
    v->kept_at += sizeof(struct kv_revision);
    return true;
}

static int check_end(const struct kv_view *v)
{
    int r = v->engine->ops->iter_result(v->it);

    if (r == 0 && (v->read_digest != v->digest || v->read_list_digest != v->list_digest))
        return kv_report_corruption(
            v->engine, "a record up to revision %" PRId64 " is missing or changed", v->revision);
    return r;
}

int kv_view_next(struct kv_view *v, struct kv_viewed *ret)
{
    const struct kv_engine_ops *ops = v->engine->ops;

    assert(v->is_sorted);
    if (v->is_at_version)
        ops->iter_next(v->it);
    v->is_at_version = false;
    for (; ops->iter_valid(v->it); ops->iter_next(v->it)) {
        if (!kv_record_key_parse(ops->iter_key(v->it), &ret->main, &ret->sub))
            continue;
        if (ret->main > v->revision)
            break;
        ret->record = ops->iter_value(v->it);
        v->read_digest += kv_version_hash(ret->main, ret->sub, ret->record);
        if (is_in_view(v, ret->main, ret->sub)) {
            v->read_list_digest += kv_view_list_hash(ret->main, ret->sub, ret->record);
            v->is_at_version = true;
            return 1;
        }
    }
    return check_end(v);
}
