/*
 * Evaluates the compares of a txn, which choose its path through the nested txns.
 *
 * All compares see the state before the txn, so their order does not matter. Those of all nested txns
 * share one walk in key order, which reads a record once however many of them cover it. The walk may
 * cover millions of keys, so it is done in slices.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/proto/outcome.h"
#include "lib/util/xmalloc.h"

enum { TESTS_PER_KEY = 4 }; /* So many tests cost about as much as a step to the next key. */

struct kv_condition {
    struct kv_compare compare;
    struct kv_bounds bounds;
    struct kv_txn_request *txn;
    bool has_key;
};

/* The key that the walk is at, and what has been read of it. */
struct subject {
    const struct kv_entry *entry; /* NULL: it does not exist */
    struct kv_version version;
    struct kv_record record;
    bool has_record;
};

static bool holds(int64_t order, int32_t result)
{
    switch (result) {
    case KV_EQUAL:
        return order == 0;
    case KV_GREATER:
        return order > 0;
    case KV_LESS:
        return order < 0;
    case KV_NOT_EQUAL:
        return order != 0;
    default:
        return true; /* as etcd: an unknown relation always holds */
    }
}

static int64_t order_of(int64_t a, int64_t b)
{
    return a < b ? -1 : a > b;
}

static int read_record(struct kv_path *p, struct subject *s, bool keep)
{
    if (s->has_record)
        return 0;
    s->has_record = true;
    p->work += (size_t)kv_record_cost(s->version.size);
    return kv_version_record(p->kv, &s->version, keep, &s->record);
}

/* Returns whether the compare holds for one key, or a negative errno. */
static int test(struct kv_path *p, const struct kv_compare *c, struct subject *s)
{
    bool is_set = c->union_target == c->target; /* another member of the oneof: zero is meant */
    struct bytes value = is_set ? c->value : BYTES_EMPTY;
    int64_t number = 0;
    int r = 0;

    switch (c->target) {
    case KV_TARGET_VALUE:
        if (s->entry == NULL)
            return false; /* a missing value is neither equal nor unequal */
        r = read_record(p, s, c->range_end.len == 0);
        return r < 0 ? r : holds(bytes_cmp(s->record.value, value), c->result);
    case KV_TARGET_VERSION:
        number = s->version.version;
        break;
    case KV_TARGET_CREATE:
        number = s->version.create_revision;
        break;
    case KV_TARGET_MOD:
        number = s->version.main;
        break;
    case KV_TARGET_LEASE:
        if (s->entry == NULL)
            break;
        if (!kv_index_knows_lease(p->kv, s->entry, &s->version))
            r = read_record(p, s, false);
        number = s->has_record ? s->record.lease : s->entry->lease;
        break;
    default:
        return holds(0, c->result); /* etcd compares nothing then, and finds it equal */
    }
    return r < 0 ? r : holds(order_of(number, is_set ? c->number : 0), c->result);
}

/* Tests the open conditions on a key, and closes those that are decided. e NULL: no key is left. */
static int visit(struct kv_path *p, const struct kv_entry *e, bool some_are_new)
{
    bool all_are_inside =
        e != NULL && !some_are_new && !kv_bounds_past(&p->first_end, kv_entry_key(e));
    struct subject s = {.entry = e};
    bool exists = e != NULL && kv_version_at(p->kv, e, p->at, &s.version);

    p->work += 1 + p->open_count / TESTS_PER_KEY;
    if (!all_are_inside)
        p->first_end.has_to = false;
    for (size_t i = 0; i < p->open_count;) {
        struct kv_condition *c = &p->conditions[i];
        bool is_inside =
            all_are_inside || (e != NULL && !kv_bounds_past(&c->bounds, kv_entry_key(e)));
        bool is_last = !is_inside || c->bounds.is_single;
        int r = c->txn->succeeded;

        if (r && is_inside && exists) {
            c->has_key = true;
            r = test(p, &c->compare, &s);
        } else if (r && is_last && !c->has_key) {
            r = test(p, &c->compare, &(struct subject){0});
        }
        if (r < 0)
            return r;
        c->txn->succeeded = r;
        if (!r || is_last) {
            *c = p->conditions[--p->open_count];
            continue;
        }
        if (!all_are_inside && c->bounds.has_to && !kv_bounds_past(&p->first_end, c->bounds.to))
            p->first_end = c->bounds;
        i++;
    }
    return 0;
}

/* Opens the conditions that begin at this key or before it, and returns whether there were any.
 * Single keys have a walk of their own. */
static bool open_conditions(struct kv_path *p, const struct kv_entry *e)
{
    size_t first = p->next;
    bool singles = p->next < p->count && p->conditions[p->next].bounds.is_single;

    for (; p->next < p->count; p->next++) {
        const struct kv_condition *c = &p->conditions[p->next];

        if (c->bounds.is_single != singles ||
            (e != NULL && bytes_cmp(c->bounds.from, kv_entry_key(e)) > 0))
            break;
        p->conditions[p->open_count++] = *c;
    }
    return p->next > first;
}

int kv_path_step(struct kv_path *p)
{
    struct kv_index_iter it;

    if (p->open_count > 0)
        kv_index_seek(&p->kv->index, buf_bytes(&p->cursor), &it);
    for (p->work = 0; p->open_count > 0 || p->next < p->count;) {
        const struct kv_entry *e;
        int r;

        if (p->open_count == 0)
            kv_index_seek(&p->kv->index, p->conditions[p->next].bounds.from, &it);
        e = kv_index_iter_get(&it);
        if (e != NULL && p->work >= p->kv->endings.keys_at_once) {
            buf_clear(&p->cursor);
            buf_append_bytes(&p->cursor, kv_entry_key(e));
            return -EAGAIN;
        }
        r = visit(p, e, open_conditions(p, e));
        if (r < 0)
            return r;
        if (p->open_count > 0)
            kv_index_iter_next(&it);
    }
    return OUT_OK;
}

/* ---- the conditions ---- */

/* Counts the compares of a txn and its nested ones, and lists them if there is a list. */
static void collect(struct kv_path *p, struct kv_txn_request *m)
{
    m->succeeded = true;
    for (size_t i = 0; i < m->compare_count && p->conditions != NULL; i++) {
        struct kv_condition *c = &p->conditions[p->count + i];
        int outcome = kv_decode_compare(m->compares[i], &c->compare);

        assert(outcome == OUT_OK);
        c->bounds = kv_bounds(c->compare.key, c->compare.range_end);
        c->txn = m;
        c->has_key = false;
    }
    p->count += m->compare_count;
    for (size_t i = 0; i < m->success_count; i++)
        if (m->success[i].type == KV_OP_TXN)
            collect(p, m->success[i].txn);
    for (size_t i = 0; i < m->failure_count; i++)
        if (m->failure[i].type == KV_OP_TXN)
            collect(p, m->failure[i].txn);
}

/* Single keys come first: one that fails spares its txn's ranges. */
static int compare_conditions(const void *pa, const void *pb)
{
    const struct kv_condition *a = pa, *b = pb;

    if (a->bounds.is_single != b->bounds.is_single)
        return a->bounds.is_single ? -1 : 1;
    return bytes_cmp(a->bounds.from, b->bounds.from);
}

static void begin(struct kv_path *p, struct kv *kv, struct kv_txn_request *m, struct arena *arena)
{
    p->kv = kv;
    p->at = (struct kv_revision){kv->revision + 1, 0};
    collect(p, m);
    if (p->count == 0)
        return;
    p->conditions = arena_alloc(arena, p->count * sizeof(p->conditions[0]));
    p->count = 0;
    collect(p, m);
    if (p->count > 1)
        qsort(p->conditions, p->count, sizeof(p->conditions[0]), compare_conditions);
}

int kv_path_choose(struct kv *kv, struct kv_txn_request *m)
{
    struct kv_path p = {0};
    int r;

    begin(&p, kv, m, &kv->arena);
    r = kv_path_step(&p);
    buf_fini(&p.cursor);
    return r;
}

struct kv_path *kv_path_new(struct kv *kv, struct bytes txn_request)
{
    struct kv_path *p = xcalloc(1, sizeof(*p));
    int outcome;

    txn_request.data = arena_copy(&p->arena, txn_request.data, txn_request.len);
    outcome = kv_decode_txn(txn_request, SIZE_MAX, &p->arena, &p->txn);
    assert(outcome == OUT_OK);
    begin(p, kv, &p->txn, &p->arena);
    return p;
}

void kv_path_free(struct kv_path *p)
{
    if (p == NULL)
        return;
    arena_fini(&p->arena);
    buf_fini(&p->cursor);
    free(p);
}
