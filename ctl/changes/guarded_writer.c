/*
 * See guarded_writer.h. Keys wait in one queue, and return to it if their transaction fails. A
 * transaction compares all of its keys and then writes them all, or else reads them; that shows
 * which are in conflict, so every attempt settles at least one. A nested transaction for each key
 * would need no second attempt, but etcd exempts nested puts from its quota.
 *
 * After an unknown outcome, the next attempt also reads the values: a key that has the wanted one
 * counts as written.
 */
#include "ctl/changes/guarded_writer.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <xxhash.h>
#include "ctl/requests/ctl_retry.h"
#include "ctl/requests/event_reader.h"
#include "ctl/requests/range_reader.h"
#include "lib/etcd/kv_check.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/util/arena.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "lib/util/xmalloc.h"

enum {
    TXN_BYTES = 512 << 10,
    KEY_OVERHEAD_BYTES = 48, /* of the three messages that name a key */
    WINDOW_TXNS = 32,
    WINDOW_BYTES = 4 << 20,
};

struct item {
    struct list link;
    struct guarded_change change; /* points into `data` */
    bool may_be_written;
    uint8_t data[];
};

struct guarded_writer {
    struct ctl *c;
    struct guarded_writer_args args;
    struct list queue;
    size_t queued_count, queued_bytes;
    size_t txn_keys_max, txn_bytes_max; /* lowered by the server's refusals */
    size_t window, flight_count, flight_bytes;
    uint64_t success_ns;
    int64_t revision; /* the highest in a response */
    bool must_pause;
    char *error;
    struct arena arena;

    struct event_reader *deletions;
    struct hmap deleted; /* by hash of the key; a collision is a needless conflict */
    bool has_gap;        /* A compaction has taken events that were not delivered yet. */
};

struct batch {
    struct guarded_writer *w;
    Etcdserverpb__TxnResponse *response;
    size_t count, bytes;
    struct item *items[KV_TXN_OPS_MAX];
};

static size_t item_bytes(const struct item *item)
{
    return 3 * item->change.key.len + item->change.value.len + KEY_OVERHEAD_BYTES;
}

static void enqueue(struct guarded_writer *w, struct item *item)
{
    list_push_back(&w->queue, &item->link);
    w->queued_count++;
    w->queued_bytes += item_bytes(item);
}

static struct item *dequeue(struct guarded_writer *w)
{
    struct item *item = LIST_ENTRY(list_pop_front(&w->queue), struct item, link);

    w->queued_count--;
    w->queued_bytes -= item_bytes(item);
    return item;
}

static void settle(struct guarded_writer *w, struct item *item, enum guarded_result result)
{
    w->args.on_result(w->args.user, item->change.key, result);
    free(item);
}

static void fail(struct guarded_writer *w, const char *why)
{
    if (w->error == NULL)
        w->error = xstrdup(why);
}

/* ---- deletions by others ---- */

static bool on_deletion(void *user, bool is_deletion, const struct key_value *kv)
{
    struct guarded_writer *w = user;

    hmap_put(&w->deleted, XXH3_64bits(kv->key.data, kv->key.len), w);
    return true;
}

static void on_compacted(void *user, int64_t compact_revision)
{
    struct guarded_writer *w = user;

    if (!w->has_gap)
        fprintf(stderr,
                "The history before revision %" PRId64 " has been compacted, and no longer shows "
                "whether another client has deleted keys meanwhile. The keys that remain to be "
                "created therefore count as conflicts. To create them all the same, %s.\n",
                compact_revision, w->args.gap_advice);
    w->has_gap = true;
}

static bool may_be_deleted(const struct guarded_writer *w, const struct guarded_change *change)
{
    return change->mod_revision == 0 &&
           (w->has_gap ||
            hmap_get(&w->deleted, XXH3_64bits(change->key.data, change->key.len)) != NULL);
}

static void catch_up(struct guarded_writer *w)
{
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    const char *why;
    int64_t revision;

    while (range_reader_current_revision(w->c, *w->args.range, &revision, &error) != 0) {
        if (!ctl_retry(w->c, w->success_ns, &error)) {
            fail(w, error.message);
            return;
        }
    }
    why = event_reader_reach(w->deletions, revision);
    if (why != NULL)
        fail(w, why);
}

/* ---- responses ---- */

static bool is_well_formed(const struct batch *b)
{
    const Etcdserverpb__TxnResponse *r = b->response;

    if (r == NULL || r->succeeded || (b->count == 1 && r->n_responses == 0))
        return r != NULL;
    for (size_t i = 0; i < r->n_responses; i++)
        if (r->responses[i]->response_case != ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_RANGE)
            return false;
    return r->n_responses == b->count;
}

/* `kv` is the key as the failed transaction saw it, or NULL. */
static void judge(struct guarded_writer *w, struct item *item, const Mvccpb__KeyValue *kv)
{
    const struct guarded_change *change = &item->change;

    if ((kv != NULL ? kv->mod_revision : 0) == change->mod_revision)
        enqueue(w, item);
    else if (change->deletes
                 ? kv == NULL
                 : item->may_be_written && kv != NULL && (kv->lease != 0) == change->keeps_lease &&
                       bytes_eq(bytes_of(kv->value.data, kv->value.len), change->value))
        settle(w, item, GUARDED_WRITTEN);
    else
        settle(w, item, GUARDED_CONFLICT);
}

static void take_response(struct batch *b)
{
    const Etcdserverpb__TxnResponse *r = b->response;
    struct guarded_writer *w = b->w;
    size_t queued_before = w->queued_count;

    w->success_ns = loop_clock_ns();
    if (r->header != NULL)
        w->revision = MAX(w->revision, r->header->revision);
    w->window = MIN(w->window + 1, (size_t)WINDOW_TXNS);
    for (size_t i = 0; i < b->count; i++) {
        if (r->succeeded || r->n_responses == 0) {
            settle(w, b->items[i], r->succeeded ? GUARDED_WRITTEN : GUARDED_CONFLICT);
        } else {
            const Etcdserverpb__RangeResponse *range = r->responses[i]->response_range;

            judge(w, b->items[i], range->n_kvs > 0 ? range->kvs[0] : NULL);
        }
    }
    if (w->queued_count - queued_before == b->count)
        fail(w, "the server has rejected a transaction whose comparisons hold");
}

static void take_error(struct batch *b, int code, const char *message)
{
    struct guarded_writer *w = b->w;
    int outcome = grpc_outcome_of_text(bytes_str(message));
    /* gRPC's own limit has no code to itself. */
    bool is_too_large =
        outcome == OUT_REQUEST_TOO_LARGE ||
        (code == GRPC_RESOURCE_EXHAUSTED && strstr(message, "larger than max") != NULL);
    bool is_unknown = false;

    if (is_too_large && b->count == 1) {
        w->success_ns = loop_clock_ns();
        settle(w, b->items[0], GUARDED_TOO_LARGE);
        return;
    }
    if (is_too_large) {
        w->txn_bytes_max = MIN(w->txn_bytes_max, b->bytes / 2);
    } else if (outcome == OUT_TOO_MANY_OPS && b->count > 1) {
        w->txn_keys_max = MIN(w->txn_keys_max, b->count / 2);
    } else if (outcome == OUT_NO_SPACE) {
        CLEANUP(freep)
        char *why = xasprintf("%s; raise the quota or free space, but a compaction discards the "
                              "history to revert to, so save a snapshot first",
                              message);

        fail(w, why);
    } else if (!ctl_retry_helps(code, message) || ctl_retry_is_over(w->c, w->success_ns)) {
        fail(w, message);
    } else {
        is_unknown = w->must_pause = true;
        w->window = 1;
    }
    for (size_t i = 0; i < b->count; i++) {
        b->items[i]->may_be_written |= is_unknown;
        enqueue(w, b->items[i]);
    }
}

static void on_message(void *user, struct bytes message)
{
    struct batch *b = user;

    if (b->response == NULL)
        b->response = etcdserverpb__txn_response__unpack(NULL, message.len, message.data);
}

static void on_done(void *user, int code, const char *message)
{
    struct batch *b = user;

    b->w->flight_count--;
    b->w->flight_bytes -= b->bytes;
    if (code != 0)
        take_error(b, code, message);
    else if (!is_well_formed(b))
        take_error(b, GRPC_DATA_LOSS, "the server's response to a transaction is malformed");
    else
        take_response(b);
    ctl_answer_free(b->response);
    free(b);
}

/* ---- requests ---- */

struct key_messages {
    Etcdserverpb__Compare compare;
    Etcdserverpb__RequestOp write, read;
    Etcdserverpb__PutRequest put;
    Etcdserverpb__DeleteRangeRequest delete;
    Etcdserverpb__RangeRequest range;
};

static void describe(const struct item *item, struct key_messages *m)
{
    *m = (struct key_messages){ETCDSERVERPB__COMPARE__INIT,
                               ETCDSERVERPB__REQUEST_OP__INIT,
                               ETCDSERVERPB__REQUEST_OP__INIT,
                               ETCDSERVERPB__PUT_REQUEST__INIT,
                               ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT,
                               ETCDSERVERPB__RANGE_REQUEST__INIT};
    m->compare.key = m->put.key = m->delete.key = m->range.key = key_data(item->change.key);
    m->compare.target = ETCDSERVERPB__COMPARE__COMPARE_TARGET__MOD;
    m->compare.target_union_case = ETCDSERVERPB__COMPARE__TARGET_UNION_MOD_REVISION;
    m->compare.mod_revision = item->change.mod_revision;
    if (item->change.deletes) {
        m->write.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_DELETE_RANGE;
        m->write.request_delete_range = &m->delete;
    } else {
        m->put.value = key_data(item->change.value);
        m->put.ignore_lease = item->change.keeps_lease;
        m->write.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_PUT;
        m->write.request_put = &m->put;
    }
    m->range.keys_only = !item->may_be_written || item->change.deletes;
    m->read.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_RANGE;
    m->read.request_range = &m->range;
}

static void send_batch(struct batch *b)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_message, .on_done = on_done};
    struct guarded_writer *w = b->w;
    Etcdserverpb__TxnRequest txn = ETCDSERVERPB__TXN_REQUEST__INIT;
    Etcdserverpb__Compare *compares[KV_TXN_OPS_MAX];
    Etcdserverpb__RequestOp *writes[KV_TXN_OPS_MAX], *reads[KV_TXN_OPS_MAX];
    struct key_messages *m = arena_alloc(&w->arena, b->count * sizeof(*m));

    for (size_t i = 0; i < b->count; i++) {
        describe(b->items[i], &m[i]);
        compares[i] = &m[i].compare;
        writes[i] = &m[i].write;
        reads[i] = &m[i].read;
    }
    txn.compare = compares;
    txn.success = writes;
    txn.failure = reads;
    txn.n_compare = txn.n_success = txn.n_failure = b->count;
    if (b->count == 1 && m->range.keys_only && !b->items[0]->change.deletes)
        txn.n_failure = 0; /* The failure says it all, and a large value has more room. */
    w->flight_count++;
    w->flight_bytes += b->bytes;
    grpc_rpc_start(w->c->client, &(struct grpc_rpc_args){.method = &etcd_method_txn,
                                                         .request = &txn.base,
                                                         .timeout_ns = w->c->command_ns,
                                                         .handler = &handler,
                                                         .user = b});
    arena_reset(&w->arena);
}

static void send_next(struct guarded_writer *w)
{
    struct batch *b = xcalloc(1, sizeof(*b));

    b->w = w;
    while (w->queued_count > 0 && b->count < w->txn_keys_max) {
        struct item *item = LIST_ENTRY(w->queue.next, struct item, link);

        if (b->count > 0 && b->bytes + item_bytes(item) > w->txn_bytes_max)
            break;
        dequeue(w);
        if (may_be_deleted(w, &item->change)) {
            settle(w, item, GUARDED_CONFLICT);
        } else {
            b->items[b->count++] = item;
            b->bytes += item_bytes(item);
        }
    }
    if (b->count > 0)
        send_batch(b);
    else
        free(b);
}

/* Sends what fills a transaction, or with `is_last` everything, and then waits for the results. */
static void pump(struct guarded_writer *w, bool is_last)
{
    while (w->error == NULL &&
           (is_last ? w->queued_count + w->flight_count > 0
                    : w->queued_count >= w->txn_keys_max || w->queued_bytes >= w->txn_bytes_max)) {
        bool is_blind = w->deletions != NULL && !event_reader_is_following(w->deletions);

        if (w->flight_count > 0 &&
            (w->must_pause || is_blind || w->queued_count == 0 || w->flight_count >= w->window ||
             w->flight_bytes >= WINDOW_BYTES)) {
            loop_run_once(w->c->loop, 1000);
        } else if (w->must_pause || is_blind) {
            if (w->must_pause)
                ctl_retry_pause(w->c);
            w->must_pause = false;
            /* A key may have been written by the lost attempt, and deleted since. */
            if (w->deletions != NULL)
                catch_up(w);
        } else {
            send_next(w);
        }
    }
}

struct guarded_writer *guarded_writer_new(struct ctl *c, const struct guarded_writer_args *args)
{
    struct guarded_writer *w = xmalloc(sizeof(*w));

    ctl_connect(c);
    *w = (struct guarded_writer){.c = c,
                                 .args = *args,
                                 .txn_keys_max = KV_TXN_OPS_MAX,
                                 .txn_bytes_max = TXN_BYTES,
                                 .window = 1,
                                 .success_ns = loop_clock_ns()};
    list_init(&w->queue);
    if (args->range != NULL)
        w->deletions =
            event_reader_new(c, &(struct event_reader_args){.range = *args->range,
                                                            .revision = args->revision + 1,
                                                            .only_deletions = true,
                                                            .on_event = on_deletion,
                                                            .on_compacted = on_compacted,
                                                            .user = w});
    return w;
}

bool guarded_writer_add(struct guarded_writer *w, const struct guarded_change *change)
{
    size_t key_len = change->key.len, value_len = change->value.len;
    struct item *item = xmalloc(sizeof(*item) + key_len + value_len);

    assert(key_len > 0);
    assert(!change->deletes || change->mod_revision > 0);
    *item = (struct item){.change = *change};
    item->change.key.data = memcpy(item->data, change->key.data, key_len);
    if (value_len > 0)
        item->change.value.data = memcpy(item->data + key_len, change->value.data, value_len);
    enqueue(w, item);
    pump(w, false);
    return w->error == NULL;
}

bool guarded_writer_drain(struct guarded_writer *w, int64_t *revision)
{
    pump(w, true);
    *revision = MAX(*revision, w->revision);
    return w->error == NULL;
}

char *guarded_writer_finish(struct guarded_writer *w)
{
    char *error;

    pump(w, true);
    while (w->flight_count > 0)
        loop_run_once(w->c->loop, 1000);
    while (w->queued_count > 0)
        free(dequeue(w));
    error = w->error;
    event_reader_free(w->deletions);
    hmap_fini(&w->deleted);
    arena_fini(&w->arena);
    free(w);
    return error;
}
