/* The index against a model that keeps every version of every key in plain arrays. */
#include <criterion/criterion.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/index/kv_index.h"
#include "stored/kv/index/kv_packed.h"

enum { KEYS = 600, VERSIONS = 400 };

struct model_version {
    int64_t main, create_revision, version;
    uint32_t sub, size;
    bool is_delete, gone; /* gone: compacted away */
};

struct model_key {
    char name[64];
    size_t len;
    struct model_version versions[VERSIONS];
    size_t count;
};

struct world {
    struct kv_index ix;
    struct model_key keys[KEYS]; /* sorted by name */
    struct prng prng;
    int64_t revision, compact;
    uint64_t dropped;
};

static struct bytes name_of(const struct model_key *k)
{
    return bytes_of(k->name, k->len);
}

static int key_cmp(const void *a, const void *b)
{
    return bytes_cmp(name_of(a), name_of(b));
}

static struct world *world_new(uint64_t seed)
{
    struct world *w = xcalloc(1, sizeof(*w));

    prng_init(&w->prng, seed);
    kv_index_init(&w->ix);
    w->compact = -1;
    for (size_t i = 0; i < KEYS; i++) {
        struct model_key *k = &w->keys[i];

        switch (i % 4) { /* shared prefixes, short keys, keys that are prefixes, zero bytes */
        case 0:
            k->len =
                (size_t)snprintf(k->name, sizeof(k->name), "/registry/pods/default/pod-%04zu", i);
            break;
        case 1:
            k->len = (size_t)snprintf(k->name, sizeof(k->name), "%zx", i);
            break;
        case 2:
            memset(k->name, 'a', sizeof(k->name));
            k->len = 1 + i / 12;
            k->name[k->len - 1] = (char)(i % 12);
            break;
        default:
            k->len = 9;
            memcpy(k->name, "\xff\0\0\0\0\0\0", 7);
            k->name[7] = (char)(i >> 8);
            k->name[8] = (char)i;
        }
    }
    qsort(w->keys, KEYS, sizeof(w->keys[0]), key_cmp);
    for (size_t i = 1; i < KEYS; i++)
        cr_assert(key_cmp(&w->keys[i - 1], &w->keys[i]) < 0, "test keys are distinct");
    return w;
}

static void world_free(struct world *w)
{
    kv_index_fini(&w->ix);
    free(w);
}

static struct model_version *model_last(struct model_key *k)
{
    return k->count == 0 ? NULL : &k->versions[k->count - 1];
}

static const struct model_version *model_at(const struct model_key *k, int64_t revision)
{
    for (size_t i = k->count; i > 0; i--)
        if (k->versions[i - 1].main <= revision)
            return k->versions[i - 1].is_delete ? NULL : &k->versions[i - 1];
    return NULL;
}

static void put(struct world *w, struct model_key *k, uint32_t sub)
{
    struct model_version *last = model_last(k), v;

    if (k->count == VERSIONS)
        return;
    v = (struct model_version){
        .main = w->revision, .sub = sub, .size = (uint32_t)(10 + prng_below(&w->prng, 300))};
    v.create_revision = last == NULL || last->is_delete ? w->revision : last->create_revision;
    v.version = last == NULL || last->is_delete ? 1 : last->version + 1;
    k->versions[k->count++] = v;
    kv_index_put(&w->ix, &(struct kv_put_args){.key = name_of(k),
                                               .main = v.main,
                                               .sub = v.sub,
                                               .create_revision = v.create_revision,
                                               .version = v.version,
                                               .size = v.size});
}

static void delete_key(struct world *w, struct model_key *k, uint32_t sub)
{
    struct model_version *last = model_last(k);

    if (k->count == VERSIONS || last == NULL || last->is_delete)
        return;
    k->versions[k->count++] =
        (struct model_version){.main = w->revision, .sub = sub, .is_delete = true};
    kv_index_delete(&w->ix, kv_index_find(&w->ix, name_of(k)), w->revision, sub);
}

static void on_dropped(void *user, struct kv_cell version)
{
    ((struct world *)user)->dropped++;
}

static void compact(struct world *w, int64_t to)
{
    struct kv_entry *gone[KEYS];
    size_t gone_count = 0;
    struct kv_index_iter it;
    struct kv_entry *e;
    uint64_t expected = 0;

    w->compact = to;
    w->dropped = 0;
    for (size_t i = 0; i < KEYS; i++) {
        struct model_key *k = &w->keys[i];
        size_t keep = k->count;

        for (size_t j = 0; j < k->count; j++)
            if (k->versions[j].main <= to)
                keep = j;
        for (size_t j = 0; j < k->count; j++) {
            struct model_version *v = &k->versions[j];
            bool stays = v->main >= to || (j == keep && !v->is_delete);

            expected += !stays && !v->gone;
            v->gone = v->gone || !stays;
        }
    }
    kv_index_first(&w->ix, &it);
    for (; (e = kv_index_iter_get(&it)) != NULL; kv_index_iter_next(&it))
        if (kv_index_compact_entry(&w->ix, e, to, on_dropped, w))
            gone[gone_count++] = e;
    for (size_t i = 0; i < gone_count; i++)
        kv_index_remove(&w->ix, gone[i]);
    cr_assert_eq(w->dropped, expected);
}

static void check_at(struct world *w, int64_t revision)
{
    uint64_t rank = 0, bytes = 0;

    for (size_t i = 0; i < KEYS; i++) {
        const struct model_key *k = &w->keys[i];
        const struct model_version *m = model_at(k, revision);
        const struct kv_entry *e = kv_index_find(&w->ix, name_of(k));
        struct kv_version v;

        if (revision == w->revision) {
            cr_assert_eq(kv_index_rank(&w->ix, name_of(k)), rank);
            cr_assert_eq(kv_index_bytes_at(&w->ix, rank), bytes);
        }
        cr_assert_eq(e != NULL && kv_entry_at(e, revision, &v), m != NULL, "%zu at %ld", i,
                     (long)revision);
        if (m == NULL)
            continue;
        rank++;
        bytes += kv_framed_size(m->size);
        cr_assert_eq(v.main, m->main);
        cr_assert_eq(v.sub, m->sub);
        cr_assert_eq(v.size, m->size);
        cr_assert_eq(v.create_revision, m->create_revision);
        cr_assert_eq(v.version, m->version);
    }
    if (revision == w->revision) {
        cr_assert_eq(w->ix.live_count, rank);
        cr_assert_eq(w->ix.live_bytes, bytes);
    }
}

static void check_versions(struct world *w)
{
    uint64_t record_bytes = 0, entries = 0;

    for (size_t i = 0; i < KEYS; i++) {
        const struct model_key *k = &w->keys[i];
        const struct kv_entry *e = kv_index_find(&w->ix, name_of(k));
        bool any = false;

        for (size_t j = 0; j < k->count; j++) {
            const struct model_version *v = &k->versions[j];

            cr_assert_eq(e != NULL && kv_entry_has(e, v->main, v->sub), !v->gone);
            any = any || !v->gone;
            if (!v->gone)
                record_bytes += v->size;
        }
        cr_assert_eq(e != NULL, any);
        entries += any;
    }
    cr_assert_eq(w->ix.record_bytes, record_bytes);
    cr_assert_eq(w->ix.entry_count, entries);
}

static void check_iteration(struct world *w)
{
    size_t from = prng_below(&w->prng, KEYS);
    struct kv_index_iter it;

    kv_index_seek(&w->ix, name_of(&w->keys[from]), &it);
    for (size_t i = from; i < KEYS; i++) {
        if (kv_index_find(&w->ix, name_of(&w->keys[i])) == NULL)
            continue;
        cr_assert(kv_index_iter_get(&it) != NULL);
        cr_assert(bytes_eq(kv_entry_key(kv_index_iter_get(&it)), name_of(&w->keys[i])));
        kv_index_iter_next(&it);
    }
    cr_assert(kv_index_iter_get(&it) == NULL);
}

static void run(uint64_t seed, unsigned int steps, unsigned int delete_percent)
{
    struct world *w = world_new(seed);

    for (unsigned int step = 0; step < steps; step++) {
        unsigned int ops = 1 + (unsigned int)prng_below(&w->prng, 5);
        size_t last = KEYS;

        w->revision++;
        for (unsigned int sub = 0; sub < ops; sub++) {
            size_t i = prng_below(&w->prng, KEYS);

            if (i == last)
                continue;
            last = i;
            if (prng_below(&w->prng, 100) < delete_percent)
                delete_key(w, &w->keys[i], sub);
            else
                put(w, &w->keys[i], sub);
        }
        if (prng_below(&w->prng, 40) == 0 && w->revision > w->compact + 1) {
            compact(w, w->compact + 1 +
                           (int64_t)prng_below(&w->prng, (uint64_t)(w->revision - w->compact)));
            kv_index_check(&w->ix);
            check_versions(w);
        }
        if (step % 16 == 0) {
            check_at(w, w->revision);
            check_at(w, MAX(w->compact, 0) +
                            (int64_t)prng_below(&w->prng,
                                                (uint64_t)(w->revision - MAX(w->compact, 0) + 1)));
            check_iteration(w);
        }
    }
    check_versions(w);
    kv_index_check(&w->ix);
    /* everything goes */
    w->revision++;
    for (size_t i = 0; i < KEYS; i++)
        delete_key(w, &w->keys[i], (uint32_t)i);
    check_at(w, w->revision);
    compact(w, w->revision++);
    compact(w, w->revision);
    kv_index_check(&w->ix);
    cr_expect_eq(w->ix.entry_count, 0);
    cr_expect_eq(w->ix.memory_bytes, 0);
    world_free(w);
}

Test(kv_index, equals_model_mostly_puts)
{
    for (uint64_t seed = 1; seed <= 4; seed++)
        run(seed, 4000, 20);
}

Test(kv_index, equals_model_mostly_deletes)
{
    for (uint64_t seed = 11; seed <= 14; seed++)
        run(seed, 4000, 70);
}

Test(kv_index, empty)
{
    struct kv_index ix;
    struct kv_index_iter it;

    kv_index_init(&ix);
    cr_expect(kv_index_find(&ix, BYTES_LIT("a")) == NULL);
    kv_index_seek(&ix, BYTES_LIT("a"), &it);
    cr_expect(kv_index_iter_get(&it) == NULL);
    cr_expect_eq(kv_index_rank(&ix, BYTES_LIT("a")), 0);
    cr_expect_eq(kv_index_bytes_at(&ix, 0), 0);
    kv_index_check(&ix);
    kv_index_fini(&ix);
}

/* Memory per key is part of the contract: at most about 100 bytes and the key; 16 to 24 bytes per
 * old version. */
Test(kv_index, memory)
{
    struct kv_index ix;
    char key[32];
    uint64_t before;

    kv_index_init(&ix);
    for (unsigned int i = 0; i < 100000; i++) {
        int len =
            snprintf(key, sizeof(key), "key-%08u", (unsigned int)(i * 2654435761u % 100000000u));

        kv_index_put(&ix, &(struct kv_put_args){.key = bytes_of(key, (size_t)len),
                                                .main = i + 2,
                                                .create_revision = i + 2,
                                                .version = 1,
                                                .size = 100});
    }
    cr_expect(ix.memory_bytes / ix.entry_count <= 100 + 12, "%lu",
              (unsigned long)(ix.memory_bytes / ix.entry_count));
    before = ix.memory_bytes;
    for (unsigned int i = 0; i < 200000; i++)
        kv_index_put(&ix, &(struct kv_put_args){.key = BYTES_LIT("hot"),
                                                .main = 200000 + i,
                                                .create_revision = 200000,
                                                .version = i + 1,
                                                .size = 300});
    cr_expect((ix.memory_bytes - before) / 200000 <= 24);
    kv_index_check(&ix);
    kv_index_fini(&ix);
}

static void expect_in_order(void *next, struct kv_cell version)
{
    cr_assert_eq(version.main, (*(int64_t *)next)++);
}

Test(kv_index, a_long_history_is_not_moved_by_every_slice)
{
    struct kv_index ix;
    int64_t next = 1, moves = 0;

    kv_index_init(&ix);
    for (int64_t main = 1; main <= 60000; main++) {
        struct kv_entry *e = kv_index_put(
            &ix,
            &(struct kv_put_args){.key = BYTES_LIT("k"), .main = main, .version = main, .size = 5});
        struct kv_version v;
        uintptr_t end;

        if (main <= 20000 || main % 100 != 0)
            continue;
        end = (uintptr_t)(e->history->cells + e->history->count);
        kv_index_compact_entry(&ix, e, next + 145, expect_in_order, &next);
        moves += end != (uintptr_t)(e->history->cells + e->history->count);
        cr_assert(kv_entry_at(e, next, &v) && v.version == next);
    }
    cr_assert_lt(moves, 10);
    cr_assert_lt(ix.memory_bytes, 20000 * sizeof(struct kv_cell));
    kv_index_fini(&ix);
}

/* ---- packed leaves ---- */

enum { PACKED_KEYS = 20000 };

static struct bytes numbered(char name[16], uint64_t i)
{
    snprintf(name, 16, "key/%05u", (unsigned int)i);
    return bytes_str(name);
}

/* Two keys of three are deleted. The leases have every length of a varint. */
static void pack_keys(struct buf *out)
{
    CLEANUP(buf_fini) struct buf last = BUF_INIT;
    char name[16];

    for (unsigned int i = 0; i < PACKED_KEYS; i++)
        kv_packed_put(out, &last, numbered(name, i),
                      &(struct kv_entry){.size = i % 3 == 0 ? 5 : KV_CELL_DELETED,
                                         .lease = INT64_MAX >> i % 64},
                      0);
}

static int load_packed(struct kv_index *ix, struct bytes in)
{
    CLEANUP(buf_fini) struct buf last = BUF_INIT;
    CLEANUP(buf_fini) struct buf before = BUF_INIT;
    struct kv_packed_run run;

    kv_index_init(ix);
    while (in.len > 0) {
        if (kv_packed_scan(&in, &last, 1, &run) != 0)
            return -EBADMSG;
        kv_index_append(ix, &run, buf_bytes(&before));
        buf_clear(&before);
        buf_append_bytes(&before, buf_bytes(&last));
    }
    return 0;
}

Test(kv_index, every_operation_can_be_the_first_on_a_packed_leaf)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    struct kv_index_iter it;
    struct kv_index ix;
    char name[16];

    pack_keys(&file);
    cr_assert_eq(load_packed(&ix, buf_bytes(&file)), 0);
    cr_assert_eq(ix.live_count, (PACKED_KEYS + 2) / 3);
    cr_assert_eq(kv_index_rank(&ix, numbered(name, 3000)), 1000);
    cr_assert_eq(kv_index_bytes_at(&ix, 2000), 2000 * kv_framed_size(5));
    kv_index_seek(&ix, BYTES_LIT("key/06399x"), &it);
    for (unsigned int i = 6400; i < 6600; i++, kv_index_iter_next(&it)) {
        cr_assert(bytes_eq(kv_entry_key(kv_index_iter_get(&it)), numbered(name, i)));
        cr_assert_eq(kv_index_iter_get(&it)->lease, INT64_MAX >> i % 64);
    }
    kv_index_put(&ix, &(struct kv_put_args){.key = BYTES_LIT("key/09000x"), .main = 2, .size = 5});
    for (unsigned int i = 12000; i < PACKED_KEYS; i++) {
        struct kv_entry *e = kv_index_find(&ix, numbered(name, i));

        if (kv_entry_is_live(e))
            kv_index_delete(&ix, e, 3, i);
        kv_index_remove(&ix, e);
    }
    cr_assert_lt(kv_index_region(&ix, numbered(name, 1), 9),
                 kv_index_region(&ix, numbered(name, 11999), 9));
    cr_assert_lt(kv_index_region(&ix, BYTES_LIT("z"), 9), 9);
    kv_index_check(&ix);
    cr_assert_eq(ix.live_count, 4001);
    kv_index_fini(&ix);
}

static void expect_same_entries(struct kv_index *a, struct kv_index *b)
{
    struct kv_index_iter x, y;

    cr_assert_eq(a->live_bytes, b->live_bytes);
    cr_assert_eq(a->record_bytes, b->record_bytes);
    kv_index_first(b, &y);
    for (kv_index_first(a, &x); kv_index_iter_get(&x) != NULL; kv_index_iter_next(&x)) {
        const struct kv_entry *e = kv_index_iter_get(&x), *f = kv_index_iter_get(&y);
        uint32_t cells = e->history != NULL ? e->history->count : 0;

        cr_assert(bytes_eq(kv_entry_key(e), kv_entry_key(f)));
        cr_assert_arr_eq(e, f, offsetof(struct kv_entry, history));
        cr_assert_eq(cells, f->history != NULL ? f->history->count : 0);
        cr_assert(bytes_eq(kv_packed_cells(e, 0, cells), kv_packed_cells(f, 0, cells)));
        kv_index_iter_next(&y);
    }
    cr_assert_null(kv_index_iter_get(&y));
}

static void ignore_dropped(void *user, struct kv_cell version)
{
}

/* The keys have different lengths, and some are prefixes of others. */
Test(kv_index, replayed_puts_equal_plain_ones_and_leave_leaves_packed)
{
    enum { NAMES = 3000 };
    static struct kv_put_args newest[NAMES];
    static char names[NAMES][8];

    for (uint64_t seed = 1; seed <= 8; seed++) {
        CLEANUP(buf_fini) struct buf file = BUF_INIT;
        CLEANUP(buf_fini) struct buf last = BUF_INIT;
        struct kv_index plain, replayed;
        struct kv_index_iter it;
        struct kv_entry *e;
        struct prng prng;
        int64_t main = 1;

        prng_init(&prng, seed);
        kv_index_init(&plain);
        for (unsigned int i = 0; i < NAMES; i++) {
            snprintf(names[i], sizeof(names[i]), "%o", i);
            newest[i] = (struct kv_put_args){
                .key = bytes_str(names[i]), .main = 1, .create_revision = 1, .size = 5};
            newest[i].version = seed == 1 || prng_below(&prng, 50) > 0;
            if (newest[i].version > 0)
                kv_index_put(&plain, &newest[i]);
        }
        for (kv_index_first(&plain, &it); (e = kv_index_iter_get(&it)); kv_index_iter_next(&it))
            kv_packed_put(&file, &last, kv_entry_key(e), e, 0);
        cr_assert_eq(load_packed(&replayed, buf_bytes(&file)), 0);
        for (uint64_t n = 0; n < 100 * seed; n++) {
            struct kv_put_args *put = &newest[seed == 1 ? 100 : prng_below(&prng, NAMES / seed)];

            if (seed == 1 && n == 10)
                break;
            put->main = ++main;
            put->create_revision = put->version++ == 0 ? main : put->create_revision;
            put->size = (uint32_t)prng_below(&prng, 1000);
            put->lease = (int64_t)prng_below(&prng, 2);
            kv_index_put(&plain, put);
            kv_index_replay_put(&replayed, put);
        }
        if (seed == 1) /* Only deferred puts make a history without spare room. */
            cr_assert_eq(kv_index_find(&replayed, newest[100].key)->history->cap, 10);
        expect_same_entries(&plain, &replayed);
        kv_index_check(&replayed);
        for (unsigned int i = 0; i < NAMES; i++) {
            if ((e = kv_index_find(&replayed, newest[i].key)) == NULL)
                continue;
            kv_index_delete(&replayed, e, main + 1, i);
            kv_index_compact_entry(&replayed, e, main + 2, ignore_dropped, NULL);
            kv_index_remove(&replayed, e);
        }
        kv_index_check(&replayed); /* The counts of memory have returned to zero. */
        kv_index_fini(&plain);
    }
}

/* Under the sanitizers, this finds a guess that leaves its node. */
Test(kv_index, any_keys_can_be_prefetched)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    struct bytes keys[] = {BYTES_EMPTY, BYTES_LIT("\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff"),
                           BYTES_LIT("key/"), BYTES_EMPTY};
    struct kv_index ix;
    char name[16];

    pack_keys(&file);
    cr_assert_eq(load_packed(&ix, buf_bytes(&file)), 0);
    cr_assert_geq(ix.height, 2);
    for (unsigned int i = 0; i < PACKED_KEYS; i++) {
        struct kv_entry *e;

        keys[3] = numbered(name, i);
        kv_index_prefetch(&ix, keys, ARRAY_LEN(keys));
        e = kv_index_find(&ix, keys[3]);
        cr_assert_eq(kv_entry_is_live(e), i % 3 == 0);
        if (kv_entry_is_live(e))
            kv_index_delete(&ix, e, 2, i);
        kv_index_compact_entry(&ix, e, 3, ignore_dropped, NULL);
        kv_index_remove(&ix, e);
    }
    kv_index_prefetch(&ix, keys, ARRAY_LEN(keys));
    kv_index_check(&ix);
}

Test(kv_index, loading_refuses_disorder)
{
    static const char *const late[] = {"key/19999", "key/1", "key/00000x", "a"};

    for (size_t i = 0; i < 2 * ARRAY_LEN(late); i++) {
        CLEANUP(buf_fini) struct buf file = BUF_INIT;
        CLEANUP(buf_fini) struct buf last = BUF_INIT;
        struct kv_index ix;

        pack_keys(&file);
        if (i % 2 == 0) /* Otherwise the key is given whole, as at the start of a block. */
            buf_append_bytes(&last, BYTES_LIT("key/19999"));
        kv_packed_put(&file, &last, bytes_str(late[i / 2]), &(struct kv_entry){0}, 0);
        cr_expect_eq(load_packed(&ix, buf_bytes(&file)), -EBADMSG);
        kv_index_fini(&ix);
    }
}

Test(kv_index, packed_bytes_that_change_later_are_not_believed, .signal = SIGABRT)
{
    struct buf file = BUF_INIT;
    struct kv_index ix;

    pack_keys(&file);
    cr_assert_eq(load_packed(&ix, buf_bytes(&file)), 0);
    file.data[file.len - 2] ^= 1;
    kv_index_unpack_all(&ix);
}
