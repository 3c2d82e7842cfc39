#include "proxyd/forward/namespace.h"

#include <string.h>

#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/etcd/v3election.pb-c.h"
#include "lib/etcd/v3lock.pb-c.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"

enum { DEPTH_MAX = 200 }; /* messages in messages: a transaction in another one is two */

enum kind {
    NOTHING,
    KEY,     /* an empty one stays so: members refuse it */
    NAME,    /* of a lock or an election: none is the prefix alone */
    FIRST,   /* what a watch begins at: none is "\0", as for members */
    END,     /* of a range */
    KNOWN,   /* an answer's key: it has the prefix */
    LISTED,  /* likewise, but left out when it has not */
    MESSAGE, /* with a shape of its own */
};

enum { FIELDS_MAX = 5 };
struct shape {
    struct {
        uint32_t number;
        enum kind kind;
        const struct shape *shape;
    } fields[FIELDS_MAX];
};

/* ---- etcd's messages: rpc.proto, kv.proto, v3lock.proto, v3election.proto ---- */

static const struct shape txn_request, txn_response; /* they hold one another */

static const struct shape interval = {
    {{PB_RANGE_REQUEST__KEY, KEY, NULL}, {PB_RANGE_REQUEST__RANGE_END, END, NULL}}};
static const struct shape key_alone = {{{PB_PUT_REQUEST__KEY, KEY, NULL}}};
static const struct shape name_alone = {{{PB_LOCK_REQUEST__NAME, NAME, NULL}}};
static const struct shape watch_create = {
    {{PB_WATCH_CREATE_REQUEST__KEY, FIRST, NULL}, {PB_WATCH_CREATE_REQUEST__RANGE_END, END, NULL}}};
static const struct shape compare = {
    {{PB_COMPARE__KEY, KEY, NULL}, {PB_COMPARE__RANGE_END, END, NULL}}};
static const struct shape request_op = {{{PB_REQUEST_OP__REQUEST_RANGE, MESSAGE, &interval},
                                         {PB_REQUEST_OP__REQUEST_PUT, MESSAGE, &key_alone},
                                         {PB_REQUEST_OP__REQUEST_DELETE_RANGE, MESSAGE, &interval},
                                         {PB_REQUEST_OP__REQUEST_TXN, MESSAGE, &txn_request}}};
static const struct shape txn_request = {{{PB_TXN_REQUEST__COMPARE, MESSAGE, &compare},
                                          {PB_TXN_REQUEST__SUCCESS, MESSAGE, &request_op},
                                          {PB_TXN_REQUEST__FAILURE, MESSAGE, &request_op}}};

static const struct shape key_value = {{{PB_KEY_VALUE__KEY, KNOWN, NULL}}};
static const struct shape with_key_values = {
    {{PB_RANGE_RESPONSE__KVS, MESSAGE, &key_value}}}; /* Range, Put, Leader */
static const struct shape range_stream_response = {
    {{PB_RANGE_STREAM_RESPONSE__RANGE_RESPONSE, MESSAGE, &with_key_values}}};
static const struct shape delete_response = {
    {{PB_DELETE_RANGE_RESPONSE__PREV_KVS, MESSAGE, &key_value}}};
static const struct shape response_op = {
    {{PB_RESPONSE_OP__RESPONSE_RANGE, MESSAGE, &with_key_values},
     {PB_RESPONSE_OP__RESPONSE_PUT, MESSAGE, &with_key_values},
     {PB_RESPONSE_OP__RESPONSE_DELETE_RANGE, MESSAGE, &delete_response},
     {PB_RESPONSE_OP__RESPONSE_TXN, MESSAGE, &txn_response}}};
static const struct shape txn_response = {{{PB_TXN_RESPONSE__RESPONSES, MESSAGE, &response_op}}};
static const struct shape event = {
    {{PB_EVENT__KV, MESSAGE, &key_value}, {PB_EVENT__PREV_KV, MESSAGE, &key_value}}};
static const struct shape watch_response = {{{PB_WATCH_RESPONSE__EVENTS, MESSAGE, &event}}};
static const struct shape lease_response = {{{PB_LEASE_TIME_TO_LIVE_RESPONSE__KEYS, LISTED, NULL}}};

static const struct shape lock_response = {{{PB_LOCK_RESPONSE__KEY, KNOWN, NULL}}};
static const struct shape leader_key = {
    {{PB_LEADER_KEY__NAME, NAME, NULL}, {PB_LEADER_KEY__KEY, KEY, NULL}}};
static const struct shape with_leader_key = {
    {{PB_PROCLAIM_REQUEST__LEADER, MESSAGE, &leader_key}}}; /* Proclaim, Resign */
static const struct shape known_leader_key = {
    {{PB_LEADER_KEY__NAME, KNOWN, NULL}, {PB_LEADER_KEY__KEY, KNOWN, NULL}}};
static const struct shape campaign_response = {
    {{PB_CAMPAIGN_RESPONSE__LEADER, MESSAGE, &known_leader_key}}};

/* Every message with keys that a method with METHOD_NAMESPACE has. */
static const struct {
    const ProtobufCMessageDescriptor *type;
    const struct shape *shape;
} shapes[] = {
    {&etcdserverpb__range_request__descriptor, &interval},
    {&etcdserverpb__range_response__descriptor, &with_key_values},
    {&etcdserverpb__range_stream_response__descriptor, &range_stream_response},
    {&etcdserverpb__put_request__descriptor, &key_alone},
    {&etcdserverpb__put_response__descriptor, &with_key_values},
    {&etcdserverpb__delete_range_request__descriptor, &interval},
    {&etcdserverpb__delete_range_response__descriptor, &delete_response},
    {&etcdserverpb__txn_request__descriptor, &txn_request},
    {&etcdserverpb__txn_response__descriptor, &txn_response},
    {&etcdserverpb__watch_create_request__descriptor, &watch_create},
    {&etcdserverpb__watch_response__descriptor, &watch_response},
    {&etcdserverpb__lease_time_to_live_response__descriptor, &lease_response},
    {&v3lockpb__lock_request__descriptor, &name_alone},
    {&v3lockpb__lock_response__descriptor, &lock_response},
    {&v3lockpb__unlock_request__descriptor, &key_alone},
    {&v3electionpb__campaign_request__descriptor, &name_alone},
    {&v3electionpb__campaign_response__descriptor, &campaign_response},
    {&v3electionpb__proclaim_request__descriptor, &with_leader_key},
    {&v3electionpb__leader_request__descriptor, &name_alone},
    {&v3electionpb__leader_response__descriptor, &with_key_values},
    {&v3electionpb__resign_request__descriptor, &with_leader_key},
};

const struct shape *namespace_shape_of(const ProtobufCMessageDescriptor *type)
{
    for (size_t i = 0; i < ARRAY_LEN(shapes); i++)
        if (shapes[i].type == type)
            return shapes[i].shape;
    return NULL;
}

/* ---- one field ---- */

/* The first key behind all that begin with the prefix; "\0", no end, when there is none. */
static void put_edge(struct buf *out, uint32_t number, struct bytes prefix)
{
    size_t len = prefix.len;

    while (len > 0 && prefix.data[len - 1] == 0xff)
        len--;
    if (len == 0) {
        pb_put_message(out, number, BYTES_LIT("\0"));
        return;
    }
    pb_put_message(out, number, bytes_of(prefix.data, len));
    out->data[out->len - 1]++;
}

static void put_behind(struct buf *out, uint32_t number, struct bytes prefix, struct bytes key)
{
    pb_put_tag(out, number, PB_LENGTH);
    pb_put_varint(out, prefix.len + key.len);
    buf_append_bytes(out, prefix);
    buf_append_bytes(out, key);
}

static bool put_known(struct buf *out, uint32_t number, struct bytes prefix, struct bytes key)
{
    if (key.len < prefix.len || memcmp(key.data, prefix.data, prefix.len) != 0)
        return false;
    pb_put_message(out, number, bytes_of(key.data + prefix.len, key.len - prefix.len));
    return true;
}

/* ---- messages ---- */

static bool put_fields(const struct shape *shape, struct bytes prefix, struct bytes message,
                       unsigned int depth, struct buf *out);

/* An inner message is written behind room for the original's length, which most often fits. */
struct inner {
    size_t start, guess;
};

static struct inner begin_inner(struct buf *out, uint32_t number, size_t original_len)
{
    struct inner m = {.guess = pb_varint_size(original_len)};

    pb_put_tag(out, number, PB_LENGTH);
    m.start = out->len;
    (void)buf_reserve(out, m.guess);
    out->len += m.guess;
    return m;
}

static void end_inner(struct buf *out, struct inner m)
{
    size_t len = out->len - m.start - m.guess, size = pb_varint_size(len);

    (void)buf_reserve(out, 10);
    if (size != m.guess)
        memmove(out->data + m.start + size, out->data + m.start + m.guess, len);
    pb_store_varint(out->data + m.start, len);
    out->len = m.start + size + len;
}

static bool put_inner(const struct shape *shape, uint32_t number, struct bytes prefix,
                      struct bytes message, unsigned int depth, struct buf *out)
{
    struct inner m = begin_inner(out, number, message.len);

    if (!put_fields(shape, prefix, message, depth, out))
        return false;
    end_inner(out, m);
    return true;
}

static bool put_fields(const struct shape *shape, struct bytes prefix, struct bytes message,
                       unsigned int depth, struct buf *out)
{
    struct pb_reader r = pb_reader(message);
    bool ok = depth < DEPTH_MAX;
    bool seen[FIELDS_MAX] = {0};
    struct pb_field f;

    while (ok && pb_next(&r, &f)) {
        size_t i = 0;

        while (i < FIELDS_MAX && shape->fields[i].number != f.number)
            i++;
        if (i == FIELDS_MAX) {
            pb_put_field(out, &f);
            continue;
        }
        seen[i] = true;
        if (f.type != PB_LENGTH)
            return false;
        switch (shape->fields[i].kind) {
        case MESSAGE:
            ok = put_inner(shape->fields[i].shape, f.number, prefix, f.bytes, depth + 1, out);
            break;
        case KEY:
            put_behind(out, f.number, f.bytes.len == 0 ? BYTES_EMPTY : prefix, f.bytes);
            break;
        case NAME:
            put_behind(out, f.number, prefix, f.bytes);
            break;
        case FIRST:
            put_behind(out, f.number, prefix, f.bytes.len == 0 ? BYTES_LIT("\0") : f.bytes);
            break;
        case END:
            if (bytes_eq(f.bytes, BYTES_LIT("\0")))
                put_edge(out, f.number, prefix);
            else
                put_behind(out, f.number, f.bytes.len == 0 ? BYTES_EMPTY : prefix, f.bytes);
            break;
        case KNOWN:
            ok = put_known(out, f.number, prefix, f.bytes);
            break;
        case LISTED:
            (void)put_known(out, f.number, prefix, f.bytes);
            break;
        case NOTHING:
            break;
        }
    }
    for (size_t i = 0; i < FIELDS_MAX; i++)
        if (!seen[i] && (shape->fields[i].kind == NAME || shape->fields[i].kind == FIRST))
            put_behind(out, shape->fields[i].number, prefix,
                       shape->fields[i].kind == FIRST ? BYTES_LIT("\0") : BYTES_EMPTY);
    return ok && !r.bad;
}

bool namespace_translate(const struct shape *shape, struct bytes prefix, struct bytes message,
                         struct buf *out)
{
    return put_fields(shape, prefix, message, 0, out);
}

/* ---- a response in pieces ---- */

struct level { /* an inner message that has arrived in part */
    const struct shape *shape;
    size_t end; /* in the original */
    struct inner inner;
};

static size_t depth_of(const struct namespace_stream *s)
{
    return s->levels.len / sizeof(struct level);
}

/* Returns the size of a varint that is complete, or 0. */
static size_t peek_varint(struct bytes data, size_t at, uint64_t *ret)
{
    *ret = 0;
    for (size_t i = 0; i < 5 && at + i < data.len; i++) {
        *ret |= (uint64_t)(data.data[at + i] & 0x7f) << (7 * i);
        if (data.data[at + i] < 0x80)
            return i + 1;
    }
    return 0;
}

/* Enters the incomplete field that `data` begins with, if it has keys. Returns the bytes taken. */
static size_t descend(struct namespace_stream *s, const struct level *in, struct bytes data,
                      struct buf *out)
{
    uint64_t tag, len;
    size_t tag_size = peek_varint(data, 0, &tag), len_size = peek_varint(data, tag_size, &len);
    struct level next = {.end = s->taken + tag_size + len_size + len};

    if (tag_size == 0 || len_size == 0 || next.end > in->end || depth_of(s) == DEPTH_MAX)
        return 0;
    for (size_t i = 0; i < FIELDS_MAX; i++)
        if (tag == (in->shape->fields[i].number << 3 | PB_LENGTH))
            next.shape = in->shape->fields[i].shape;
    if (next.shape == NULL)
        return 0;
    next.inner = begin_inner(out, (uint32_t)(tag >> 3), len);
    buf_append(&s->levels, &next, sizeof(next));
    return tag_size + len_size;
}

bool namespace_feed(struct namespace_stream *s, const struct shape *shape, struct bytes prefix,
                    struct bytes data, struct buf *out)
{
    size_t at = 0;

    buf_append_bytes(&s->pending, data);
    while (s->pending.len > 0) {
        struct level in = {.shape = shape, .end = SIZE_MAX};
        struct bytes rest;
        struct pb_reader r;
        struct pb_field f;
        size_t len = 0;

        if (s->levels.len > 0)
            memcpy(&in, s->levels.data + s->levels.len - sizeof(in), sizeof(in));
        if (s->taken == in.end) {
            end_inner(out, in.inner);
            s->levels.len -= sizeof(in);
            continue;
        }
        rest = bytes_of(s->pending.data + at, MIN(s->pending.len - at, in.end - s->taken));
        for (r = pb_reader(rest); pb_next(&r, &f);)
            len = (size_t)(r.pos - rest.data);
        if (len > 0 &&
            !put_fields(in.shape, prefix, bytes_of(rest.data, len), (unsigned int)depth_of(s), out))
            return false;
        if (len == 0 && (len = descend(s, &in, rest, out)) == 0)
            break;
        at += len;
        s->taken += len;
    }
    buf_consume(&s->pending, at);
    return true;
}

bool namespace_stream_is_whole(const struct namespace_stream *s, size_t len)
{
    return s->taken == len && s->pending.len == 0 && s->levels.len == 0;
}

void namespace_stream_fini(struct namespace_stream *s)
{
    buf_fini(&s->pending);
    buf_fini(&s->levels);
    s->taken = 0;
}
