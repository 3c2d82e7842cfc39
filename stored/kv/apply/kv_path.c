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
    struct kv_bounds bounds;
    struct bytes value;
    int64_t number;
    int32_t target, result;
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

static int order_of(int64_t a, int64_t b)
{
    return a < b ? -1 : a > b;
}

static int read_record(struct kv_path *p, struct subject *s, bool keep)
{
    int r;

    if (s->has_record)
        return 0;
    r = kv_version_load(p->kv, p->is_brief ? NULL : &p->loads, &s->version, keep);
    if (r < 0)
        return r;
    kv_loads_drop(&p->loads, true);
    s->has_record = true;
    p->work += (size_t)kv_record_cost(s->version.size);
    return kv_version_record(p->kv, NULL, &s->version, &s->record);
}

/* Returns whether the compare holds for one key, or a negative errno. */
static int test(struct kv_path *p, const struct kv_condition *c, struct subject *s)
{
    int64_t number = 0;
    int r = 0;

    switch (c->target) {
    case KV_TARGET_VALUE:
        if (s->entry == NULL)
            return false; /* a missing value is neither equal nor unequal */
        r = read_record(p, s, c->bounds.is_single);
        return r < 0 ? r : kv_compare_holds(bytes_cmp(s->record.value, c->value), c->result);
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
        return kv_compare_holds(0, c->result); /* etcd compares nothing then, and finds it equal */
    }
    return r < 0 ? r : kv_compare_holds(order_of(number, c->number), c->result);
}

/* Nobody asks for the results in a branch that is not taken, so its txns count as failed. */
static void drop_branch(const struct kv_op *ops, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (ops[i].type != KV_OP_TXN || ops[i].txn->is_dropped)
            continue;
        ops[i].txn->is_dropped = true;
        ops[i].txn->succeeded = false;
        drop_branch(ops[i].txn->success, ops[i].txn->success_count);
        drop_branch(ops[i].txn->failure, ops[i].txn->failure_count);
    }
}

static void note_result(struct kv_txn_request *m, bool has_held)
{
    if (!m->succeeded)
        return;
    m->succeeded = has_held;
    if (!has_held)
        drop_branch(m->success, m->success_count);
    else if (--m->compares_left == 0)
        drop_branch(m->failure, m->failure_count);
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
            r = test(p, c, &s);
        } else if (r && is_last && !c->has_key) {
            r = test(p, c, &(struct subject){0});
        }
        if (r < 0)
            return r;
        if (!r || is_last) {
            note_result(c->txn, r);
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
            r = -EAGAIN;
        } else {
            /* A repeated test has the same result. Opening again could begin the ranges too early. */
            r = visit(p, e, p->is_interrupted || open_conditions(p, e));
            p->is_interrupted = r == -EAGAIN;
        }
        if (r == -EAGAIN) {
            buf_clear(&p->cursor);
            buf_append_bytes(&p->cursor, kv_entry_key(e));
        }
        if (r < 0)
            return r;
        if (p->open_count > 0)
            kv_index_iter_next(&it);
    }
    return OUT_OK;
}

/* ---- the conditions ---- */

static struct kv_condition condition_of(struct kv_txn_request *m, struct bytes compare)
{
    struct kv_compare c;
    int outcome = kv_decode_compare(compare, &c);
    bool is_set = c.union_target == c.target; /* another member of the oneof: zero is meant */

    assert(outcome == OUT_OK);
    return (struct kv_condition){
        .bounds = kv_bounds(c.key, c.range_end),
        .value = is_set ? c.value : BYTES_EMPTY,
        .number = is_set ? c.number : 0,
        .target = c.target,
        .result = c.result,
        .txn = m,
    };
}

/* Counts the compares of a txn and its nested ones, and lists them if there is a list. */
static void collect(struct kv_path *p, struct kv_txn_request *m)
{
    m->succeeded = true;
    m->compares_left = m->compare_count;
    for (size_t i = 0; i < m->compare_count && p->conditions != NULL; i++)
        p->conditions[p->count + i] = condition_of(m, m->compares[i]);
    p->count += m->compare_count;
    for (size_t i = 0; i < m->success_count; i++)
        if (m->success[i].type == KV_OP_TXN)
            collect(p, m->success[i].txn);
    for (size_t i = 0; i < m->failure_count && m->compare_count > 0; i++)
        if (m->failure[i].type == KV_OP_TXN)
            collect(p, m->failure[i].txn);
}

/* Single keys come first: they may spare the ranges of their txn, or of a whole branch. */
static int compare_conditions(const void *pa, const void *pb)
{
    const struct kv_condition *a = pa, *b = pb;

    if (a->bounds.is_single != b->bounds.is_single)
        return a->bounds.is_single ? -1 : 1;
    return bytes_cmp(a->bounds.from, b->bounds.from);
}

/* After collect() has counted them. */
static void list_conditions(struct kv_path *p, struct kv_txn_request *m, struct arena *arena)
{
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
    struct kv_path p = {.kv = kv, .at = {kv->revision + 1, 0}, .is_brief = true};
    int r;

    collect(&p, m);
    if (p.count > kv->endings.keys_at_once)
        return -EAGAIN;
    list_conditions(&p, m, &kv->arena);
    r = kv_path_step(&p);
    buf_fini(&p.cursor);
    return r;
}

struct kv_path *kv_path_new(struct kv *kv, struct bytes txn_request)
{
    struct kv_path *p = xmalloc(sizeof(*p));
    int outcome;

    *p = (struct kv_path){.kv = kv, .at = {kv->revision + 1, 0}};
    p->loads.queue = kv->in_turn ? KV_QUEUE_WRITES : KV_QUEUE_READS;
    txn_request.data = arena_copy(&p->arena, txn_request.data, txn_request.len);
    outcome = kv_decode_txn(txn_request, SIZE_MAX, &p->arena, &p->txn);
    assert(outcome == OUT_OK);
    collect(p, &p->txn);
    list_conditions(p, &p->txn, &p->arena);
    return p;
}

void kv_path_free(struct kv_path *p)
{
    if (p == NULL)
        return;
    kv_loads_fini(&p->loads);
    arena_fini(&p->arena);
    buf_fini(&p->cursor);
    free(p);
}
