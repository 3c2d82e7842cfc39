/*
 * Builds the responses of txns and deletions. While they are small, that is appending to a buffer.
 *
 * Key-values are left out once the buffer has reached its limit, or if they are on the disk: the
 * results of ranges, and prev_kv.
 * A node remembers the request and its position among the txn's writes, and the versions at that
 * position are read later. The length of an operation's response precedes it, so a node also stands for
 * each operation that encloses one, and all are measured before the first byte is sent.
 */
#include "stored/kv/read/kv_response.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/kv/kv_internal.h"

enum {
    RANGES_AT_ONCE = 128,      /* that are tried while the response is built */
    MOVE_BYTES_MAX = 64 << 10, /* Moving more at each level of nesting would be slow. */
    NODES_PER_STEP = 16,
    PREFIX_BYTES_MAX = 22,
    NODES_KEEP_BYTES = 64 << 10,
};

/* Nodes are in the order of the response. The first is the response itself. */
struct node {
    size_t from, to; /* in the buffer, from the start of the response */
    uint32_t parent;
    enum kv_op_type type;
    uint64_t omitted_bytes; /* by its query, and by the prefixes and queries within it */
    /* The query, whose key-values go to `to`. */
    struct bytes key, range_end; /* KV_OP_RANGE: `key` is the request */
    uint32_t sub;
    bool has_query;
    struct kv_range_size size;
};

struct kv_response {
    struct kv *kv;
    struct kv_pin pin;
    int64_t main;
    struct kv_path *path; /* until the compares of a read-only txn have been evaluated */
    struct kv_header header;
    int outcome;

    struct buf bytes, nodes;
    struct arena requests;
    size_t query_count, request_bytes;
    size_t at;              /* the node that is being measured, or sent */
    struct kv_range *range; /* of its query */
    bool has_prefix;        /* Its prefix has been sent. */
    size_t sent_bytes;      /* of `bytes` */
    uint64_t total;
};

static size_t node_count(const struct buf *nodes)
{
    return nodes->len / sizeof(struct node);
}

static struct node *node_at(const struct buf *nodes, size_t i)
{
    return (struct node *)(void *)nodes->data + i;
}

/* The numbers of ResponseOp's oneof are those of RequestOp. */
static size_t store_prefix(uint8_t out[PREFIX_BYTES_MAX], enum kv_op_type type, uint64_t len)
{
    uint8_t *p = out;

    *p++ = PB_TXN_RESPONSE__RESPONSES << 3 | PB_LENGTH;
    p = pb_store_varint(p, pb_size_message(type, len));
    *p++ = (uint8_t)(type << 3 | PB_LENGTH);
    return (size_t)(pb_store_varint(p, len) - out);
}

static void insert(struct buf *b, size_t at, struct bytes v)
{
    buf_reserve(b, v.len);
    memmove(b->data + at + v.len, b->data + at, b->len - at);
    memcpy(b->data + at, v.data, v.len);
    b->len += v.len;
}

static struct kv_query query_of(const struct node *node, int64_t main)
{
    struct kv_query q = {.m = {.key = node->key, .range_end = node->range_end},
                         .type = node->type,
                         .at = {main, node->sub}};
    int r = node->type == KV_OP_RANGE ? kv_decode_range(node->key, &q.m) : OUT_OK;

    assert(r == OUT_OK);
    return q;
}

/* ---- building ---- */

static size_t length(const struct kv_reply *reply)
{
    return reply->out->len - reply->start;
}

void kv_reply_begin(struct kv_reply *reply, struct kv *kv, struct kv_answer *answer,
                    enum kv_op_type type)
{
    *reply = (struct kv_reply){.kv = kv,
                               .out = answer->message,
                               .start = answer->message->len,
                               .max_bytes = answer->max_bytes != 0 ? answer->max_bytes : SIZE_MAX};
    buf_clear(&kv->reply_nodes);
    kv_reply_open(reply, type);
}

void kv_reply_open(struct kv_reply *reply, enum kv_op_type type)
{
    struct buf *nodes = &reply->kv->reply_nodes;

    buf_append(nodes, &(struct node){.from = length(reply), .parent = reply->open, .type = type},
               sizeof(struct node));
    reply->open = (uint32_t)node_count(nodes) - 1;
}

void kv_reply_close(struct kv_reply *reply)
{
    struct buf *nodes = &reply->kv->reply_nodes;
    struct node *node = node_at(nodes, reply->open);
    bool is_whole = reply->open + 1 == node_count(nodes) && !node->has_query;
    uint8_t prefix[PREFIX_BYTES_MAX];

    reply->open = node->parent;
    node->to = length(reply);
    if (!is_whole || node->to - node->from > MOVE_BYTES_MAX)
        return;
    insert(reply->out, reply->start + node->from,
           bytes_of(prefix, store_prefix(prefix, node->type, node->to - node->from)));
    nodes->len -= sizeof(*node);
}

size_t kv_reply_room(const struct kv_reply *reply)
{
    return reply->max_bytes - MIN(length(reply), reply->max_bytes);
}

int kv_reply_query(struct kv_reply *reply, const struct kv_writer *w, struct bytes key,
                   struct bytes range_end)
{
    struct node *node = node_at(&reply->kv->reply_nodes, reply->open);
    struct kv_query q;
    int r = -E2BIG;

    node->key = key;
    node->range_end = range_end;
    node->sub = w->sub;
    q = query_of(node, w->main);
    reply->range_count += q.m.range_end.len > 0;
    if (!reply->is_late)
        r = kv_query_now(reply->kv, &q, NULL,
                         reply->range_count <= RANGES_AT_ONCE ? kv_reply_room(reply) : 0,
                         reply->out, &node->size);
    node->has_query = r == -E2BIG;
    return r == -E2BIG ? OUT_OK : r;
}

static bool reply_is_whole(const struct kv_reply *reply)
{
    const struct buf *nodes = &reply->kv->reply_nodes;

    return node_count(nodes) == 1 && !node_at(nodes, 0)->has_query;
}

/* Moves what was built into the response. The first `header_len` bytes came after the nodes. */
static void take_reply(struct kv_response *r, struct kv_reply *reply, size_t header_len)
{
    r->nodes = reply->kv->reply_nodes;
    reply->kv->reply_nodes = BUF_INIT;
    buf_append(&r->bytes, reply->out->data + reply->start, length(reply));
    reply->out->len = reply->start;
    r->pin.revision = r->main - 1;
    for (size_t i = 0; i < node_count(&r->nodes); i++) {
        struct node *node = node_at(&r->nodes, i);
        int64_t revision;

        node->from = i > 0 ? node->from + header_len : 0;
        node->to = i > 0 ? node->to + header_len : r->bytes.len;
        if (!node->has_query)
            continue;
        r->query_count++;
        r->request_bytes += node->key.len + node->range_end.len;
        node->key.data = arena_copy(&r->requests, node->key.data, node->key.len);
        node->range_end.data = arena_copy(&r->requests, node->range_end.data, node->range_end.len);
        revision = query_of(node, r->main).m.revision;
        if (revision > 0)
            r->pin.revision = MIN(r->pin.revision, revision);
    }
}

static struct kv_response *response_new(struct kv *kv, int64_t main)
{
    struct kv_response *r = xcalloc(1, sizeof(*r));

    r->kv = kv;
    r->main = main;
    r->pin.revision = main - 1;
    list_push_back(&kv->pins, &r->pin.node);
    return r;
}

/* A txn's header tells the revision after it, so it is added last. Returns its length. */
static size_t add_header(struct kv_reply *reply, const struct kv_writer *w,
                         const struct kv_header *header)
{
    struct buf *b = &reply->kv->scratch;

    if (node_at(&reply->kv->reply_nodes, 0)->type != KV_OP_TXN)
        return 0;
    buf_clear(b);
    kv_put_header(b, header, w->main - (w->sub == 0));
    insert(reply->out, reply->start, buf_bytes(b));
    return b->len;
}

/* For a caller that takes no response in slices. */
static int append_all(struct kv_response *response, struct buf *message)
{
    int r;

    assert(!response->kv->engine->defers_reads);
    while ((r = kv_response_step(response, SIZE_MAX, message)) == 1) {
    }
    if (r == 0)
        r = response->outcome;
    kv_response_free(response);
    return r;
}

static int hand_out(struct kv_response *response, struct kv_answer *answer)
{
    if (answer->max_bytes == 0)
        return append_all(response, answer->message);
    answer->rest = response;
    return OUT_OK;
}

int kv_reply_end(struct kv_reply *reply, const struct kv_writer *w, struct kv_answer *answer)
{
    size_t header_len = add_header(reply, w, answer->header);
    struct kv_response *response;

    assert(reply->open == 0);
    if (reply_is_whole(reply)) {
        buf_clear(&reply->kv->reply_nodes);
        buf_trim(&reply->kv->reply_nodes, NODES_KEEP_BYTES);
        return OUT_OK;
    }
    response = response_new(reply->kv, w->main);
    take_reply(response, reply, header_len);
    return hand_out(response, answer);
}

int kv_reply_later(struct kv *kv, struct kv_path *path, struct kv_answer *answer)
{
    struct kv_response *response = response_new(kv, kv->revision + 1);

    response->path = path;
    response->header = *answer->header;
    return hand_out(response, answer);
}

void kv_response_free(struct kv_response *r)
{
    if (r == NULL)
        return;
    kv_range_free(r->range);
    kv_path_free(r->path);
    kv_unpin(r->kv, &r->pin);
    buf_fini(&r->bytes);
    buf_fini(&r->nodes);
    arena_fini(&r->requests);
    free(r);
}

/* ---- slices ---- */

static int choose_path(struct kv_response *r, struct buf *scratch)
{
    struct kv_writer w = {.main = r->main};
    struct kv_reply reply;
    int result = kv_path_step(r->path);

    if (result < 0)
        return result == -EAGAIN ? 1 : result;
    kv_reply_begin(&reply, r->kv, &(struct kv_answer){.message = scratch}, KV_OP_TXN);
    reply.is_late = true;
    r->outcome = kv_txn_execute(r->kv, &w, &r->path->txn, &reply);
    if (r->outcome != OUT_OK)
        return 0;
    take_reply(r, &reply, add_header(&reply, &w, &r->header));
    kv_path_free(TAKE(r->path));
    return 1;
}

static struct kv_range *range_of(struct kv_response *r, const struct node *node)
{
    if (r->range == NULL) {
        struct kv_query q = query_of(node, r->main);

        r->range = kv_query_new(r->kv, &q, &node->size);
    }
    return r->range;
}

static uint64_t size_of(const struct node *node)
{
    return node->to - node->from + node->omitted_bytes;
}

/* Operations follow their txn, so each is complete before it is added to its parent. */
static void sum_sizes(struct kv_response *r)
{
    uint8_t prefix[PREFIX_BYTES_MAX];

    for (size_t i = node_count(&r->nodes); i-- > 0;) {
        struct node *node = node_at(&r->nodes, i);

        if (node->has_query)
            node->omitted_bytes = node->size.total;
        if (i > 0)
            node_at(&r->nodes, node->parent)->omitted_bytes +=
                node->omitted_bytes + store_prefix(prefix, node->type, size_of(node));
    }
    r->total = size_of(node_at(&r->nodes, 0));
    r->at = 0;
}

static int measure(struct kv_response *r, struct buf *message)
{
    for (; r->at < node_count(&r->nodes); r->at++) {
        struct node *node = node_at(&r->nodes, r->at);
        int result;

        if (!node->has_query || node->size.total != 0)
            continue;
        result = kv_range_step(range_of(r, node), 0, message);
        node->size = kv_range_size(r->range);
        if (node->size.total != 0 && r->query_count > 1) /* It may hold a window. */
            kv_range_free(TAKE(r->range));
        return result;
    }
    sum_sizes(r);
    return 1;
}

/* Appends the buffer up to `to`, or until the message is `len_max` long. True: that was all. */
static bool send_bytes(struct kv_response *r, size_t to, size_t len_max, struct buf *message)
{
    size_t len = MIN(to - MIN(r->sent_bytes, to), len_max - MIN(message->len, len_max));

    buf_append(message, r->bytes.data + r->sent_bytes, len);
    r->sent_bytes += len;
    return r->sent_bytes >= to;
}

/* Returns 0 when the node has been sent, 1 if there is more of it, or a negative errno. */
static int send_node(struct kv_response *r, size_t len_max, struct buf *message)
{
    const struct node *node = node_at(&r->nodes, r->at);
    uint8_t prefix[PREFIX_BYTES_MAX];

    if (!send_bytes(r, node->from, len_max, message))
        return 1;
    if (!r->has_prefix && r->at > 0)
        buf_append(message, prefix, store_prefix(prefix, node->type, size_of(node)));
    r->has_prefix = true;
    if (!node->has_query)
        return 0;
    if (!send_bytes(r, node->to, len_max, message) || message->len >= len_max)
        return 1;
    if (r->range == NULL && kv_range_waits(range_of(r, node)))
        return 1;
    return kv_range_step(r->range, len_max - message->len, message);
}

int kv_response_step(struct kv_response *r, size_t max_bytes, struct buf *message)
{
    size_t len_max = message->len + MIN(max_bytes, SIZE_MAX - message->len);

    if (r->path != NULL)
        return choose_path(r, message);
    if (r->total == 0)
        return measure(r, message);
    for (int i = 0; r->at < node_count(&r->nodes); i++, r->at++) {
        int result = i < NODES_PER_STEP ? send_node(r, len_max, message) : 1;

        if (result != 0)
            return result;
        if (node_at(&r->nodes, r->at)->has_query)
            kv_range_free(TAKE(r->range));
        r->has_prefix = false;
    }
    return !send_bytes(r, r->bytes.len, len_max, message);
}

uint64_t kv_response_total(const struct kv_response *r)
{
    return r->total;
}

bool kv_response_waits(const struct kv_response *r)
{
    return (r->path != NULL && kv_loads_wait(&r->path->loads)) ||
           (r->range != NULL && kv_range_waits(r->range));
}

const struct kv_range *kv_response_range(const struct kv_response *r)
{
    return r->range;
}

void kv_response_yield(struct kv_response *r)
{
    if (r->range != NULL)
        kv_range_yield(r->range);
}

int kv_response_outcome(const struct kv_response *r)
{
    return r->outcome;
}

size_t kv_response_bytes(const struct kv_response *r)
{
    return sizeof(*r) + r->bytes.cap + r->nodes.cap + r->request_bytes;
}

int64_t kv_response_revision(const struct kv_response *r)
{
    return r->pin.revision;
}
