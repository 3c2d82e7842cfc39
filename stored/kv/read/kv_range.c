/*
 * Ranges. One struct kv_range walks through phases, each in bounded slices:
 *
 *     COUNT    finds the count and the size of the message. At the newest revision without options
 *              it is arithmetic on the index; otherwise a walk.
 *     MEASURE  sums the sizes up when the order decides which keys are in the response.
 *     EMIT     writes the message: header, key-values, more, count.
 *
 * In key order nothing is collected: EMIT walks the index again from where the last slice ended. In
 * another order MEASURE and EMIT take their keys from a window (kv_sort.h), which a walk fills whenever
 * it is used up. Its entries cannot go away, because the pin keeps compaction from every version the
 * range sees.
 *
 * A slice of EMIT copies cached records and leaves holes for the others, which are then fetched
 * from the engine in revision order: the order they are stored in. If they are many or on the disk,
 * a job fetches them, and a later step returns the slice. A walk that needs a record from the disk
 * ends its slice before that key.
 *
 * The keys of a large lease are listed as a range with a filter, because its own set has no order.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/read/kv_fetch.h"
#include "stored/kv/apply/kv_orphans.h"

enum {
    WALK_SLICE = 4096,         /* keys looked at per slice: well under a millisecond */
    SORT_COST = 4,             /* of a key that goes into or out of a window, in such keys */
    COLD_SLICE = 256,          /* records read from the engine per slice */
    LENT_BYTES_MIN = 64 << 10, /* for a caller that copies the record anyway */
    AHEAD = 16,                /* records whose memory is fetched while those before are copied */
    NOW_BYTES_PER_KEY = 64, /* kv_range_now looks at one key for so many bytes that it may append */
    EARLY_LIMIT_MAX = 128,  /* The walk of COUNT fills a window of up to so many keys too. */
    LEASE_SHARE_MIN = 512,  /* A lease with a smaller share of all keys is not worth their walk. */
};

enum phase { COUNT, MEASURE, EMIT, DONE };

struct item {
    const struct kv_entry *entry;
    struct kv_version v;
};

struct kv_range {
    struct kv *kv;
    struct kv_range_request m; /* key and range_end point to `keys` after kv_range_new */
    enum kv_op_type type;      /* KV_OP_NONE: the keys of a lease */
    int64_t lease;
    struct bytes head; /* of a lease's response; in `keys` */
    struct buf keys;
    struct kv_bounds bounds;
    const struct kv_header *header;
    struct kv_header header_copy;
    struct kv_pin pin;

    struct kv_revision at; /* It sees the versions before this one. */
    int64_t current;       /* what the header says */
    bool sorts;
    uint64_t take_max; /* in key order; UINT64_MAX: all */

    enum phase phase;
    struct buf cursor; /* the key a walk goes on with; empty: bounds.from */
    struct kv_range_size size;
    bool counted;      /* count and answered were calculated: a walk only sums sizes up */
    uint64_t matched;  /* keys of this walk that pass the filters, up to take_max */
    uint32_t size_max; /* of their records */
    uint64_t taken;    /* keys that this phase has measured or emitted */
    bool header_done;

    struct kv_sort sort;
    bool is_filled, is_sorted; /* of its window */
    size_t next;               /* in the window */
    struct kv_sort_item last;  /* entry and place of the key that was taken last */

    struct kv_hole *cold;
    size_t cold_count, cold_cap;
    size_t lend_bytes; /* from this size on a record is lent; 0: never */
    struct kv_hole lent;
    bool is_brief; /* It is given up when it would have to wait, so it starts no job. */
    struct kv_loads loads;
    size_t slice_at;        /* where the last slice began in its message */
    struct kv_fetch *fetch; /* has that slice */
};

/* ---- sizes ---- */

static bool emits_records(const struct kv_range *g)
{
    return !g->m.keys_only;
}

static uint32_t kvs_field(const struct kv_range *g)
{
    return g->type == KV_OP_PUT      ? PB_PUT_RESPONSE__PREV_KV
           : g->type == KV_OP_DELETE ? PB_DELETE_RANGE_RESPONSE__PREV_KVS
                                     : PB_RANGE_RESPONSE__KVS;
}

/* keys_only leaves out only the value. etcd 3.7 also loses the lease, which is a regression. */
static int keys_only_record(const struct kv_range *g, const struct item *item,
                            struct kv_record *ret)
{
    *ret = (struct kv_record){
        .key = kv_entry_key(item->entry),
        .create_revision = item->v.create_revision,
        .mod_revision = item->v.main,
        .version = item->v.version,
    };
    return kv_version_lease(g->kv, item->entry, &item->v, &ret->lease);
}

/* What finding the lease costs, in keys looked at: only its record has that of an older version. */
static size_t lease_cost(const struct kv_range *g, const struct item *item)
{
    return emits_records(g) || g->m.count_only || kv_index_knows_lease(g->kv, item->entry, &item->v)
               ? 0
               : (size_t)kv_record_cost(item->v.size);
}

/* Brings the record near, before anything has changed that a second attempt would repeat. */
static int load(struct kv_range *g, const struct item *item)
{
    int r = kv_version_load(g->kv, g->is_brief ? NULL : &g->loads, &item->v, false);

    if (r == 0)
        kv_loads_drop(&g->loads, true);
    return r;
}

static int load_lease(struct kv_range *g, const struct item *item)
{
    return lease_cost(g, item) > 0 ? load(g, item) : 0;
}

static int add_size(struct kv_range *g, const struct item *item)
{
    struct kv_record record;
    int r;

    if (g->lease != 0) {
        g->size.kvs_bytes += kv_framed_size((uint32_t)kv_entry_key(item->entry).len);
        return 0;
    }
    r = emits_records(g) ? 0 : keys_only_record(g, item, &record);
    g->size.kvs_bytes +=
        kv_framed_size(emits_records(g) ? item->v.size : (uint32_t)kv_record_size(&record));
    return r;
}

static size_t header_size(const struct kv_range *g)
{
    const struct kv_header *h = g->header;
    size_t n = pb_size_u64(PB_RESPONSE_HEADER__REVISION, (uint64_t)g->current);

    if (h != NULL)
        n += pb_size_u64(PB_RESPONSE_HEADER__CLUSTER_ID, h->cluster_id) +
             pb_size_u64(PB_RESPONSE_HEADER__MEMBER_ID, h->member_id) +
             pb_size_u64(PB_RESPONSE_HEADER__RAFT_TERM, h->raft_term);
    return pb_size_message(PB_RANGE_RESPONSE__HEADER, n);
}

static void begin_emit(struct kv_range *g)
{
    g->size.total = g->head.len + g->size.kvs_bytes;
    if (g->type == KV_OP_RANGE)
        g->size.total += header_size(g) + pb_size_u64(PB_RANGE_RESPONSE__MORE, g->size.more) +
                         pb_size_u64(PB_RANGE_RESPONSE__COUNT, g->size.count);
    assert(g->size.total > 0);
    buf_clear(&g->cursor);
    g->taken = 0;
    g->phase = EMIT;
}

/* ---- filters ---- */

static bool has_filter(const struct kv_range_request *m)
{
    return m->min_mod_revision != 0 || m->max_mod_revision != 0 || m->min_create_revision != 0 ||
           m->max_create_revision != 0;
}

static bool passes(const struct kv_range_request *m, const struct kv_version *v)
{
    return (m->min_mod_revision == 0 || v->main >= m->min_mod_revision) &&
           (m->max_mod_revision == 0 || v->main <= m->max_mod_revision) &&
           (m->min_create_revision == 0 || v->create_revision >= m->min_create_revision) &&
           (m->max_create_revision == 0 || v->create_revision <= m->max_create_revision);
}

/* Whether the response can contain the key: 1 with its version, 0, or a negative errno. */
static int is_seen(struct kv_range *g, struct item *item, size_t *work)
{
    int64_t lease;
    int r;

    if (!kv_version_at(g->kv, item->entry, g->at, &item->v))
        return 0;
    *work += lease_cost(g, item);
    if (LIKELY(g->lease == 0))
        return 1;
    r = load_lease(g, item);
    if (r == 0)
        r = kv_version_lease(g->kv, item->entry, &item->v, &lease);
    return r < 0 ? r : lease == g->lease;
}

/* ---- walking ---- */

static void seek(struct kv_range *g, struct kv_index_iter *it)
{
    kv_index_seek(&g->kv->index, g->cursor.len > 0 ? buf_bytes(&g->cursor) : g->bounds.from, it);
}

static void keep_cursor(struct kv_range *g, struct bytes key)
{
    buf_clear(&g->cursor);
    buf_append_bytes(&g->cursor, key);
}

/* The value is borrowed until the next record is read. */
static int sort_item_of(struct kv_range *g, const struct item *item, uint32_t place,
                        struct kv_sort_item *ret)
{
    struct kv_record record = {0};
    int r = 0;

    *ret = (struct kv_sort_item){.entry = item->entry, .place = place};
    switch (g->m.sort_target) {
    case KV_BY_VERSION:
        ret->number = item->v.version;
        break;
    case KV_BY_CREATE:
        ret->number = item->v.create_revision;
        break;
    case KV_BY_MOD:
        ret->number = item->v.main;
        break;
    case KV_BY_VALUE:
        r = kv_version_record(g->kv, NULL, &item->v, &record);
        ret->value = record.value.data;
        ret->value_len = (uint32_t)record.value.len;
        break;
    default:
        ret->number = place;
    }
    return r;
}

/* One live key of the range. Returns what that has cost, or a negative errno. */
static int visit(struct kv_range *g, const struct item *item)
{
    bool matches = !g->m.count_only && passes(&g->m, &item->v);
    struct kv_sort_item sortable;
    int r = 0;

    if (matches && g->matched < g->take_max && g->phase == COUNT)
        r = load_lease(g, item);
    else if (matches && g->matched < g->take_max && g->sort.by_value)
        r = load(g, item);
    if (r < 0)
        return r;
    g->size.count += g->phase == COUNT && !g->counted;
    if (!matches)
        return 0;
    if (g->matched == g->take_max) {
        g->size.more = true;
        return 0;
    }
    g->matched++;
    if (g->phase == COUNT) {
        r = add_size(g, item);
        g->size.sorted_bytes += item->v.size;
        g->size_max = MAX(g->size_max, item->v.size);
    }
    if (r < 0 || g->sort.items == NULL)
        return r;
    r = sort_item_of(g, item, (uint32_t)g->matched, &sortable);
    if (r == 0)
        kv_sort_offer(&g->sort, &sortable);
    return r < 0 ? r : g->sort.by_value ? kv_record_cost(item->v.size) : SORT_COST - 1;
}

static bool has_seen_enough(const struct kv_range *g)
{
    if (g->counted || g->phase != COUNT)
        return g->matched == g->take_max;
    return g->m.skips_count && g->size.more;
}

/* Does so much work, in keys looked at. Returns 0 at the end, -EAGAIN, or another negative errno. */
static int walk(struct kv_range *g, size_t max)
{
    struct kv_index_iter it;
    struct item item;
    size_t work = 0;

    for (seek(g, &it); (item.entry = kv_index_iter_get(&it)) != NULL; kv_index_iter_next(&it)) {
        int r;

        if (kv_bounds_past(&g->bounds, kv_entry_key(item.entry)) || has_seen_enough(g))
            break;
        r = work < max ? is_seen(g, &item, &work) : -EAGAIN;
        if (r > 0)
            r = visit(g, &item);
        if (r == -EAGAIN)
            keep_cursor(g, kv_entry_key(item.entry));
        if (r < 0)
            return r;
        work += 1 + (size_t)r;
    }
    buf_clear(&g->cursor);
    return 0;
}

/* ---- counting ---- */

/* For the newest versions in key order, the index knows the count and the size of whole records. */
static void calculate(struct kv_range *g)
{
    struct kv_range_size *size = &g->size;
    uint64_t from;

    if (g->sorts || (has_filter(&g->m) && !g->m.count_only) || kv_ending_touches(g->kv, &g->bounds))
        return;
    size->count = kv_count_live(g->kv, &g->bounds);
    if (!g->m.count_only && size->count > 0) {
        size->answered = MIN(size->count, g->take_max);
        size->more = size->count > g->take_max;
        if (!emits_records(g)) {
            g->counted = true;
            g->take_max = size->answered;
            return;
        }
        from = kv_index_rank(&g->kv->index, g->bounds.from);
        size->kvs_bytes = kv_index_bytes_at(&g->kv->index, from + size->answered) -
                          kv_index_bytes_at(&g->kv->index, from);
    }
    begin_emit(g);
}

static int count(struct kv_range *g, size_t max)
{
    struct kv_range_size *size = &g->size;
    uint64_t limit = g->m.limit > 0 ? (uint64_t)g->m.limit : UINT64_MAX;
    int r;

    if (g->sorts && !g->sort.by_value && limit <= EARLY_LIMIT_MAX && g->sort.items == NULL)
        kv_sort_begin(&g->sort, limit, kv_sort_bytes(&g->sort, limit, 0), NULL);
    r = walk(g, max);
    if (r < 0)
        return r;
    g->is_filled = g->sort.items != NULL;
    size->answered = MIN(g->matched, limit);
    size->sorted_bytes = MIN(size->sorted_bytes, size->answered * g->size_max);
    if (size->answered == g->matched) {
        begin_emit(g);
        return 0;
    }
    size->more = true;
    size->kvs_bytes = 0;
    g->phase = MEASURE;
    return 0;
}

/* ---- windows ---- */

static struct item item_of(const struct kv_range *g, const struct kv_entry *e)
{
    struct item item = {.entry = e};
    bool is_live = kv_version_at(g->kv, e, g->at, &item.v);

    assert(is_live);
    return item;
}

static uint64_t window_bytes(const struct kv_range *g)
{
    return kv_sort_bytes(&g->sort, g->size.answered - g->taken, g->size.sorted_bytes);
}

static void drop_window(struct kv_range *g)
{
    kv_sort_end(&g->sort);
    buf_clear(&g->cursor);
    g->is_filled = g->is_sorted = false;
    g->next = 0;
}

static bool needs_window(const struct kv_range *g)
{
    return g->sorts && g->phase != COUNT && g->taken < g->size.answered && !g->is_sorted;
}

static int begin_window(struct kv_range *g)
{
    struct kv_sort_item after;

    if (g->taken > 0) {
        struct item last = item_of(g, g->last.entry);
        int r = g->sort.by_value ? load(g, &last) : 0;

        if (r == 0)
            r = sort_item_of(g, &last, g->last.place, &after);
        if (r < 0)
            return r;
    }
    kv_sort_begin(&g->sort, g->size.answered - g->taken, window_bytes(g),
                  g->taken > 0 ? &after : NULL);
    g->matched = 0;
    return 0;
}

static int make_window(struct kv_range *g, size_t max)
{
    int r = g->sort.items == NULL ? begin_window(g) : 0;

    if (r == 0 && !g->is_filled)
        r = walk(g, max);
    if (r < 0)
        return r;
    assert(g->sort.count > 0);
    g->is_filled = true;
    g->is_sorted = kv_sort_finish(&g->sort, max / SORT_COST);
    return g->is_sorted ? 0 : -EAGAIN;
}

static int take_from_window(struct kv_range *g, struct item *ret)
{
    int r;

    *ret = item_of(g, g->sort.items[g->next].entry);
    r = load_lease(g, ret);
    if (r < 0)
        return r;
    g->last = g->sort.items[g->next++];
    if (g->next + AHEAD < g->sort.count)
        __builtin_prefetch(g->sort.items[g->next + AHEAD].entry);
    return 0;
}

static int measure(struct kv_range *g, size_t max)
{
    int r = 0;

    for (size_t work = 0; r == 0 && work < max && g->next < g->sort.count; g->taken++) {
        struct item item;

        r = take_from_window(g, &item);
        if (r < 0)
            return r;
        work += 1 + lease_cost(g, &item);
        r = add_size(g, &item);
    }
    if (r < 0 || g->next < g->sort.count)
        return r;
    g->next = 0;
    if (g->sort.count < g->size.answered) /* Otherwise EMIT has the same keys. */
        drop_window(g);
    if (g->taken == g->size.answered)
        begin_emit(g);
    return 0;
}

/* ---- emitting ---- */

static void remember_cold(struct kv_range *g, const struct kv_version *v, size_t offset)
{
    if (g->cold_count == g->cold_cap) {
        g->cold_cap = g->cold_cap * 2 + 32;
        g->cold = xreallocarray(g->cold, g->cold_cap, sizeof(g->cold[0]));
    }
    g->cold[g->cold_count++] = (struct kv_hole){v->main, v->sub, v->size, offset};
}

static int cold_cmp(const void *pa, const void *pb)
{
    const struct kv_hole *a = pa, *b = pb;

    if (a->main != b->main)
        return a->main < b->main ? -1 : 1;
    return a->sub < b->sub ? -1 : a->sub > b->sub;
}

/* The records are in their holes, whose offsets count from `base`. */
static void keep_cold(struct kv_range *g, const uint8_t *base)
{
    struct kv_cache *cache = &g->kv->cache;

    if (g->cold_count == 0)
        return;
    for (const struct kv_hole *c = g->cold; c < g->cold + g->cold_count; c++)
        /* what a long range reads is not what the next request wants */
        if (g->size.answered * (c->size + 16u) <= cache->budget_bytes / 4 &&
            c->size <= cache->segment_bytes &&
            (g->fetch == NULL || !kv_cache_get(cache, c->main, c->sub, &(struct bytes){0})))
            memcpy(kv_cache_add(cache, c->main, c->sub, c->size, 0), base + c->offset, c->size);
    g->cold_count = 0;
}

/* Leaves the holes that need a job in g->cold. */
static int fill_cold(struct kv_range *g, struct buf *out)
{
    int r;

    if (g->cold_count == 0)
        return 0;
    qsort(g->cold, g->cold_count, sizeof(g->cold[0]), cold_cmp);
    r = kv_fetch_now(g->kv->engine, g->cold, g->cold_count, out->data);
    if (r == 0)
        keep_cold(g, out->data);
    return r == -EAGAIN && !g->is_brief ? 0 : r;
}

static void emit_record(struct kv_range *g, const struct kv_version *v, struct buf *out)
{
    struct bytes record;

    pb_put_tag(out, kvs_field(g), PB_LENGTH);
    pb_put_varint(out, v->size);
    if (g->lend_bytes != 0 && v->size >= g->lend_bytes && g->lent.size == 0) {
        g->lent = (struct kv_hole){v->main, v->sub, v->size, out->len};
    } else if (kv_cache_get(&g->kv->cache, v->main, v->sub, &record)) {
        assert(record.len == v->size);
        buf_append_bytes(out, record);
        return;
    } else {
        remember_cold(g, v, out->len);
    }
    buf_reserve(out, v->size);
    out->len += v->size;
}

static int emit_item(struct kv_range *g, const struct item *item, struct buf *out)
{
    struct kv_record record;
    size_t size;
    int r;

    if (emits_records(g)) {
        emit_record(g, &item->v, out);
        return 0;
    }
    if (g->lease != 0) {
        pb_put_message(out, PB_LEASE_TIME_TO_LIVE_RESPONSE__KEYS, kv_entry_key(item->entry));
        return 0;
    }
    r = keys_only_record(g, item, &record);
    size = kv_record_size(&record);
    pb_put_tag(out, PB_RANGE_RESPONSE__KVS, PB_LENGTH);
    pb_put_varint(out, size);
    kv_record_encode(&record, buf_reserve(out, size));
    out->len += size;
    return r;
}

/* Records lie all over the cache, and their slots all over its table: fetched one after the other
 * each would cost two or three waits for memory. */
static void prefetch(const struct kv_range *g, const struct item *items, size_t count)
{
    const struct kv_cache *c = &g->kv->cache;

    if (!emits_records(g) || count < 2)
        return;
    for (size_t i = 0; i < count; i++)
        kv_cache_prefetch_slot(c, items[i].v.main, items[i].v.sub);
    for (size_t i = 0; i < count; i++)
        kv_cache_prefetch_record(c, items[i].v.main, items[i].v.sub, items[i].v.size);
}

/* Looks at the next key, and returns whether it belongs to the response, or a negative errno. */
static int next_item(struct kv_range *g, struct kv_index_iter *it, struct item *ret, size_t *work)
{
    int r;

    if (g->sorts) {
        r = take_from_window(g, ret);
        *work += lease_cost(g, ret);
        return r < 0 ? r : 1;
    }
    ret->entry = kv_index_iter_get(it);
    assert(ret->entry != NULL);
    r = is_seen(g, ret, work);
    if (r > 0)
        r = passes(&g->m, &ret->v);
    if (r > 0 && (r = load_lease(g, ret)) == 0)
        r = 1;
    if (r >= 0)
        kv_index_iter_next(it);
    return r;
}

static int emit_items(struct kv_range *g, size_t max, size_t max_bytes, struct buf *out)
{
    uint64_t end = g->sorts ? g->taken + g->sort.count - g->next : g->size.answered;
    size_t at = out->len, skipped = 0;
    struct kv_index_iter it = {0};
    struct item items[AHEAD];
    int r = 0;

    g->slice_at = at;
    if (!g->sorts)
        seek(g, &it);
    while (r == 0 && g->taken < end && out->len - at < max_bytes && g->cold_count < COLD_SLICE &&
           skipped < max) {
        size_t n = 0, bytes = out->len - at;

        while (n < AHEAD && g->taken + n < end && bytes < max_bytes && skipped < max) {
            int belongs = next_item(g, &it, &items[n], &skipped);

            if (belongs < 0 && belongs != -EAGAIN)
                return belongs;
            if (belongs == -EAGAIN)
                skipped = max;
            else if (belongs)
                bytes += items[n++].v.size;
            else
                skipped++;
        }
        prefetch(g, items, n);
        for (size_t i = 0; i < n && r == 0; i++)
            r = emit_item(g, &items[i], out);
        g->taken += n;
    }
    if (g->sorts && g->taken == end)
        drop_window(g);
    else if (!g->sorts && g->taken < end)
        keep_cursor(g, kv_entry_key(kv_index_iter_get(&it)));
    if (r == 0)
        r = fill_cold(g, out);
    return r == 0 && skipped >= max && g->taken < end ? -EAGAIN : r;
}

static int emit(struct kv_range *g, size_t max, size_t max_bytes, struct buf *out)
{
    int r = g->taken < g->size.answered ? emit_items(g, max, max_bytes, out) : 0;

    if (r < 0 || g->taken < g->size.answered)
        return r;
    if (g->type == KV_OP_RANGE) {
        pb_put_bool(out, PB_RANGE_RESPONSE__MORE, g->size.more);
        pb_put_u64(out, PB_RANGE_RESPONSE__COUNT, g->size.count);
    }
    g->phase = DONE;
    return 0;
}

/* One slice of one phase. -EAGAIN: it has done all the work that it may. */
static int step(struct kv_range *g, size_t max, size_t max_bytes, struct buf *out)
{
    if (g->phase == EMIT && !g->header_done) {
        if (g->type == KV_OP_RANGE)
            kv_put_header(out, g->header, g->current);
        else if (g->lease != 0)
            buf_append_bytes(out, g->head);
        g->header_done = true;
    }
    if (needs_window(g))
        return make_window(g, max);
    switch (g->phase) {
    case COUNT:
        return count(g, max);
    case MEASURE:
        return measure(g, max);
    case EMIT:
        return emit(g, max, max_bytes, out);
    case DONE:
        break;
    }
    return 0;
}

/* ---- entry points ---- */

int kv_check_range_revision(const struct kv *kv, const struct kv_range_request *m)
{
    if (m->revision <= 0)
        return OUT_OK;
    if (m->revision > kv->revision)
        return OUT_FUTURE_REVISION;
    return m->revision < kv->compact_revision ? OUT_COMPACTED : OUT_OK;
}

static void begin(struct kv_range *g, struct kv *kv, const struct kv_query *q,
                  const struct kv_header *header)
{
    const struct kv_range_request *m = &q->m;
    uint64_t limit = m->limit > 0 ? (uint64_t)m->limit : UINT64_MAX;

    *g = (struct kv_range){
        .kv = kv,
        .m = *m,
        .type = q->type,
        .bounds = kv_bounds(m->key, m->range_end),
        .header = header,
        .at = m->revision > 0 ? (struct kv_revision){m->revision + 1, 0} : q->at,
        .current = q->at.main - (q->at.sub == 0),
        .sorts =
            !m->count_only && (m->sort_target != KV_BY_KEY || m->sort_order == KV_SORT_DESCEND),
        .take_max = limit,
        .sort = {.budget = &kv->sort_budget,
                 .by_value = m->sort_target == KV_BY_VALUE,
                 .descends = m->sort_order == KV_SORT_DESCEND},
    };
    list_init(&g->pin.node);
    /* Without an order or a filter, etcd sorts only the first keys, and one too many. */
    if (g->sorts)
        g->take_max = m->sort_order == KV_SORT_NONE && !has_filter(m) && m->limit > 0 ? limit + 1
                                                                                      : UINT64_MAX;
}

/* The same, while the query's position is that of the index. */
static void begin_now(struct kv_range *g, struct kv *kv, const struct kv_query *q,
                      const struct kv_header *header)
{
    begin(g, kv, q, header);
    if (q->m.revision <= 0 || q->m.revision == g->current)
        calculate(g);
}

static void end(struct kv_range *g)
{
    kv_sort_end(&g->sort);
    buf_fini(&g->cursor);
    buf_fini(&g->keys);
    kv_fetch_free(g->fetch);
    kv_loads_fini(&g->loads);
    free(g->cold);
}

/* The most frequent request of all: one key, newest revision, everything of it. */
static int get_now(struct kv *kv, const struct kv_range_request *m, const struct kv_header *header,
                   size_t max_bytes, struct buf *message)
{
    const struct kv_entry *e = kv_index_find(&kv->index, m->key);
    size_t at = message->len;
    struct kv_version v;
    int r;

    if (e != NULL && !kv_entry_is_live(e))
        e = NULL;
    if (e != NULL && e->size > max_bytes)
        return -E2BIG;
    kv_put_header(message, header, kv->revision);
    if (e == NULL)
        return OUT_OK;
    pb_put_tag(message, PB_RANGE_RESPONSE__KVS, PB_LENGTH);
    pb_put_varint(message, e->size);
    v = kv_entry_newest(e);
    r = kv_load_record(kv, NULL, &v, true, message);
    if (r < 0) {
        message->len = at;
        return r == -EAGAIN ? -E2BIG : r;
    }
    pb_put_u64(message, PB_RANGE_RESPONSE__COUNT, 1);
    return OUT_OK;
}

int kv_query_now(struct kv *kv, const struct kv_query *q, const struct kv_header *header,
                 size_t max_bytes, struct buf *message, struct kv_range_size *ret_size)
{
    size_t at = message->len, max = MIN(max_bytes / NOW_BYTES_PER_KEY, (size_t)WALK_SLICE);
    struct kv_range g;
    int r = 0;

    if (q->m.range_end.len == 0)
        kv_ending_reach(kv, q->m.key);
    begin_now(&g, kv, q, header);
    g.is_brief = true;
    while (r == 0 && g.phase != DONE)
        r = max == 0 || g.size.total > max_bytes || kv_range_waits(&g)
                ? -EAGAIN
                : step(&g, max, max_bytes, message);
    if (ret_size != NULL)
        *ret_size = g.size;
    end(&g);
    if (r < 0)
        message->len = at;
    return r == -EAGAIN ? -E2BIG : r;
}

static struct kv_query query_of(const struct kv *kv, const struct kv_range_request *m)
{
    return (struct kv_query){.m = *m, .type = KV_OP_RANGE, .at = {kv->revision + 1, 0}};
}

int kv_range_now(struct kv *kv, const struct kv_range_request *m, const struct kv_header *header,
                 size_t max_bytes, struct buf *message)
{
    struct kv_query q;
    int r = kv_check_range_revision(kv, m);

    assert(!kv->in_turn);
    if (r != OUT_OK)
        return r;
    if (m->range_end.len == 0 && m->revision <= 0 && !m->keys_only && !m->count_only &&
        !has_filter(m)) {
        kv_ending_reach(kv, m->key);
        r = get_now(kv, m, header, max_bytes, message);
    } else {
        q = query_of(kv, m);
        r = kv_query_now(kv, &q, header, max_bytes, message, NULL);
    }
    kv->range_total += r == 0;
    return r;
}

struct kv_range *kv_query_new(struct kv *kv, const struct kv_query *q,
                              const struct kv_range_size *size)
{
    struct kv_range *g = xmalloc(sizeof(*g));

    begin(g, kv, q, NULL);
    if (size->total != 0) {
        g->size = *size;
        begin_emit(g);
        assert(g->size.total == size->total);
    }
    return g;
}

int kv_range_new(struct kv *kv, const struct kv_range_request *m, const struct kv_header *header,
                 struct kv_range **ret_range)
{
    struct kv_query q = query_of(kv, m);
    struct buf keys = BUF_INIT;
    struct kv_range *g;
    int r = kv_check_range_revision(kv, m);

    assert(!kv->in_turn);
    if (r != OUT_OK)
        return r;
    buf_append_bytes(&keys, m->key);
    buf_append_bytes(&keys, m->range_end);
    q.m.key = bytes_of(keys.data, m->key.len);
    q.m.range_end = bytes_of(keys.data + m->key.len, m->range_end.len);
    g = xmalloc(sizeof(*g));
    begin_now(g, kv, &q, header);
    g->keys = keys;
    g->header_copy = *header;
    g->header = &g->header_copy;
    g->pin.revision = g->at.main - 1;
    list_push_back(&kv->pins, &g->pin.node);
    kv->range_total++;
    *ret_range = g;
    return OUT_OK;
}

struct kv_range *kv_range_of_lease(struct kv *kv, const struct lease *l, struct bytes head)
{
    const struct lease_span *span = l->keys.span;
    struct kv_query q = {.m.keys_only = true, .type = KV_OP_NONE, .at = {kv->revision + 1, 0}};
    struct buf keys = BUF_INIT;
    struct kv_range *g;

    assert(!kv->in_turn);
    if (span == NULL || l->keys.count <= kv->endings.keys_at_once ||
        l->keys.count < kv->index.live_count / LEASE_SHARE_MIN)
        return NULL;
    if (kv_orphans_of(kv, l->client_id, NULL))
        return NULL; /* The walk would also find keys that name it and are not attached. */
    g = xmalloc(sizeof(*g));
    buf_append_bytes(&keys, head);
    buf_append(&keys, span->key, span->key_len);
    buf_append(&keys, span->range_end, span->range_end_len);
    q.m.key = bytes_of(keys.data + head.len, span->key_len);
    q.m.range_end = bytes_of(q.m.key.data + span->key_len, span->range_end_len);
    begin(g, kv, &q, NULL);
    g->keys = keys;
    g->head = bytes_of(keys.data, head.len);
    g->lease = l->client_id;
    g->pin.revision = kv->revision;
    list_push_back(&kv->pins, &g->pin.node);
    return g;
}

void kv_range_free(struct kv_range *g)
{
    if (g == NULL)
        return;
    kv_unpin(g->kv, &g->pin);
    end(g);
    free(g);
}

static int take_fetched(struct kv_range *g, struct buf *message, struct kv_loan *ret)
{
    size_t at = message->len;
    int r = kv_fetch_take(g->fetch, message, ret);

    if (r < 0)
        return r;
    for (size_t i = 0; i < g->cold_count; i++)
        g->cold[i].offset -= g->slice_at;
    keep_cold(g, message->data + at);
    kv_fetch_free(TAKE(g->fetch));
    return 0;
}

/* A record of the cache can be lent only until the next call, so not beside a fetch. */
static void lend_cached(struct kv_range *g, struct buf *message, struct kv_loan *ret)
{
    struct bytes record;

    if (g->lent.size == 0 || !kv_cache_get(&g->kv->cache, g->lent.main, g->lent.sub, &record))
        return;
    assert(record.len == g->lent.size);
    if (g->cold_count == 0)
        *ret = (struct kv_loan){.offset = g->lent.offset, .record = record};
    else
        memcpy(message->data + g->lent.offset, record.data, record.len);
    g->lent.size = 0;
}

static int step_lending(struct kv_range *g, size_t max_bytes, size_t lend_bytes,
                        struct buf *message, struct kv_loan *ret)
{
    int r = 0;

    if (g->fetch == NULL) {
        g->lend_bytes = lend_bytes;
        g->lent.size = 0;
        r = step(g, WALK_SLICE, max_bytes, message);
        if (r < 0 && r != -EAGAIN)
            return r;
        lend_cached(g, message, ret);
        if (g->cold_count == 0 && g->lent.size > 0 &&
            kv_fetch_lend_now(g->kv->engine, &g->lent, ret))
            g->lent.size = 0;
        if (g->cold_count > 0 || g->lent.size > 0)
            g->fetch = kv_fetch_new(g->kv, g->cold, g->cold_count, g->lent, message, g->slice_at);
    }
    if (g->fetch != NULL)
        r = take_fetched(g, message, ret);
    return r < 0 && r != -EAGAIN ? r : g->fetch != NULL || g->phase != DONE;
}

int kv_range_step(struct kv_range *g, size_t max_bytes, struct buf *message)
{
    size_t lend_bytes = g->kv->engine->defers_reads ? MAX(max_bytes, (size_t)LENT_BYTES_MIN) : 0;
    struct kv_loan loan = {0};
    int r = step_lending(g, max_bytes, lend_bytes, message, &loan);

    if (loan.record.len > 0)
        memcpy(message->data + loan.offset, loan.record.data, loan.record.len);
    kv_loan_end(g->kv, &loan);
    return r;
}

int kv_range_step_lending(struct kv_range *g, size_t max_bytes, struct buf *message,
                          struct kv_loan *ret)
{
    return step_lending(g, max_bytes, max_bytes, message, ret);
}

void kv_loan_end(struct kv *kv, struct kv_loan *loan)
{
    if (loan->it != NULL)
        kv->engine->ops->iter_free(loan->it);
    *loan = (struct kv_loan){0};
}

uint64_t kv_range_total(const struct kv_range *g)
{
    return g->size.total;
}

struct kv_range_size kv_range_size(const struct kv_range *g)
{
    return g->size;
}

bool kv_range_waits_to_sort(const struct kv_range *g)
{
    return g->fetch == NULL && needs_window(g) && g->sort.items == NULL &&
           kv_sort_should_wait(&g->sort, window_bytes(g));
}

bool kv_range_waits(const struct kv_range *g)
{
    if (g->fetch != NULL)
        return kv_fetch_waits(g->fetch);
    return kv_loads_wait(&g->loads) || kv_range_waits_to_sort(g);
}

bool kv_range_is_fetching(const struct kv_range *g)
{
    return g->fetch != NULL;
}

void kv_range_yield(struct kv_range *g)
{
    if (g->phase != COUNT && g->sort.items != NULL)
        drop_window(g);
}
