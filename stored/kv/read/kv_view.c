/*
 * Above the compact revision, the view has every version. Up to it, it has those that a compaction
 * keeps, which a walk over the index lists. An extent without any of them is not read.
 */
#include "stored/kv/read/kv_view.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <xxhash.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/read/kv_listing.h"

enum { CELLS_AT_ONCE = 64 };

/* The versions of an extent, as of the moment when the view became ready. */
struct span {
    int64_t last_main;
    uint64_t digest;
};

struct kv_view {
    struct kv *kv;
    struct kv_engine *engine;
    struct kv_pin pin; /* until it is ready */
    struct kv_hold hold;
    int64_t revision, compact_revision;
    int64_t seen_revision;   /* of a hashed view; 0: it is another one */
    int64_t listed_revision; /* Versions up to here count only if they are listed. */
    uint64_t needs_sequence, digest;

    /* the walk over the index */
    struct buf cursor;
    struct kv_revision next; /* of the cursor's key; main is 0 before its first */
    bool is_prepared;
    struct kv_listing
        listing; /* The size of a deletion is that of its record, and KV_CELL_DELETED. */
    struct kv_view_totals totals;

    /* reading */
    struct span *spans; /* NULL: it is not ready */
    size_t span_count, span_at;
    struct kv_listing_cursor sized, listed;
    struct kv_engine_iter *it;
    bool keeps_iterator, is_positioned, is_in_span;
    struct kv_revision unread; /* the first place that has not been read */
    size_t piece_bytes_left;
    uint64_t span_digest, read_list_digest;
};

static uint64_t cell_hash(struct kv_cell cell)
{
    return XXH3_64bits(&cell, sizeof(cell));
}

static bool is_deletion(struct bytes record)
{
    return record.len > 0 && record.data[0] == 0;
}

uint64_t kv_view_list_hash(int64_t main, uint32_t sub, struct bytes record)
{
    return cell_hash(
        (struct kv_cell){main, sub, is_deletion(record) ? KV_CELL_DELETED : (uint32_t)record.len});
}

static struct kv_view *view_new(struct kv *kv, int64_t compact_revision, int64_t revision)
{
    struct kv_view *v = xcalloc(1, sizeof(*v));

    assert(!kv->in_turn);
    assert(!kv_is_ending(kv));
    v->kv = kv;
    v->engine = kv->engine;
    v->revision = revision;
    v->compact_revision = v->listed_revision = v->pin.revision = compact_revision;
    v->hold.last_main = kv->revision;
    v->needs_sequence = kv->sequence - 1;
    v->digest = kv->extents.added;
    v->listed.consumes = true;
    v->unread.main = 1;
    kv_listing_init(&v->listing, &kv->extents);
    list_init(&v->hold.node);
    list_push_back(&kv->pins, &v->pin.node);
    return v;
}

struct kv_view *kv_view_new(struct kv *kv, enum kv_view_purpose purpose)
{
    struct kv_view *v;

    kv_ending_finish(kv);
    v = view_new(kv, kv->compact_revision, kv->revision);
    if (purpose == KV_VIEW_FILE)
        v->listed_revision = v->revision;
    return v;
}

struct kv_view *kv_view_new_hashed(struct kv *kv, int64_t compact_revision, int64_t revision,
                                   int64_t seen_revision)
{
    struct kv_view *v = view_new(kv, compact_revision, revision);

    v->seen_revision = MAX(seen_revision, 1);
    v->is_prepared = compact_revision <= 0;
    return v;
}

void kv_view_free(struct kv_view *v)
{
    if (v == NULL)
        return;
    kv_unpin(v->kv, &v->pin);
    kv_reclaim_release(v->kv, &v->hold);
    v->engine->ops->iter_free(v->it);
    buf_fini(&v->cursor);
    kv_listing_fini(&v->listing);
    free(v->spans);
    free(v);
}

/* ---- the index ---- */

static void add(struct kv_view *v, const struct kv_entry *e, struct kv_cell cell)
{
    v->totals.list_digest += cell_hash(cell);
    if (cell.size == KV_CELL_DELETED)
        cell.size |= (uint32_t)kv_record_size(
            &(struct kv_record){.key = kv_entry_key(e), .is_delete = true});
    v->totals.count++;
    v->totals.record_bytes += cell.size & ~KV_CELL_DELETED;
    if (cell.main <= v->listed_revision)
        kv_listing_add(&v->listing, &cell);
}

/* Lists some versions of the cursor's key, and returns how many. A compaction keeps the put that a
 * read at its revision sees, and all versions of that revision, which watchers may ask for. */
static size_t list_versions(struct kv_view *v, const struct kv_entry *e)
{
    struct kv_cell cells[CELLS_AT_ONCE];
    struct kv_version put;
    size_t count;

    if (v->seen_revision != 0) {
        if (kv_entry_at(e, v->seen_revision, &put) && put.main <= v->compact_revision)
            kv_listing_add(&v->listing, &(struct kv_cell){put.main, put.sub, put.size});
        return 0;
    }
    if (v->next.main == 0) {
        if (kv_entry_at(e, v->compact_revision, &put) && put.main < v->compact_revision)
            add(v, e, (struct kv_cell){put.main, put.sub, put.size});
        v->next.main = MAX(v->compact_revision, 1);
    }
    count = kv_entry_versions(e, v->next.main, v->next.sub, v->revision, cells, ARRAY_LEN(cells));
    for (size_t i = 0; i < count; i++)
        add(v, e, cells[i]);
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

    v->pin.is_brief = true; /* Until now, it may have waited for other views. */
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

bool kv_view_waits(const struct kv_view *v)
{
    return v->is_prepared && v->spans == NULL && !kv_has_written(v->kv, v->needs_sequence);
}

/* The last extent may have grown since the view began. The pin has kept those later versions from
 * being erased, so its earlier part has the digest that the others leave. Returns the bytes. */
static uint64_t copy_spans(struct kv_view *v)
{
    const struct kv_extents *x = &v->kv->extents;
    size_t last = kv_extents_find(x, (struct kv_position){v->hold.last_main, 0});
    uint64_t rest = v->digest - x->erased, bytes = 0;

    v->spans = xcalloc(last + 1, sizeof(v->spans[0]));
    for (size_t i = 0; i <= last; i++) {
        const struct kv_extent *e = &x->list[i];

        v->spans[v->span_count++] = i < last ? (struct span){e->end.revision, e->digest}
                                             : (struct span){v->hold.last_main, rest};
        rest -= e->digest;
        bytes += e->version_bytes;
    }
    return bytes;
}

bool kv_view_ready(struct kv_view *v)
{
    if (v->spans != NULL)
        return true;
    kv_view_prepare(v, SIZE_MAX);
    if (kv_view_waits(v))
        return false;
    v->keeps_iterator = !kv_reclaim_may_hold(v->kv, v->revision, copy_spans(v));
    if (v->keeps_iterator)
        v->it = v->engine->ops->iter_new(v->engine, false);
    else
        kv_reclaim_hold(v->kv, &v->hold);
    kv_unpin(v->kv, &v->pin);
    return true;
}

struct kv_view_totals kv_view_totals(const struct kv_view *v)
{
    assert(v->is_prepared);
    return v->totals;
}

bool kv_view_next_size(struct kv_view *v, struct kv_viewed *ret)
{
    const struct kv_cell *cell = kv_listing_peek(&v->listing, &v->sized);

    assert(v->listed_revision == v->revision);
    if (cell == NULL)
        return false;
    v->sized.at++;
    *ret = (struct kv_viewed){.main = cell->main,
                              .sub = cell->sub,
                              .is_delete = (cell->size & KV_CELL_DELETED) != 0,
                              .record.len = cell->size & ~KV_CELL_DELETED};
    return true;
}

/* ---- the engine ---- */

static int report(const struct kv_view *v, int64_t first_main, int64_t last_main)
{
    return kv_report_corruption(
        v->engine, "a record of the revisions %" PRId64 " to %" PRId64 " is missing or changed",
        first_main, last_main);
}

static int64_t span_first_main(const struct kv_view *v)
{
    return v->span_at > 0 ? v->spans[v->span_at - 1].last_main + 1 : 1;
}

static void pass_span(struct kv_view *v)
{
    v->unread = (struct kv_revision){v->spans[v->span_at++].last_main + 1, 0};
    v->is_in_span = false;
    v->span_digest = 0;
    atomic_store(&v->hold.first_main, v->unread.main);
}

static bool is_span_needed(struct kv_view *v)
{
    const struct kv_cell *next = kv_listing_peek(&v->listing, &v->listed);
    int64_t last_main = v->spans[v->span_at].last_main;

    return last_main >= v->unread.main &&
           (last_main > v->compact_revision || (next != NULL && next->main <= last_main));
}

/* Returns whether the span has another version. The iterator is then at it. */
static bool reach_version(struct kv_view *v, struct kv_viewed *ret)
{
    const struct kv_engine_ops *ops = v->engine->ops;
    uint8_t first[KV_RECORD_KEY_BYTES];

    if (v->it == NULL)
        v->it = ops->iter_new(v->engine, false);
    if (!v->is_positioned) {
        kv_record_key(first, v->unread.main, v->unread.sub);
        ops->iter_seek(v->it, bytes_of(first, sizeof(first)));
        v->is_positioned = true;
    }
    for (; ops->iter_valid(v->it); ops->iter_next(v->it))
        if (kv_record_key_parse(ops->iter_key(v->it), &ret->main, &ret->sub) &&
            (ret->main > v->unread.main || ret->sub >= v->unread.sub))
            return ret->main <= v->spans[v->span_at].last_main;
    return false;
}

/* Returns whether the version belongs to the view, or a negative errno. */
static int take_version(struct kv_view *v, struct kv_viewed *version)
{
    struct bytes record = version->record = v->engine->ops->iter_value(v->it);
    const struct kv_cell *next;

    version->is_delete = is_deletion(record);
    v->unread = (struct kv_revision){version->main, version->sub + 1};
    v->span_digest += kv_version_hash(version->main, version->sub, record);
    v->piece_bytes_left -= MIN(record.len + KV_RECORD_OVERHEAD_BYTES, v->piece_bytes_left);
    if (version->main > v->listed_revision)
        return version->main <= v->revision;
    next = kv_listing_peek(&v->listing, &v->listed);
    if (next == NULL || next->main != version->main || next->sub != version->sub)
        return false;
    v->listed.at++;
    /* A file's layout relies on the listed sizes. */
    if (next->size != (record.len | (version->is_delete ? KV_CELL_DELETED : 0)))
        return report(v, version->main, version->main);
    return true;
}

static int end_span(struct kv_view *v)
{
    const struct span *span = &v->spans[v->span_at];
    const struct kv_cell *next = kv_listing_peek(&v->listing, &v->listed);
    int r = v->engine->ops->iter_result(v->it);

    if (r == 0 &&
        (v->span_digest != span->digest || (next != NULL && next->main <= span->last_main)))
        r = report(v, span_first_main(v), span->last_main);
    if (r == 0)
        pass_span(v);
    return r;
}

void kv_view_begin_piece(struct kv_view *v, size_t max_bytes)
{
    assert(v->spans != NULL);
    v->piece_bytes_left = MAX(max_bytes, (size_t)1);
}

int kv_view_next(struct kv_view *v, struct kv_viewed *ret)
{
    int r = 0;

    while (r == 0 && v->span_at < v->span_count) {
        if (!v->is_in_span && !is_span_needed(v)) {
            v->is_positioned = false;
            pass_span(v);
            continue;
        }
        if (v->piece_bytes_left ==
            0) /* The iterator may have stepped over what it could not read. */
            return (r = v->engine->ops->iter_result(v->it)) < 0 ? r : -EAGAIN;
        v->is_in_span = true;
        r = reach_version(v, ret) ? take_version(v, ret) : end_span(v);
    }
    if (v->seen_revision != 0 || r < 0)
        return r;
    if (r == 1)
        v->read_list_digest += kv_view_list_hash(ret->main, ret->sub, ret->record);
    return r == 1 || v->read_list_digest == v->totals.list_digest ? r : report(v, 1, v->revision);
}

void kv_view_end_piece(struct kv_view *v)
{
    if (v->keeps_iterator)
        return;
    v->engine->ops->iter_free(TAKE(v->it));
    v->is_positioned = false;
}
