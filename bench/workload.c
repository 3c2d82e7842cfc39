/*
 * Keys are "bench/" and twelve digits; the range of all of them is ["bench/", "bench0").
 * Field numbers: etcd rpc.proto.
 */
#include "bench/workload.h"

#include <assert.h>
#include <string.h>
#include "lib/etcd/fields.h"
#include "lib/grpc/grpc_frame.h"
#include "lib/wire/pb.h"

#define KEY_PREFIX "bench/"
#define KEY_END "bench0"
#define PATH_PUT "/etcdserverpb.KV/Put"
#define PATH_RANGE "/etcdserverpb.KV/Range"
#define PATH_TXN "/etcdserverpb.KV/Txn"
#define PATH_GRANT "/etcdserverpb.Lease/LeaseGrant"

enum {
    KEY_DIGITS = 12,
    FILL_PUTS_MAX = 100,
    FILL_BYTES = 1 << 20, /* of values in a transaction; servers take 1.5 MiB */
    NOISE_BYTES = 4 << 20,
    REVISION_BYTES = 6, /* a varint of fixed length */
};

static const char *const names[WORKLOAD_KINDS] = {
    "put",        "put-one",   "get",   "get-serializable", "range",           "count",
    "txn",        "update",    "mixed", "lease-grant",      "lease-keepalive", "watch-fanout",
    "watch-idle", "apiserver", "fill",
};

const char *workload_name(enum workload_kind kind)
{
    return names[kind];
}

bool workload_parse(const char *name, enum workload_kind *ret)
{
    for (int i = 0; i < WORKLOAD_KINDS; i++) {
        if (strcmp(names[i], name) == 0) {
            *ret = (enum workload_kind)i;
            return true;
        }
    }
    return false;
}

static size_t fill_puts(const struct workload_options *o)
{
    size_t fitting = MAX(FILL_BYTES / MAX(o->value_bytes, 1U), 1U);
    size_t distinct = MIN(o->key_space, (uint64_t)FILL_PUTS_MAX);

    return MIN(fitting, distinct); /* A transaction must not put a key twice. */
}

static struct bytes zero_key(void)
{
    return BYTES_LIT(KEY_PREFIX "000000000000");
}

static void put_put(struct buf *b, size_t value_bytes)
{
    CLEANUP(buf_fini) struct buf value = BUF_INIT;

    for (size_t i = 0; i < value_bytes; i++)
        buf_append_u8(&value, (uint8_t)('a' + i % 26));
    pb_put_bytes(b, PB_PUT_REQUEST__KEY, zero_key());
    pb_put_bytes(b, PB_PUT_REQUEST__VALUE, buf_bytes(&value));
}

/* RequestOp with request_put, as field `field` of a TxnRequest. */
static void put_put_op(struct buf *b, uint32_t field, size_t value_bytes)
{
    CLEANUP(buf_fini) struct buf put = BUF_INIT;
    CLEANUP(buf_fini) struct buf op = BUF_INIT;

    put_put(&put, value_bytes);
    pb_put_message(&op, PB_REQUEST_OP__REQUEST_PUT, buf_bytes(&put));
    pb_put_message(b, field, buf_bytes(&op));
}

static void put_txn(struct buf *b, size_t value_bytes)
{
    CLEANUP(buf_fini) struct buf compare = BUF_INIT;

    pb_put_u64(&compare, PB_COMPARE__RESULT, 1); /* GREATER, target VERSION */
    pb_put_bytes(&compare, PB_COMPARE__KEY, zero_key());
    pb_put_tag(&compare, PB_COMPARE__VERSION,
               PB_VARINT); /* than 0: present although it is the default */
    pb_put_varint(&compare, 0);
    pb_put_message(b, PB_TXN_REQUEST__COMPARE, buf_bytes(&compare));
    put_put_op(b, PB_TXN_REQUEST__SUCCESS, value_bytes);
    put_put_op(b, PB_TXN_REQUEST__FAILURE, value_bytes);
}

static void put_range(struct buf *b, const struct workload_options *o, enum workload_kind kind)
{
    if (kind == WORKLOAD_COUNT)
        pb_put_bytes(b, PB_RANGE_REQUEST__KEY, BYTES_LIT(KEY_PREFIX));
    else
        pb_put_bytes(b, PB_RANGE_REQUEST__KEY, zero_key());
    if (kind == WORKLOAD_COUNT || kind == WORKLOAD_RANGE)
        pb_put_bytes(b, PB_RANGE_REQUEST__RANGE_END, BYTES_LIT(KEY_END));
    if (kind == WORKLOAD_RANGE)
        pb_put_u64(b, PB_RANGE_REQUEST__LIMIT, o->range_limit);
    pb_put_bool(b, PB_RANGE_REQUEST__SERIALIZABLE, kind == WORKLOAD_GET_SERIALIZABLE);
    pb_put_bool(b, PB_RANGE_REQUEST__COUNT_ONLY, kind == WORKLOAD_COUNT);
}

/* Kubernetes compares mod_revision with the one it has read. WORKLOAD_UPDATE decodes no responses, so its
 * comparison is "greater than 0", which costs the same and holds for every key after --fill. Returns
 * where the comparison ends. */
static size_t put_update(struct buf *b, const struct workload_options *o)
{
    CLEANUP(buf_fini) struct buf compare = BUF_INIT;
    CLEANUP(buf_fini) struct buf get = BUF_INIT;
    CLEANUP(buf_fini) struct buf op = BUF_INIT;
    size_t compare_end;

    pb_put_u64(&compare, PB_COMPARE__RESULT, o->kind == WORKLOAD_UPDATE); /* GREATER or EQUAL */
    pb_put_u64(&compare, PB_COMPARE__TARGET, 2);                          /* MOD */
    pb_put_bytes(&compare, PB_COMPARE__KEY, zero_key());
    pb_put_tag(&compare, PB_COMPARE__MOD_REVISION, PB_VARINT);
    for (int i = 1; o->kind == WORKLOAD_APISERVER && i < REVISION_BYTES; i++)
        buf_append_u8(&compare, 0x80);
    pb_put_varint(&compare, 0);
    pb_put_message(b, PB_TXN_REQUEST__COMPARE, buf_bytes(&compare));
    compare_end = b->len;
    put_put_op(b, PB_TXN_REQUEST__SUCCESS, o->value_bytes);
    put_range(&get, o, WORKLOAD_GET);
    pb_put_message(&op, PB_REQUEST_OP__REQUEST_RANGE, buf_bytes(&get));
    pb_put_message(b, PB_TXN_REQUEST__FAILURE, buf_bytes(&op));
    return compare_end;
}

static void find_keys(struct workload_message *m)
{
    static const char key[] = KEY_PREFIX "000000000000";
    const uint8_t *at = m->bytes.data, *end = at + m->bytes.len;

    m->key_count = 0;
    while ((at = memmem(at, (size_t)(end - at), key, sizeof(key) - 1)) != NULL) {
        assert(m->key_count < WORKLOAD_KEY_OFFSETS_MAX);
        m->key_at[m->key_count++] = (size_t)(at - m->bytes.data) + sizeof(KEY_PREFIX) - 1;
        at += sizeof(key) - 1;
    }
}

/* In a put the value follows the key: tag, length, bytes. */
static void find_values(struct workload_message *m, size_t value_bytes)
{
    enum { VALUE_TAG = PB_PUT_REQUEST__VALUE << 3 | PB_LENGTH };

    m->value_count = 0;
    for (size_t i = 0; i < m->key_count; i++) {
        size_t at = m->key_at[i] + KEY_DIGITS;

        if (at < m->bytes.len && m->bytes.data[at] == VALUE_TAG)
            m->value_at[m->value_count++] =
                at + pb_size_bytes(PB_PUT_REQUEST__VALUE, value_bytes) - value_bytes;
    }
}

static void message_init(struct workload_message *m, const struct workload_options *o,
                         enum workload_kind kind)
{
    struct buf *b = &m->bytes;
    size_t begin;

    *b = BUF_INIT;
    begin = grpc_frame_begin(b);
    switch (kind) {
    case WORKLOAD_PUT:
    case WORKLOAD_PUT_ONE:
        m->path = PATH_PUT;
        put_put(b, o->value_bytes);
        break;
    case WORKLOAD_TXN:
        m->path = PATH_TXN;
        put_txn(b, o->value_bytes);
        break;
    case WORKLOAD_UPDATE:
    case WORKLOAD_APISERVER:
        m->path = PATH_TXN;
        m->revision_at = put_update(b, o) - REVISION_BYTES;
        break;
    case WORKLOAD_FILL:
        m->path = PATH_TXN;
        for (size_t i = fill_puts(o); i > 0; i--)
            put_put_op(b, PB_TXN_REQUEST__SUCCESS, o->value_bytes);
        break;
    case WORKLOAD_LEASE_GRANT:
        m->path = PATH_GRANT;
        pb_put_u64(b, PB_LEASE_GRANT_REQUEST__TTL, o->lease_ttl_s);
        break;
    default:
        m->path = PATH_RANGE;
        put_range(b, o, kind);
        break;
    }
    grpc_frame_end(b, begin);
    find_keys(m);
    if (o->random_values && o->value_bytes > 0 && strcmp(m->path, PATH_RANGE) != 0)
        find_values(m, o->value_bytes);
}

static void set_digits(uint8_t *to, uint64_t n)
{
    for (int i = KEY_DIGITS - 1; i >= 0; i--) {
        to[i] = (uint8_t)('0' + n % 10);
        n /= 10;
    }
}

static void make_noise(struct workload *w)
{
    size_t len = NOISE_BYTES + w->options.value_bytes;
    uint8_t *to = buf_reserve(&w->noise, len + sizeof(uint64_t));

    for (size_t at = 0; at < len; at += sizeof(uint64_t)) {
        uint64_t v = prng_next(&w->prng);

        memcpy(to + at, &v, sizeof(v));
    }
    w->noise.len = len;
}

/* Pieces of the noise overlap. A fresh mask for each keeps a compressor from finding that. */
static void set_value(struct workload *w, uint8_t *restrict to)
{
    const uint8_t *restrict from = w->noise.data + prng_below(&w->prng, NOISE_BYTES);
    uint64_t mask = prng_next(&w->prng), word;
    size_t len = w->options.value_bytes, at = 0;

    for (; at + sizeof(word) <= len; at += sizeof(word)) {
        memcpy(&word, from + at, sizeof(word));
        word ^= mask;
        memcpy(to + at, &word, sizeof(word));
    }
    memcpy(to + at, from + at, len - at);
}

static void set_values(struct workload *w, struct workload_message *m)
{
    for (size_t i = 0; i < m->value_count; i++)
        set_value(w, m->bytes.data + m->value_at[i]);
}

/* The i-th key to fill in. Shuffled: each step is one-to-one on numbers of `bits`, and what falls
 * outside of the key space goes round again, so every key comes once. */
static uint64_t fill_key(const struct workload_options *o, uint64_t i)
{
    unsigned int bits = 64 - (unsigned int)__builtin_clzll(o->key_space | 1);
    uint64_t mask = UINT64_MAX >> (64 - bits), key = i % o->key_space;

    if (!o->shuffled)
        return key;
    do {
        for (int round = 0; round < 3; round++) {
            key ^= key >> (bits / 2 + 1);
            key = (key * 0x9e3779b97f4a7c15u + 1) & mask;
        }
    } while (key >= o->key_space);
    return key;
}

void workload_init(struct workload *w, const struct workload_options *options)
{
    enum workload_kind kind = options->kind;

    memset(w, 0, sizeof(*w));
    assert(options->key_space > 0);
    w->options = *options;
    w->next = options->key_offset;
    prng_init(&w->prng, options->seed);
    message_init(&w->messages[0], options, kind == WORKLOAD_MIXED ? WORKLOAD_GET : kind);
    if (kind == WORKLOAD_MIXED)
        message_init(&w->messages[1], options, WORKLOAD_PUT);
    if (options->random_values)
        make_noise(w);
}

void workload_fini(struct workload *w)
{
    buf_fini(&w->messages[0].bytes);
    buf_fini(&w->messages[1].bytes);
    buf_fini(&w->noise);
}

struct bytes workload_next(struct workload *w, const char **ret_path)
{
    const struct workload_options *o = &w->options;
    struct workload_message *m = &w->messages[0];
    uint64_t key;

    if (o->kind == WORKLOAD_FILL) {
        for (size_t i = 0; i < m->key_count; i++)
            set_digits(m->bytes.data + m->key_at[i], fill_key(o, w->next++));
    } else if (m->key_count != 0 && o->kind != WORKLOAD_PUT_ONE) {
        if (o->kind == WORKLOAD_MIXED && prng_below(&w->prng, 100) >= o->read_percent)
            m = &w->messages[1];
        key = o->key_space;
        if (o->kind == WORKLOAD_RANGE)
            key = key > o->range_limit ? key - o->range_limit + 1 : 1;
        key = prng_below(&w->prng, key);
        for (size_t i = 0; i < m->key_count; i++)
            set_digits(m->bytes.data + m->key_at[i], key);
    }
    set_values(w, m);
    *ret_path = m->path;
    return buf_bytes(&m->bytes);
}

struct bytes workload_update(struct workload *w, uint64_t key, int64_t mod_revision)
{
    struct workload_message *m = &w->messages[0];

    for (size_t i = 0; i < m->key_count; i++)
        set_digits(m->bytes.data + m->key_at[i], key);
    for (int i = 0; i < REVISION_BYTES; i++, mod_revision >>= 7)
        m->bytes.data[m->revision_at + (size_t)i] =
            (uint8_t)((mod_revision & 0x7f) | (i + 1 < REVISION_BYTES ? 0x80 : 0));
    set_values(w, m);
    return buf_bytes(&m->bytes);
}

void workload_put_key(struct buf *b, uint32_t field, uint64_t number)
{
    pb_put_bytes(b, field, zero_key());
    set_digits(b->data + b->len - KEY_DIGITS, number);
}

uint64_t workload_key_number(struct bytes key)
{
    uint64_t number = 0;

    for (size_t i = sizeof(KEY_PREFIX) - 1; i < key.len; i++)
        number = number * 10 + (uint64_t)(key.data[i] - '0');
    return number;
}

uint64_t workload_fill_requests(const struct workload_options *options)
{
    size_t puts = fill_puts(options);

    return (options->key_space + puts - 1) / puts;
}
