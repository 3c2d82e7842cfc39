/* See request_keys.h. */
#include "lib/api/request_keys.h"

#include "lib/etcd/fields.h"
#include "lib/etcd/kv_check.h"
#include "lib/wire/pb.h"

/* Where a message has its key. Field number 0 stands for a field that it does not have. */
struct layout {
    enum request_key_use use;
    uint32_t key, range_end, lease, ignore_lease, ignore_value;
    uint32_t within; /* the field of the request that holds this message */
};

static const struct layout layouts[ETCD_METHOD_COUNT] = {
    [ETCD_METHOD_range] = {REQUEST_KEY_READ, .key = PB_RANGE_REQUEST__KEY,
                           .range_end = PB_RANGE_REQUEST__RANGE_END},
    [ETCD_METHOD_range_stream] = {REQUEST_KEY_READ, .key = PB_RANGE_REQUEST__KEY,
                                  .range_end = PB_RANGE_REQUEST__RANGE_END},
    [ETCD_METHOD_put] = {REQUEST_KEY_PUT, .key = PB_PUT_REQUEST__KEY,
                         .lease = PB_PUT_REQUEST__LEASE,
                         .ignore_lease = PB_PUT_REQUEST__IGNORE_LEASE,
                         .ignore_value = PB_PUT_REQUEST__IGNORE_VALUE},
    [ETCD_METHOD_delete] = {REQUEST_KEY_DELETE, .key = PB_DELETE_RANGE_REQUEST__KEY,
                            .range_end = PB_DELETE_RANGE_REQUEST__RANGE_END},
    [ETCD_METHOD_watch] = {REQUEST_KEY_READ, .key = PB_WATCH_CREATE_REQUEST__KEY,
                           .range_end = PB_WATCH_CREATE_REQUEST__RANGE_END,
                           .within = PB_WATCH_REQUEST__CREATE_REQUEST},
    [ETCD_METHOD_lock] = {REQUEST_KEY_LOCK, .key = PB_LOCK_REQUEST__NAME,
                          .lease = PB_LOCK_REQUEST__LEASE},
    [ETCD_METHOD_unlock] = {REQUEST_KEY_DELETE, .key = PB_UNLOCK_REQUEST__KEY},
    [ETCD_METHOD_campaign] = {REQUEST_KEY_LOCK, .key = PB_CAMPAIGN_REQUEST__NAME,
                              .lease = PB_CAMPAIGN_REQUEST__LEASE},
    [ETCD_METHOD_proclaim] = {REQUEST_KEY_PUT, .key = PB_LEADER_KEY__KEY,
                              .lease = PB_LEADER_KEY__LEASE, .within = PB_PROCLAIM_REQUEST__LEADER},
    [ETCD_METHOD_leader] = {REQUEST_KEY_READ, .key = PB_LEADER_REQUEST__NAME},
    [ETCD_METHOD_observe] = {REQUEST_KEY_READ, .key = PB_LEADER_REQUEST__NAME},
    [ETCD_METHOD_resign] = {REQUEST_KEY_DELETE, .key = PB_LEADER_KEY__KEY,
                            .within = PB_RESIGN_REQUEST__LEADER},
};

static const struct layout comparison = {REQUEST_KEY_READ, .key = PB_COMPARE__KEY,
                                         .range_end = PB_COMPARE__RANGE_END};

/* The walking functions return false once the visitor has. */
static bool walk_message(const struct layout *layout, struct bytes message,
                         const struct request_key_visitor *v)
{
    struct request_key key = {.use = layout->use, .is_comparison = layout == &comparison};
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == layout->key && f.type == PB_LENGTH)
            key.key = f.bytes;
        else if (f.number == layout->range_end && f.type == PB_LENGTH)
            key.range_end = f.bytes;
        else if (f.number == layout->lease && f.type == PB_VARINT)
            key.lease = (int64_t)f.value;
        else if (f.number == layout->ignore_lease && f.type == PB_VARINT)
            key.keeps_lease = f.value != 0;
        else if (f.number == layout->ignore_value && f.type == PB_VARINT)
            key.keeps_value = f.value != 0;
    }
    return v->visit(v->user, &key);
}

static bool walk_txn(struct bytes txn, unsigned int depth, const struct request_key_visitor *v);

static bool walk_op(struct bytes op, unsigned int depth, const struct request_key_visitor *v)
{
    struct pb_reader r = pb_reader(op);
    struct pb_field f, last = {0};

    while (pb_next(&r, &f))
        if (f.number <= PB_REQUEST_OP__REQUEST_TXN && f.type == PB_LENGTH)
            last = f;
    switch (last.number) {
    case PB_REQUEST_OP__REQUEST_RANGE:
        return walk_message(&layouts[ETCD_METHOD_range], last.bytes, v);
    case PB_REQUEST_OP__REQUEST_PUT:
        return walk_message(&layouts[ETCD_METHOD_put], last.bytes, v);
    case PB_REQUEST_OP__REQUEST_DELETE_RANGE:
        return walk_message(&layouts[ETCD_METHOD_delete], last.bytes, v);
    case PB_REQUEST_OP__REQUEST_TXN: /* A member refuses deeper nesting. */
        return depth > KV_TXN_DEPTH_MAX || walk_txn(last.bytes, depth + 1, v);
    default:
        return true;
    }
}

static bool walk_txn(struct bytes txn, unsigned int depth, const struct request_key_visitor *v)
{
    enum request_branches branches = v->choose != NULL ? v->choose(v->user) : REQUEST_BOTH;
    struct pb_reader r = pb_reader(txn);
    struct pb_field f;
    bool continues = true;

    while (continues && pb_next(&r, &f)) {
        if (f.type != PB_LENGTH)
            continue;
        if (f.number == PB_TXN_REQUEST__COMPARE)
            continues = walk_message(&comparison, f.bytes, v);
        else if ((f.number == PB_TXN_REQUEST__SUCCESS && (branches & REQUEST_SUCCESS) != 0) ||
                 (f.number == PB_TXN_REQUEST__FAILURE && (branches & REQUEST_FAILURE) != 0))
            continues = walk_op(f.bytes, depth, v);
    }
    return continues;
}

void request_keys_walk(const struct etcd_method *method, struct bytes message,
                       const struct request_key_visitor *visitor)
{
    const struct layout *layout = &layouts[method->index];

    if (layout->within != 0) {
        message = pb_find_bytes(message, layout->within);
        if (message.data == NULL)
            return;
    }
    if (method->index == ETCD_METHOD_txn)
        walk_txn(message, 0, visitor);
    else if (layout->key != 0)
        walk_message(layout, message, visitor);
}

static bool choose_key(void *user, const struct request_key *key)
{
    struct request_key *chosen = user;

    if (chosen->key.len == 0 || key->use != REQUEST_KEY_READ)
        *chosen = *key;
    return key->use == REQUEST_KEY_READ;
}

struct request_key request_keys_main(const struct etcd_method *method, struct bytes message)
{
    struct request_key chosen = {0};

    request_keys_walk(method, message,
                      &(struct request_key_visitor){.visit = choose_key, .user = &chosen});
    return chosen;
}
