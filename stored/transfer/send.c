/*
 * Sends the state to another member. A kv_snapshot is pinned when raftd asks, and is read in slices
 * while the link is writable and SNAP_ACK keeps the window open. Entries are executed meanwhile.
 *
 * The loop reads the index and the small tables, which it owns. Workers produce the versions.
 */
#include "stored/transfer/transfer_internal.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/flow/credit.h"
#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/messages.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv.h"
#include "stored/kv/read/kv_view.h"
#include "stored/kv/apply/store_members.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/transfer/producer.h"
#include "stored/turn/turn.h"

enum { CHUNK_BYTES = 128 << 10 };

struct stored_snap_out {
    struct stored_transfer *transfer;
    uint64_t id, begun_ns;
    struct producer *producer;    /* NULL until the snapshot is pinned */
    struct kv_snapshot *snapshot; /* The producer owns it. */
    struct kv_snapshot_meta meta;
    struct buf members; /* as of meta.index */
    bool meta_sent, tables_sent;
    struct progress progress;
    struct credit credit; /* in bytes */
};

void stored_transfer_end_sending(struct stored_transfer *transfer)
{
    struct stored_snap_out *out = TAKE(transfer->snap_out);

    if (out == NULL)
        return;
    metrics_histogram_add(&transfer->snapshots, loop_clock_ns() - out->begun_ns);
    progress_end(transfer, &out->progress);
    if (out->producer != NULL)
        producer_free(out->producer);
    buf_fini(&out->members);
    free(out);
}

static int step(void *source, size_t max_bytes, struct buf *out)
{
    return kv_snapshot_step(source, max_bytes, out);
}

static void free_snapshot(void *source)
{
    kv_snapshot_free(source);
}

/* Returns false during a large deletion, which a snapshot would complete in one go. */
static bool pin(struct stored_snap_out *out)
{
    struct kv *kv = kv_of(out->transfer);

    if (out->snapshot != NULL)
        return true;
    if (kv_is_ending(kv))
        return false;
    out->snapshot = kv_snapshot_new(kv, &out->meta);
    out->producer = producer_new(&(struct producer_args){.engine = engine_of(out->transfer),
                                                         .step = step,
                                                         .free = free_snapshot,
                                                         .source = out->snapshot});
    store_members_encode(kv_members(kv), &out->members);
    log_info("sending the state at index %" PRIu64 ", revision %" PRId64, out->meta.index,
             out->meta.revision);
    return true;
}

void snap_out_begin(struct stored_transfer *transfer, uint64_t id)
{
    struct stored_snap_out *out;

    stored_transfer_end_sending(transfer);
    out = xcalloc(1, sizeof(*out));
    out->id = id;
    out->transfer = transfer;
    out->begun_ns = loop_clock_ns();
    transfer->snap_out = out;
    progress_begin(transfer, &out->progress, PROGRESS_SEND);
    pin(out);
    stored_turn_request(transfer->args.turn);
}

bool transfer_prepare_view(const struct stored_transfer *transfer, struct kv_view *view)
{
    enum { PREPARE_VERSIONS = 512 }; /* read from the index between two looks at the clock */
    uint64_t deadline;

    if (kv_view_prepare(view, 0))
        return true;
    deadline = stored_turn_take_slice(transfer->args.turn);
    while (loop_clock_ns() < deadline)
        if (kv_view_prepare(view, PREPARE_VERSIONS))
            return true;
    return false;
}

/* If it returns false, a turn follows. */
static bool send_meta(struct stored_snap_out *out)
{
    struct stored_transfer *transfer = out->transfer;
    struct buf *b;

    if (!transfer_prepare_view(transfer, kv_snapshot_view(out->snapshot)) ||
        !kv_snapshot_ready(out->snapshot))
        return false;
    b = ipc_link_begin(stored_raftd_link(transfer->args.raftd), PROTO_SNAP_META, out->id);
    if (b == NULL)
        return false;
    proto_snap_meta_encode(
        b, &(struct proto_snap_meta){.index = out->meta.index,
                                     .term = out->meta.term,
                                     .chain_hash = out->meta.chain_hash,
                                     .cluster_id = stored_state_cluster_id(transfer->args.state),
                                     .conf_state = buf_bytes(&out->members)});
    ipc_link_end(stored_raftd_link(transfer->args.raftd));
    out->progress.total = kv_snapshot_bytes(out->snapshot);
    return true;
}

/* Otherwise a turn follows when the link has room or SNAP_ACK arrives. */
static bool has_room(const struct stored_snap_out *out)
{
    return ipc_link_writable(stored_raftd_link(out->transfer->args.raftd)) &&
           credit_allows(&out->credit, CHUNK_BYTES, STORED_SNAP_WINDOW_BYTES);
}

static void send_chunk(struct stored_snap_out *out, struct bytes data, bool is_last)
{
    struct ipc_link *link = stored_raftd_link(out->transfer->args.raftd);
    struct buf *body = data.len > 0 ? ipc_link_begin(link, PROTO_SNAP_CHUNK, out->id) : NULL;

    if (body == NULL)
        return;
    proto_snap_chunk_encode(
        body,
        &(struct proto_snap_chunk){.offset = out->progress.bytes, .last = is_last, .data = data});
    ipc_link_end(link);
    out->credit.sent += data.len;
    out->progress.bytes = out->credit.sent;
}

static void send_tables(struct stored_snap_out *out)
{
    CLEANUP(buf_fini) struct buf chunk = BUF_INIT;
    int r;

    if (!has_room(out) || stored_turn_take_slice(out->transfer->args.turn) == 0)
        return;
    r = kv_snapshot_step(out->snapshot, CHUNK_BYTES / 2, &chunk);
    assert(r == 1);
    send_chunk(out, buf_bytes(&chunk), false);
    out->progress.total += chunk.len;
    out->tables_sent = !kv_snapshot_in_tables(out->snapshot);
}

static void send_versions(struct stored_snap_out *out)
{
    struct bytes part;
    int r = 0;

    while (has_room(out) && (r = producer_next(out->producer, CHUNK_BYTES, &part)) == 1)
        send_chunk(out, part, producer_has_ended(out->producer));
    if (r < 0) {
        CLEANUP(freep) char *text = xasprintf("snapshot: %s", strerror(-r));

        stored_turn_fatal(out->transfer->args.turn, text);
    } else if (producer_has_ended(out->producer)) {
        log_info("sent the state at index %" PRIu64 ": %" PRIu64 " bytes", out->meta.index,
                 out->progress.bytes);
        stored_transfer_end_sending(out->transfer);
    }
}

void snap_out_work(struct stored_transfer *transfer)
{
    struct stored_snap_out *out = transfer->snap_out;

    if (out == NULL || !pin(out) || !stored_raftd_is_up(transfer->args.raftd))
        return;
    out->meta_sent = out->meta_sent || send_meta(out);
    if (out->meta_sent && !out->tables_sent)
        send_tables(out);
    if (out->tables_sent)
        send_versions(out);
}

void snap_out_ack(struct stored_transfer *transfer, uint64_t id, uint64_t bytes)
{
    struct stored_snap_out *out = transfer->snap_out;

    if (out == NULL || out->id != id || !credit_ack(&out->credit, bytes))
        return;
    stored_turn_request(transfer->args.turn);
}

void snap_out_cancel(struct stored_transfer *transfer, uint64_t id)
{
    if (transfer->snap_out != NULL && transfer->snap_out->id == id)
        stored_transfer_end_sending(transfer);
}
