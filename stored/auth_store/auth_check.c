#include "stored/auth_store/auth_check.h"

#include <stddef.h>
#include "lib/etcd/kv_check.h"
#include "lib/etcd/txn_checks.h"
#include "lib/proto/outcome.h"
#include "lib/util/sim_bug.h"
#include "stored/auth_store/auth_store.h"

static int check_keys(const struct auth_store *a, struct auth_user *user, const struct auth_op *op)
{
    const struct auth_ranges *ranges = auth_store_ranges(a, user, op->type == AUTH_OP_WRITE);

    return auth_ranges_covers(ranges, op->key, op->range_end) ? OUT_OK : OUT_PERMISSION_DENIED;
}

int auth_check(const struct auth_store *a, const struct auth_identity *who,
               const struct auth_op *op)
{
    bool wants_keys = op->type == AUTH_OP_READ || op->type == AUTH_OP_WRITE;
    struct auth_user *user;

    if (!a->enabled)
        return OUT_OK;
    if (who->name.len == 0)
        return OUT_USER_EMPTY;
    if (wants_keys && who->revision < a->revision && !SIM_BUG(AUTH_OLD_RIGHTS))
        return OUT_AUTH_OLD_REVISION;
    user = auth_store_user(a, who->name);
    if (user == NULL || op->type == AUTH_OP_REFUSED)
        return OUT_PERMISSION_DENIED;
    if (op->type == AUTH_OP_USER || auth_user_is_root(user))
        return OUT_OK;
    if (wants_keys && !(who->denies_empty_ranges && kv_range_is_empty(op->key, op->range_end)))
        return check_keys(a, user, op);
    return OUT_PERMISSION_DENIED;
}

static int check_read(const struct auth_store *a, const struct auth_identity *who, struct bytes key,
                      struct bytes range_end)
{
    return auth_check(a, who, &(struct auth_op){AUTH_OP_READ, key, range_end});
}

static int check_write(const struct auth_store *a, const struct auth_identity *who,
                       struct bytes key, struct bytes range_end)
{
    return auth_check(a, who, &(struct auth_op){AUTH_OP_WRITE, key, range_end});
}

/* ---- leases ---- */

struct lease_visit {
    const struct auth_store *a;
    const struct auth_identity *who;
    enum auth_op_type type;
    int outcome;
};

static bool visit_lease_key(void *visitor, struct bytes key)
{
    struct lease_visit *v = visitor;

    v->outcome = auth_check(v->a, v->who, &(struct auth_op){v->type, key, BYTES_EMPTY});
    return v->outcome == OUT_OK;
}

int auth_check_lease_keys(const struct auth_store *a, const struct auth_identity *who,
                          int64_t lease, enum auth_op_type type,
                          const struct auth_lease_keys *leases)
{
    struct lease_visit v = {.a = a, .who = who, .type = type, .outcome = OUT_OK};
    struct auth_op all = {.type = type};

    if (!a->enabled)
        return OUT_OK;
    /* Members may have different spans, so a span only ever spares a walk that would succeed. */
    if (leases->span != NULL && leases->span(leases->user, lease, &all.key, &all.range_end) &&
        auth_check(a, who, &all) == OUT_OK)
        return OUT_OK;
    leases->each(leases->user, lease, visit_lease_key, &v);
    return v.outcome;
}

int auth_check_lease(const struct auth_store *a, const struct auth_identity *who, int64_t lease,
                     enum auth_op_type type, const struct auth_lease_keys *leases)
{
    /* also a lease without keys, or one that does not exist, is nothing for strangers */
    int outcome = auth_check(a, who, &(struct auth_op){.type = AUTH_OP_USER});

    return outcome == OUT_OK ? auth_check_lease_keys(a, who, lease, type, leases) : outcome;
}

/* ---- requests ---- */

int auth_check_range(const struct auth_store *a, const struct auth_identity *who,
                     const struct kv_range_request *m)
{
    return check_read(a, who, m->key, m->range_end);
}

int auth_check_put(const struct auth_store *a, const struct auth_identity *who,
                   const struct kv_put_request *m, const struct auth_lease_keys *leases)
{
    int outcome = check_write(a, who, m->key, BYTES_EMPTY);

    if (outcome == OUT_OK && m->lease != 0)
        outcome = auth_check_lease(a, who, m->lease, AUTH_OP_WRITE, leases);
    if (outcome == OUT_OK && m->prev_kv)
        outcome = check_read(a, who, m->key, BYTES_EMPTY);
    return outcome;
}

int auth_check_delete(const struct auth_store *a, const struct auth_identity *who,
                      const struct kv_delete_request *m)
{
    int outcome = check_write(a, who, m->key, m->range_end);

    if (outcome == OUT_OK && m->prev_kv)
        outcome = check_read(a, who, m->key, m->range_end);
    return outcome;
}

static int check_ops(const struct auth_store *a, const struct auth_identity *who,
                     const struct kv_op *ops, size_t count, const struct auth_lease_keys *leases,
                     uint64_t omitted)
{
    struct kv_range_request range;
    struct kv_put_request put;
    struct kv_delete_request delete_range;
    int outcome = OUT_OK;

    for (size_t i = 0; i < count && outcome == OUT_OK; i++) {
        switch (ops[i].type) {
        case KV_OP_RANGE:
            outcome = kv_decode_range(ops[i].request, &range);
            if (outcome == OUT_OK)
                outcome = auth_check_range(a, who, &range);
            break;
        case KV_OP_PUT:
            outcome = kv_decode_put(ops[i].request, &put);
            if (outcome == OUT_OK)
                outcome = omitted & TXN_CHECK_PUT_OPTIONS
                              ? check_write(a, who, put.key, BYTES_EMPTY)
                              : auth_check_put(a, who, &put, leases);
            break;
        case KV_OP_DELETE:
            outcome = kv_decode_delete(ops[i].request, &delete_range);
            if (outcome == OUT_OK)
                outcome = auth_check_delete(a, who, &delete_range);
            break;
        case KV_OP_TXN:
            if (!(omitted & TXN_CHECK_NESTED))
                outcome = auth_check_txn_content(a, who, ops[i].txn, leases, omitted);
            break;
        case KV_OP_NONE:
            outcome = OUT_PERMISSION_DENIED;
            break;
        }
    }
    return outcome;
}

int auth_check_txn(const struct auth_store *a, const struct auth_identity *who,
                   const struct kv_txn_request *m, const struct auth_lease_keys *leases)
{
    /* one without any operation still tells the revision */
    int outcome = auth_check(a, who, &(struct auth_op){.type = AUTH_OP_USER});

    return outcome == OUT_OK && a->enabled ? auth_check_txn_content(a, who, m, leases, 0) : outcome;
}

int auth_check_txn_content(const struct auth_store *a, const struct auth_identity *who,
                           const struct kv_txn_request *m, const struct auth_lease_keys *leases,
                           uint64_t omitted)
{
    struct kv_compare compare;
    int outcome = OUT_OK;

    for (size_t i = 0; i < m->compare_count && outcome == OUT_OK; i++) {
        outcome = kv_decode_compare(m->compares[i], &compare);
        if (outcome == OUT_OK)
            outcome = check_read(a, who, compare.key, compare.range_end);
    }
    if (outcome == OUT_OK)
        outcome = check_ops(a, who, m->success, m->success_count, leases, omitted);
    if (outcome == OUT_OK)
        outcome = check_ops(a, who, m->failure, m->failure_count, leases, omitted);
    return outcome;
}
