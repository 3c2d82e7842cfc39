/*
 * Sends large answers in parts. Clients are served round robin, one part each, and so are the answers
 * of a client. That goes on for one time slice per iteration of the loop, while their link is writable
 * and their window is open. Large ranges thus delay neither writes nor other reads, and a slow client
 * holds only one window.
 */
#include "stored/serve/reads_internal.h"

#include <assert.h>
#include <string.h>

#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/server/budget.h"
#include "lib/server/limits.h"
#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/kv/kv.h"
#include "stored/kv/read/kv_response.h"
#include "stored/links/gateways.h"
#include "stored/transfer/transfer.h"
#include "stored/turn/turn.h"
#include "stored/v2/v2_list.h"

enum {
    HASH_RECORDS_PER_STEP = 100,
    HASHING_MAX = 2,         /* at a time, because each lists the versions of all keys */
    PIECE_BYTES = 250 << 10, /* of a large value: gatewayd sends one while the next is copied */
};

static void join_client(struct stored_read *read, uint32_t id)
{
    struct reads_client *client = hmap_get(&read->lane->clients, id);

    if (client == NULL) {
        client = xcalloc(1, sizeof(*client));
        client->id = id;
        rr_queue_init(&client->reads);
        list_init(&client->by_age);
        hmap_put(&read->lane->clients, id, client);
    }
    read->client = client;
    rr_push(&read->lane->reads->clients, &client->reads, &read->in_client);
    list_push_back(&client->by_age, &read->age);
}

struct stored_read *stored_read_start_parts(struct reads_lane *lane, uint64_t id, uint32_t client,
                                            struct kv_range *range, struct kv_hash *hash,
                                            struct stored_export *export)
{
    struct stored_read *read = xcalloc(1, sizeof(*read));

    read->lane = lane;
    read->id = id;
    read->range = range;
    read->hash = hash;
    read->export = export;
    assert(hmap_get(&lane->by_id, id) == NULL);
    hmap_put(&lane->by_id, id, read);
    list_push_back(&lane->reads->active, &read->node);
    join_client(read, client);
    stored_read_watch_pace(read);
    stored_turn_request(lane->reads->args.turn);
    return read;
}

struct stored_read *stored_read_start_response(struct reads_lane *lane, uint64_t id,
                                               uint32_t client, struct kv_response *response)
{
    struct stored_read *read = stored_read_start_parts(lane, id, client, NULL, NULL, NULL);

    read->response = response;
    read->held_revision = kv_response_revision(response);
    return read;
}

void stored_reads_respond_to_write(struct stored_reads *reads, struct stored_gateway *gw,
                                   uint64_t id, struct kv_response *response)
{
    struct reads_lane *lane = &reads->lanes[gw->index];

    if (hmap_get(&lane->by_id, id) != NULL) { /* An entry with this id has been applied before. */
        kv_response_free(response);
    } else if (lane->write_bytes > STORED_BACKLOG_BYTES_MAX) {
        limit_hit(LIMIT_RESULT_BACKLOG, STORED_BACKLOG_BYTES_MAX, NULL);
        stored_gateway_send_result(gw, id, OUT_TIMEOUT_CONN_LOST, BYTES_EMPTY);
        kv_response_free(response);
    } else {
        stored_read_start_response(lane, id, 0, response)->is_of_write = true;
        stored_gateway_send_part(gw, id, UINT64_MAX, BYTES_EMPTY); /* Its client may have left. */
        lane->write_bytes += kv_response_bytes(response);
    }
}

void stored_reads_respond_with_keys(struct stored_reads *reads, struct stored_gateway *gw,
                                    uint64_t id, struct kv_range *keys)
{
    struct reads_lane *lane = &reads->lanes[gw->index];
    struct kv_state state;

    if (hmap_get(&lane->by_id, id) != NULL) {
        kv_range_free(keys);
        return;
    }
    kv_get_state(kv_of(reads), &state);
    stored_read_start_parts(lane, id, 0, keys, NULL, NULL)->held_revision = state.revision;
}

static void end_active(struct stored_read *read, int outcome)
{
    if (outcome != OUT_OK)
        stored_gateway_send_result(read->lane->gw, read->id, outcome, BYTES_EMPTY);
    stored_read_free(read);
}

static int encode_part(struct stored_read *read, struct buf *out, struct kv_loan *ret_loan)
{
    return read->response != NULL
               ? kv_response_step(read->response, STORED_PART_BYTES, out)
               : kv_range_step_lending(read->range, STORED_PART_BYTES, out, ret_loan);
}

/* Ends the frame that `out` has begun, and sends the loan in place of its hole. */
static void end_with_loan(struct stored_read *read, uint64_t total, struct buf *out,
                          const struct kv_loan *loan)
{
    struct buf *behind = read->lane->reads->args.scratch;
    size_t end = loan->offset + loan->record.len, len = MIN(loan->record.len, (size_t)PIECE_BYTES);

    buf_clear(behind);
    buf_append(behind, out->data + end, out->len - end);
    out->len = loan->offset;
    ipc_link_end_with(read->lane->gw->link, bytes_of(loan->record.data, len));
    for (size_t at = len; at < loan->record.len; at += len) {
        len = MIN(len, loan->record.len - at);
        stored_gateway_send_part(read->lane->gw, read->id, total,
                                 bytes_of(loan->record.data + at, len));
    }
    if (behind->len > 0)
        stored_gateway_send_part(read->lane->gw, read->id, total, buf_bytes(behind));
}

/* Encodes a part straight into the link's buffer. The first steps only measure the total. */
static void step_range(struct stored_reads *reads, struct stored_read *read)
{
    uint64_t total =
        read->response != NULL ? kv_response_total(read->response) : kv_range_total(read->range);
    struct kv_loan loan = {0};
    int r;

    engine_leveldb_count_read(stored_state_engine(reads->args.state));
    if (read->is_of_write && !read->is_announced && total > BUDGET_SMALL_BYTES) {
        read->is_announced = true;
        stored_gateway_send_part(read->lane->gw, read->id, total, BYTES_EMPTY);
        return;
    }
    if (total == 0) {
        buf_clear(reads->args.scratch);
        r = encode_part(read, reads->args.scratch, &loan);
        assert(r < 0 || reads->args.scratch->len == 0);
    } else {
        struct buf *out = ipc_link_begin(read->lane->gw->link, PROTO_RESULT, read->id);
        size_t at;

        proto_result_encode(out, &(struct proto_result){.total_bytes = total});
        at = out->len;
        r = encode_part(read, out, &loan);
        if (r < 0)
            out->len = at; /* It has holes. */
        read->credit.sent += out->len - at;
        if (r >= 0 && loan.record.len > 0)
            end_with_loan(read, total, out, &loan);
        else
            ipc_link_end(read->lane->gw->link);
        kv_loan_end(kv_of(reads), &loan);
    }
    if (r < 0) {
        log_error("range: %s", strerror(-r));
        end_active(read, OUT_INTERNAL);
        stored_turn_fatal(reads->args.turn, "the engine cannot be read");
        return;
    }
    if (r == 0)
        end_active(read, read->response != NULL ? kv_response_outcome(read->response) : OUT_OK);
}

static void step_hash(struct stored_reads *reads, struct stored_read *read)
{
    int r = kv_hash_step(read->hash, HASH_RECORDS_PER_STEP, &read->hash_message);

    reads->hashing_count += !read->is_hashing;
    read->is_hashing = true;
    if (r == 1)
        return;
    if (r < 0) {
        log_error("hash: %s", strerror(-r));
        end_active(read, OUT_INTERNAL);
        stored_turn_fatal(reads->args.turn, "the engine cannot be read");
        return;
    }
    stored_gateway_send_result(read->lane->gw, read->id, OUT_OK, buf_bytes(&read->hash_message));
    end_active(read, OUT_OK);
}

/* The length of a listing is known only with its last part. */
static void step_list(struct stored_reads *reads, struct stored_read *read)
{
    bool more;

    buf_clear(reads->args.scratch);
    more = v2_list_next(read->list, STORED_PART_BYTES, reads->args.scratch);
    read->credit.sent += reads->args.scratch->len;
    if (!more || reads->args.scratch->len > 0)
        stored_gateway_send_part(read->lane->gw, read->id, more ? UINT64_MAX : read->credit.sent,
                                 buf_bytes(reads->args.scratch));
    if (!more)
        end_active(read, OUT_OK);
}

/* Returns whether a part was sent, or the read has ended. */
static bool step_export(struct stored_reads *reads, struct stored_read *read)
{
    struct bytes part;
    struct buf *out;
    uint64_t total_bytes;
    int r = stored_export_next(read->export, STORED_PART_BYTES, &part);

    if (r == 0)
        return false;
    if (r < 0) {
        log_error("snapshot: %s", strerror(-r));
        end_active(read, OUT_INTERNAL);
        stored_turn_fatal(reads->args.turn, "the engine cannot be read");
        return true;
    }
    out = ipc_link_begin(read->lane->gw->link, PROTO_RESULT, read->id);
    if (out == NULL)
        return false; /* The gatewayd is gone, and the read ends with its link. */
    total_bytes = sizeof(int64_t) + stored_export_total(read->export);
    proto_result_encode(out, &(struct proto_result){.total_bytes = total_bytes});
    if (read->credit.sent == 0) {
        wire_put_i64(out, stored_export_revision(read->export));
        read->credit.sent = sizeof(int64_t);
    }
    buf_append_bytes(out, part);
    ipc_link_end(read->lane->gw->link);
    read->credit.sent += part.len;
    if (read->credit.sent == total_bytes)
        end_active(read, OUT_OK);
    return true;
}

static bool source_waits(const struct stored_read *read)
{
    if (read->hash != NULL)
        return kv_hash_waits(read->hash) ||
               (!read->is_hashing && read->lane->reads->hashing_count == HASHING_MAX);
    return (read->range != NULL && kv_range_waits(read->range)) ||
           (read->response != NULL && kv_response_waits(read->response));
}

/* Returns false if the read cannot go on. Otherwise it may have been freed. */
static bool step(struct stored_reads *reads, struct stored_read *read)
{
    if (!stored_read_may_send(read) || source_waits(read))
        return false;
    if (read->export != NULL)
        return step_export(reads, read);
    if (read->list != NULL)
        step_list(reads, read);
    else if (read->hash != NULL)
        step_hash(reads, read);
    else
        step_range(reads, read);
    return true;
}

/* Steps the client's next read that can go on, and returns whether there was one. The oldest gets
 * every other step. With equal shares, many long reads would all end late, or all time out. */
static bool step_client(struct stored_reads *reads, struct reads_client *client)
{
    const struct list *last = client->reads.items.prev;

    client->oldest_is_next = !client->oldest_is_next;
    if (client->oldest_is_next &&
        step(reads, LIST_ENTRY(client->by_age.next, struct stored_read, age)))
        return true;
    for (bool is_last = false; !is_last;) {
        struct list *node = rr_queue_pop(&client->reads);

        is_last = node == last;
        rr_push(&reads->clients, &client->reads, node);
        if (step(reads, LIST_ENTRY(node, struct stored_read, in_client)))
            return true;
    }
    return false;
}

/* One step per client, round robin, until the slice is used up or none can go on. Returns whether
 * there was a step. */
static bool step_clients(struct stored_reads *reads, uint64_t deadline)
{
    struct round_robin idle; /* Their many reads are not searched again after each step. */
    struct rr_queue *q;
    bool progress = false;

    rr_init(&idle);
    while ((q = rr_first(&reads->clients)) != NULL) {
        rr_requeue(&reads->clients, q); /* first, because a step may free it */
        if (!step_client(reads, CONTAINER_OF(q, struct reads_client, reads))) {
            rr_requeue(&idle, q);
            continue;
        }
        progress = true;
        if (loop_clock_ns() >= deadline)
            break;
    }
    rr_prepend(&reads->clients, &idle);
    return progress;
}

void stored_reads_send_parts(struct stored_reads *reads)
{
    uint64_t now, slice, deadline;

    if (list_empty(&reads->active))
        return;
    now = loop_clock_ns();
    slice = stored_turn_slice_ns(reads->args.turn, STORED_WORK_RESPONSES);
    /* A few expensive writes count as a light load, although they fill the turn. */
    deadline = now + MAX(slice, (now - loop_now_ns(reads->args.loop)) / 4);
    while (step_clients(reads, deadline)) {
        if (!list_empty(&reads->active) && loop_clock_ns() >= deadline) {
            stored_turn_defer(reads->args.turn, STORED_WORK_RESPONSES);
            return;
        }
    }
    /* No answer can go on. A turn follows when a window, a link or the engine is ready. */
}

/* The sources of these answers are views of the keyspace, and cannot outlive it. */
void stored_reads_end_active(struct stored_reads *reads)
{
    while (!list_empty(&reads->active))
        end_active(LIST_ENTRY(reads->active.next, struct stored_read, node), OUT_TIMEOUT_CONN_LOST);
}
