/*
 * Events: the change a revision made to a key, as watchers are told of it. They are not stored:
 * the log of revisions has the records, and the index knows which revisions a key has.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/engine/kv_engine.h"

enum {
    EVENT_TYPE_DELETE = 1,
};

enum { RANGE_CELLS = 64 };

void kv_set_observer(struct kv *kv, kv_observer fn, void *user)
{
    kv->observer = fn;
    kv->observer_user = user;
}

/* The key is the first field of every record. */
static struct bytes record_key(struct bytes record)
{
    struct pb_reader r = pb_reader(record);
    struct pb_field f;

    return pb_next(&r, &f) && f.number == PB_KEY_VALUE__KEY ? f.bytes : BYTES_EMPTY;
}

static struct kv_event event_of(int64_t main, uint32_t sub, struct bytes record)
{
    struct kv_event e = {.main = main, .sub = sub, .record = record};

    if (record.len > 0 && record.data[0] == 0) {
        e.is_delete = true;
        e.key = record_key(bytes_of(record.data + 1, record.len - 1));
        e.record = BYTES_EMPTY;
    } else {
        e.key = record_key(record);
    }
    return e;
}

void kv_observe(struct kv *kv, int64_t main, uint32_t sub, struct bytes record)
{
    struct kv_event e = event_of(main, sub, record);

    kv->observer(kv->observer_user, &e);
}

static size_t entry_events(const struct kv_entry *e, struct kv_revision from, int64_t to,
                           struct kv_event_place *ret, size_t max)
{
    struct kv_cell cells[RANGE_CELLS];
    size_t count = 0;

    while (count < max) {
        size_t want = MIN(max - count, (size_t)RANGE_CELLS);
        size_t got = kv_entry_versions(e, from.main, from.sub, to, cells, want);

        for (size_t i = 0; i < got; i++)
            ret[count++] = (struct kv_event_place){cells[i].main, cells[i].sub, cells[i].size,
                                                   cells[i].size == KV_CELL_DELETED};
        if (got < want)
            break;
        from = (struct kv_revision){cells[got - 1].main, cells[got - 1].sub + 1};
    }
    return count;
}

size_t kv_key_events(const struct kv *kv, struct bytes key, int64_t from, int64_t to,
                     struct kv_event_place *ret, size_t max)
{
    const struct kv_entry *e = kv_index_find(&kv->index, key);

    return e != NULL ? entry_events(e, (struct kv_revision){from, 0}, to, ret, max) : 0;
}

size_t kv_range_events(const struct kv *kv, struct bytes key, struct bytes range_end, int64_t from,
                       int64_t to, size_t max_keys, struct kv_key_place *ret, size_t max)
{
    struct kv_bounds bounds = kv_bounds(key, range_end);
    struct kv_event_place places[RANGE_CELLS];
    struct kv_index_iter it;
    const struct kv_entry *e;
    size_t count = 0;

    kv_index_seek(&kv->index, bounds.from, &it);
    for (; (e = kv_index_iter_get(&it)) != NULL; kv_index_iter_next(&it)) {
        struct kv_revision after = {from, 0};
        size_t got;

        if (kv_bounds_past(&bounds, kv_entry_key(e)))
            break;
        if (max_keys-- == 0)
            return SIZE_MAX;
        do {
            got = entry_events(e, after, to, places, RANGE_CELLS);
            if (got > max - count)
                return SIZE_MAX;
            for (size_t i = 0; i < got; i++)
                ret[count++] = (struct kv_key_place){places[i], kv_entry_key(e)};
            if (got > 0)
                after = (struct kv_revision){places[got - 1].main, places[got - 1].sub + 1};
        } while (got == RANGE_CELLS);
    }
    return count;
}

int kv_event_record(struct kv *kv, struct kv_loads *loads, const struct kv_event_place *at,
                    struct buf *ret)
{
    const struct kv_version v = {.main = at->main, .sub = at->sub, .size = at->size};

    return kv_load_record(kv, loads, &v, false, ret);
}

int kv_event_prev(struct kv *kv, struct kv_loads *loads, struct bytes key, int64_t main,
                  struct buf *ret)
{
    return main - 1 < kv->compact_revision ? 0 : kv_event_prev_kept(kv, loads, key, main, ret);
}

int kv_event_prev_kept(struct kv *kv, struct kv_loads *loads, struct bytes key, int64_t main,
                       struct buf *ret)
{
    const struct kv_entry *e = kv_index_find(&kv->index, key);
    struct kv_version v;

    if (e == NULL || !kv_entry_at(e, main - 1, &v))
        return 0;
    return kv_load_record(kv, loads, &v, false, ret);
}

void kv_event_encode(const struct kv_event *event, struct bytes prev, struct buf *ret)
{
    size_t kv_len = event->is_delete
                        ? pb_size_bytes(PB_KEY_VALUE__KEY, event->key.len) +
                              pb_size_u64(PB_KEY_VALUE__MOD_REVISION, (uint64_t)event->main)
                        : event->record.len;
    size_t len = pb_size_message(PB_EVENT__KV, kv_len) + pb_size_bytes(PB_EVENT__PREV_KV, prev.len);

    if (event->is_delete)
        len += pb_size_u64(PB_EVENT__TYPE, EVENT_TYPE_DELETE);
    buf_reserve(ret, len + 16);
    pb_put_tag(ret, PB_WATCH_RESPONSE__EVENTS, PB_LENGTH);
    pb_put_varint(ret, len);
    if (event->is_delete) {
        pb_put_u64(ret, PB_EVENT__TYPE, EVENT_TYPE_DELETE);
        pb_put_tag(ret, PB_EVENT__KV, PB_LENGTH);
        pb_put_varint(ret, kv_len);
        pb_put_bytes(ret, PB_KEY_VALUE__KEY, event->key);
        pb_put_i64(ret, PB_KEY_VALUE__MOD_REVISION, event->main);
    } else {
        pb_put_message(ret, PB_EVENT__KV, event->record);
    }
    pb_put_bytes(ret, PB_EVENT__PREV_KV, prev);
}

/* ---- the log ---- */

struct kv_log_iter {
    struct kv_engine *engine;
    const struct kv_engine_ops *ops;
    struct kv_engine_iter *it;
    int64_t compact_revision, written_revision; /* no revision between them is missing */
    struct kv_revision expected;
    bool started;
    int result;
};

int64_t kv_written_revision(const struct kv *kv)
{
    return kv->written_revision;
}

struct kv_log_iter *kv_log_iter_new(struct kv *kv, int64_t main, uint32_t sub)
{
    struct kv_log_iter *it = xcalloc(1, sizeof(*it));

    it->engine = kv->engine;
    it->ops = kv->engine->ops;
    it->compact_revision = MAX(kv->compact_revision, 1);
    it->written_revision = kv->written_revision;
    it->expected = (struct kv_revision){main, sub};
    it->it = it->ops->iter_new(kv->engine, false);
    return it;
}

void kv_log_iter_free(struct kv_log_iter *it)
{
    if (it == NULL)
        return;
    it->ops->iter_free(it->it);
    free(it);
}

/* Whether (main, sub) may come next. The end of the log counts as the revision after the newest. */
static bool follows(const struct kv_log_iter *it, int64_t main, uint32_t sub)
{
    struct kv_revision e = it->expected;

    if (main <= it->compact_revision || (main == e.main && sub == e.sub))
        return true;
    return sub == 0 && main <= MAX(e.main + (e.sub > 0), it->compact_revision + 1);
}

static bool end_with_gap(struct kv_log_iter *it)
{
    it->result = it->ops->iter_result(it->it);
    if (it->result == 0)
        it->result = kv_report_corruption(
            it->engine, "a record of revision %" PRId64 " or the next is missing or invalid",
            it->expected.main);
    return false;
}

bool kv_log_iter_next(struct kv_log_iter *it, struct kv_event *ret)
{
    uint8_t first[KV_RECORD_KEY_BYTES];
    int64_t main;
    uint32_t sub;

    if (it->started) {
        it->ops->iter_next(it->it);
    } else {
        kv_record_key(first, it->expected.main, it->expected.sub);
        it->ops->iter_seek(it->it, bytes_of(first, sizeof(first)));
    }
    it->started = true;
    for (; it->ops->iter_valid(it->it); it->ops->iter_next(it->it)) {
        if (!kv_record_key_parse(it->ops->iter_key(it->it), &main, &sub))
            continue;
        if (main > it->written_revision)
            break; /* The pieces of an ending come before the revisions that precede them. */
        *ret = event_of(main, sub, it->ops->iter_value(it->it));
        if (ret->key.len == 0 || !follows(it, main, sub))
            return end_with_gap(it);
        it->expected = (struct kv_revision){main, sub + 1};
        return true;
    }
    return !follows(it, it->written_revision + 1, 0) && end_with_gap(it);
}

int kv_log_iter_result(const struct kv_log_iter *it)
{
    return it->result < 0 ? it->result : it->ops->iter_result(it->it);
}
