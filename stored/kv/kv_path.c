/*
 * Evaluates the compares of a txn, which choose its path through the nested txns. All see the state
 * before the txn. A compare may cover millions of keys, so the work is done in slices.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/proto/outcome.h"
#include "lib/util/xmalloc.h"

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

/* One key; e NULL: it does not exist. Returns whether the compare holds, or a negative errno. */
static int compare_key(struct kv_path *p, const struct kv_compare *c, const struct kv_entry *e,
                       const struct kv_version *v)
{
    bool is_set = c->union_target == c->target; /* another member of the oneof: zero is meant */
    struct kv_record record;
    int64_t number = 0;
    int r = 0;

    switch (c->target) {
    case KV_TARGET_VALUE:
        if (e == NULL)
            return false; /* a missing value is neither equal nor unequal */
        p->work += (size_t)kv_record_cost(v->size);
        r = kv_version_record(p->kv, v, c->range_end.len == 0, &record);
        return r < 0 ? r
                     : holds(bytes_cmp(record.value, is_set ? c->value : BYTES_EMPTY), c->result);
    case KV_TARGET_VERSION:
        number = v->version;
        break;
    case KV_TARGET_CREATE:
        number = v->create_revision;
        break;
    case KV_TARGET_MOD:
        number = v->main;
        break;
    case KV_TARGET_LEASE:
        r = e != NULL ? kv_version_lease(p->kv, e, v, &number) : 0;
        break;
    default:
        return holds(0, c->result); /* etcd compares nothing then, and finds it equal */
    }
    return r < 0 ? r : holds(order_of(number, is_set ? c->number : 0), c->result);
}

/* Returns as compare_key does, or -EAGAIN. */
static int compare(struct kv_path *p, const struct kv_compare *c)
{
    struct kv_bounds bounds = kv_bounds(c->key, c->range_end);
    struct kv_index_iter it;
    const struct kv_entry *e;
    struct kv_version v;
    int r = true;

    kv_index_seek(&p->kv->index, p->cursor.len > 0 ? buf_bytes(&p->cursor) : c->key, &it);
    buf_clear(&p->cursor);
    for (; (e = kv_index_iter_get(&it)) != NULL && !kv_bounds_past(&bounds, kv_entry_key(e));
         kv_index_iter_next(&it)) {
        if (p->work++ >= p->kv->endings.keys_at_once) {
            buf_append_bytes(&p->cursor, kv_entry_key(e));
            return -EAGAIN;
        }
        if (!kv_version_at(p->kv, e, p->at, &v))
            continue;
        p->has_key = true;
        r = compare_key(p, c, e, &v);
        if (r != true || bounds.is_single)
            break;
    }
    if (!p->has_key)
        r = compare_key(p, c, NULL, &(struct kv_version){0});
    p->has_key = false;
    return r;
}

/* Notes the txns in the chosen branch, and moves on to one that is noted. */
static void next_txn(struct kv_path *p)
{
    size_t count;
    const struct kv_op *ops = kv_txn_branch(p->current, &count);

    for (size_t i = 0; i < count; i++)
        if (ops[i].type == KV_OP_TXN)
            buf_append(&p->nested, &ops[i].txn, sizeof(ops[i].txn));
    p->current = NULL;
    p->compare = 0;
    if (p->nested.len > 0) {
        p->nested.len -= sizeof(p->current);
        memcpy(&p->current, p->nested.data + p->nested.len, sizeof(p->current));
    }
}

int kv_path_step(struct kv_path *p)
{
    for (p->work = 0; p->current != NULL; next_txn(p)) {
        int r = true;

        for (; r == true && p->compare < p->current->compare_count; p->compare++) {
            struct kv_compare c;
            int outcome = kv_decode_compare(p->current->compares[p->compare], &c);

            if (outcome != OUT_OK)
                return outcome;
            r = compare(p, &c);
            if (r < 0)
                return r;
        }
        p->current->succeeded = r;
    }
    return OUT_OK;
}

int kv_path_choose(struct kv *kv, struct kv_txn_request *m)
{
    struct kv_path p = {.kv = kv, .at = {kv->revision + 1, 0}, .current = m};
    int r = kv_path_step(&p);

    buf_fini(&p.nested);
    buf_fini(&p.cursor);
    return r;
}

struct kv_path *kv_path_new(struct kv *kv, struct bytes txn_request)
{
    struct kv_path *p = xmalloc(sizeof(*p));
    int outcome;

    *p = (struct kv_path){.kv = kv, .at = {kv->revision + 1, 0}, .current = &p->txn};
    txn_request.data = arena_copy(&p->arena, txn_request.data, txn_request.len);
    outcome = kv_decode_txn(txn_request, SIZE_MAX, &p->arena, &p->txn);
    assert(outcome == OUT_OK);
    return p;
}

void kv_path_free(struct kv_path *p)
{
    if (p == NULL)
        return;
    arena_fini(&p->arena);
    buf_fini(&p->nested);
    buf_fini(&p->cursor);
    free(p);
}
