/*
 * The overlap rule of a txn: no key is put twice, and no put lies in a deleted range, unless the two
 * are in different branches of one nested txn, of which only one is executed.
 *
 * The ops are walked in the order in which etcd's checkIntervals compares them: of a list first its own
 * deletes, then its nested txns, then its own puts. What was passed is in force, and a put is refused
 * when it meets something in force. Of a nested txn's two branches the one with fewer keys goes first
 * and is out of force while the other is walked; so an op is taken out and back in only when it is in
 * the smaller half, at most log n times however deep it is nested.
 *
 * Keys that are put are numbered in their order. A delete then covers a run of numbers, and a Fenwick
 * tree knows how many deletes in force cover one.
 */
#include "lib/etcd/kv_check.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

struct put_key {
    uint64_t prefix; /* the first eight bytes: most comparisons end with them */
    struct bytes key;
    struct kv_op *op;
};

/* One op that was passed: a put of the key `from`, or a delete of [from, to). */
struct passed {
    uint32_t from, to; /* equal: a put */
};

struct overlap {
    struct put_key *keys; /* each key once, in order */
    size_t put_count, delete_count, key_count;
    struct passed *passed;
    size_t passed_count;
    uint32_t *puts;    /* by key number: puts in force */
    uint32_t *fenwick; /* [1..key_count]: deletes in force, as differences modulo 2^32 */
    size_t deletes;    /* in force */
    size_t steps;      /* calls of change() */
};

static uint64_t prefix_of(struct bytes key)
{
    uint64_t prefix = 0;

    for (size_t i = 0; i < sizeof(prefix); i++)
        prefix = prefix << 8 | (i < key.len ? key.data[i] : 0);
    return prefix;
}

static int key_cmp(const struct put_key *a, uint64_t prefix, struct bytes key)
{
    if (a->prefix != prefix)
        return a->prefix < prefix ? -1 : 1;
    return bytes_cmp(a->key, key);
}

static int put_key_cmp(const void *pa, const void *pb)
{
    const struct put_key *b = pb;

    return key_cmp(pa, b->prefix, b->key);
}

/* Puts and deletes below the list; says of each nested txn which branch has fewer. */
static size_t count_keys(struct overlap *o, struct kv_op *ops, size_t count)
{
    size_t sum = 0;

    for (size_t i = 0; i < count; i++) {
        struct kv_txn_request *txn = ops[i].txn;
        size_t success, failure;

        switch (ops[i].type) {
        case KV_OP_PUT:
            o->put_count++;
            sum++;
            break;
        case KV_OP_DELETE:
            o->delete_count++;
            sum++;
            break;
        case KV_OP_TXN:
            success = count_keys(o, txn->success, txn->success_count);
            failure = count_keys(o, txn->failure, txn->failure_count);
            txn->failure_is_smaller = failure < success;
            sum += success + failure;
            break;
        case KV_OP_RANGE:
        case KV_OP_NONE:
            break;
        }
    }
    return sum;
}

static void collect_keys(struct overlap *o, struct kv_op *ops, size_t count)
{
    struct kv_put_request put;

    for (size_t i = 0; i < count; i++) {
        if (ops[i].type == KV_OP_PUT) {
            kv_decode_put(ops[i].request, &put);
            o->keys[o->key_count++] = (struct put_key){prefix_of(put.key), put.key, &ops[i]};
        } else if (ops[i].type == KV_OP_TXN) {
            collect_keys(o, ops[i].txn->success, ops[i].txn->success_count);
            collect_keys(o, ops[i].txn->failure, ops[i].txn->failure_count);
        }
    }
}

/* Gives every put the number of its key, and leaves each key once. */
static void number_keys(struct overlap *o)
{
    size_t count = 0;

    qsort(o->keys, o->key_count, sizeof(*o->keys), put_key_cmp);
    for (size_t i = 0; i < o->key_count; i++) {
        if (count == 0 || put_key_cmp(&o->keys[count - 1], &o->keys[i]) != 0)
            o->keys[count++] = o->keys[i];
        o->keys[i].op->key_number = (uint32_t)(count - 1);
    }
    o->key_count = count;
}

/* The number of the first key that is not before this one. */
static uint32_t first_not_before(const struct overlap *o, struct bytes key)
{
    uint64_t prefix = prefix_of(key);
    size_t from = 0, to = o->key_count;

    while (from < to) {
        size_t mid = from + (to - from) / 2;

        if (key_cmp(&o->keys[mid], prefix, key) < 0)
            from = mid + 1;
        else
            to = mid;
    }
    return (uint32_t)from;
}

/*
 * The keys inside a delete's range, as etcd's check sees it: it takes the end "\0" for a key like any
 * other, so a delete "from key on" lies before its beginning and meets no put, also none that it
 * deletes. Such a txn is accepted, and its ops take effect in their order.
 */
static struct passed covered_keys(const struct overlap *o, struct bytes delete_request)
{
    struct kv_delete_request m;
    struct passed p;

    kv_decode_delete(delete_request, &m);
    p.from = first_not_before(o, m.key);
    if (m.range_end.len != 0)
        p.to = MAX(p.from, first_not_before(o, m.range_end));
    else
        p.to = p.from + (p.from < o->key_count && bytes_eq(o->keys[p.from].key, m.key));
    return p;
}

static void fenwick_add(struct overlap *o, size_t key, uint32_t delta)
{
    for (size_t i = key + 1; i <= o->key_count; i += i & (~i + 1))
        o->fenwick[i] += delta;
}

static bool is_deleted(const struct overlap *o, size_t key)
{
    uint32_t sum = 0;

    if (o->deletes == 0)
        return false;
    for (size_t i = key + 1; i > 0; i -= i & (~i + 1))
        sum += o->fenwick[i];
    return sum != 0;
}

/* delta: 1 into force, -1 out of it */
static void change(struct overlap *o, struct passed p, int delta)
{
    o->steps++;
    if (p.from == p.to) {
        o->puts[p.from] += (uint32_t)delta;
        return;
    }
    o->deletes += (size_t)delta;
    fenwick_add(o, p.from, (uint32_t)delta);
    fenwick_add(o, p.to, (uint32_t)-delta);
}

static void pass(struct overlap *o, struct passed p)
{
    assert(o->passed_count < o->put_count + o->delete_count);
    o->passed[o->passed_count++] = p;
    change(o, p, 1);
}

static bool walk(struct overlap *o, const struct kv_op *ops, size_t count);

static bool walk_txn(struct overlap *o, const struct kv_txn_request *txn)
{
    size_t from = o->passed_count, to;
    bool failure_first = txn->failure_is_smaller;

    if (!(failure_first ? walk(o, txn->failure, txn->failure_count)
                        : walk(o, txn->success, txn->success_count)))
        return false;
    to = o->passed_count;
    for (size_t i = from; i < to; i++)
        change(o, o->passed[i], -1);
    if (!(failure_first ? walk(o, txn->success, txn->success_count)
                        : walk(o, txn->failure, txn->failure_count)))
        return false;
    for (size_t i = from; i < to; i++)
        change(o, o->passed[i], 1);
    return true;
}

/* False when a put meets something in force; else everything below the list is in force. */
static bool walk(struct overlap *o, const struct kv_op *ops, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (ops[i].type == KV_OP_DELETE) {
            struct passed p = covered_keys(o, ops[i].request);

            if (p.from != p.to)
                pass(o, p);
        }
    }
    for (size_t i = 0; i < count; i++)
        if (ops[i].type == KV_OP_TXN && !walk_txn(o, ops[i].txn))
            return false;
    for (size_t i = 0; i < count; i++) {
        uint32_t key = ops[i].key_number;

        if (ops[i].type != KV_OP_PUT)
            continue;
        if (o->puts[key] != 0 || is_deleted(o, key))
            return false;
        pass(o, (struct passed){key, key});
    }
    return true;
}

static int check_list(struct kv_op *ops, size_t count, size_t *steps)
{
    struct overlap o = {0};
    bool ok = true;

    count_keys(&o, ops, count);
    if (o.put_count == 0 || o.put_count + o.delete_count < 2)
        return OUT_OK;
    assert(o.put_count < UINT32_MAX); /* of a message that is far smaller */
    o.keys = xreallocarray(NULL, o.put_count, sizeof(*o.keys));
    collect_keys(&o, ops, count);
    number_keys(&o);
    if (o.key_count < o.put_count || o.delete_count > 0) {
        o.passed = xreallocarray(NULL, o.put_count + o.delete_count, sizeof(*o.passed));
        o.puts = xcalloc(o.key_count, sizeof(*o.puts));
        o.fenwick = xcalloc(o.key_count + 1, sizeof(*o.fenwick));
        ok = walk(&o, ops, count);
    }
    *steps += o.steps;
    free(o.keys);
    free(o.passed);
    free(o.puts);
    free(o.fenwick);
    return ok ? OUT_OK : OUT_DUPLICATE_KEY;
}

int kv_check_overlap_steps(struct kv_txn_request *m, size_t *ret_steps)
{
    int outcome;

    *ret_steps = 0;
    outcome = check_list(m->success, m->success_count, ret_steps);
    return outcome != OUT_OK ? outcome : check_list(m->failure, m->failure_count, ret_steps);
}

int kv_check_overlap(struct kv_txn_request *m)
{
    size_t steps;

    return kv_check_overlap_steps(m, &steps);
}
