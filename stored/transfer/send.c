/*
 * Sends the state to another member. A kv_snapshot is pinned when raftd asks, and is read in slices
 * while the link is writable and SNAP_ACK keeps the window open. Entries are executed meanwhile.
 *
 * A worker reads the versions, because one step of LevelDB's iterator passes over any number of
 * deleted records, and after a compaction there are millions.
 */
#include "stored/transfer/transfer_internal.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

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
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_view.h"
#include "stored/kv/store_members.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/turn/turn.h"

enum {
    CHUNK_BYTES = 128 << 10,
    GENTLE_CHUNK_BYTES = 64 << 10,
    /* Each chunk waits for a busy loop, and raftd holds the log only for so long. */
    LARGE_CHUNK_BYTES = 1 << 20,
};

struct stored_snap_out {
    uint64_t id, begun_ns;
    struct kv_snapshot *snapshot; /* NULL until it is pinned */
    struct kv_snapshot_meta meta;
    struct buf members; /* as of meta.index */
    bool meta_sent;
    uint64_t sent_bytes, acked_bytes;
    struct stored_transfer *transfer;
    bool job_running, cancelled;

    /* A running job owns `snapshot` and the fields below. */
    size_t chunk_bytes;
    struct buf chunk;
    int result; /* of kv_snapshot_step */
};

static void out_free(struct stored_snap_out *out)
{
    kv_snapshot_free(out->snapshot);
    buf_fini(&out->members);
    buf_fini(&out->chunk);
    free(out);
}

void stored_transfer_end_sending(struct stored_transfer *transfer)
{
    struct stored_snap_out *out = TAKE(transfer->snap_out);

    if (out == NULL)
        return;
    metrics_histogram_add(&transfer->snapshots, loop_clock_ns() - out->begun_ns);
    out->cancelled = true;
    if (!out->job_running)
        out_free(out); /* Otherwise send_chunk does it. */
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
    pin(out);
    stored_turn_request(transfer->args.turn);
}

static void read_chunk(void *arg)
{
    struct stored_snap_out *out = arg;

    buf_clear(&out->chunk);
    out->result = kv_snapshot_step(out->snapshot, out->chunk_bytes, &out->chunk);
}

static void send_chunk(void *arg)
{
    struct stored_snap_out *out = arg;
    struct stored_transfer *transfer = out->transfer;
    struct buf *b = &out->chunk, *body;
    int r = out->result;

    out->job_running = false;
    if (out->cancelled) {
        out_free(out);
        return;
    }
    stored_turn_request(transfer->args.turn);
    if (r < 0) {
        CLEANUP(freep) char *text = xasprintf("snapshot: %s", strerror(-r));

        stored_turn_fatal(transfer->args.turn, text);
        return;
    }
    if (b->len == 0 && r != 0)
        return;
    body = ipc_link_begin(stored_raftd_link(transfer->args.raftd), PROTO_SNAP_CHUNK, out->id);
    if (body == NULL)
        return;
    proto_snap_chunk_encode(body, &(struct proto_snap_chunk){.offset = out->sent_bytes,
                                                             .last = r == 0,
                                                             .data = buf_bytes(b)});
    ipc_link_end(stored_raftd_link(transfer->args.raftd));
    out->sent_bytes += b->len;
    if (r == 0) {
        log_info("sent the state at index %" PRIu64 ": %" PRIu64 " bytes", out->meta.index,
                 out->sent_bytes);
        stored_transfer_end_sending(transfer);
    }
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

static size_t choose_chunk_bytes(const struct stored_snap_out *out)
{
    if (stored_turn_is_gentle(out->transfer->args.turn))
        return GENTLE_CHUNK_BYTES;
    return engine_of(out->transfer)->is_large && !kv_snapshot_in_tables(out->snapshot)
               ? LARGE_CHUNK_BYTES
               : CHUNK_BYTES;
}

void snap_out_work(struct stored_transfer *transfer)
{
    struct stored_snap_out *out = transfer->snap_out;

    if (out == NULL || out->job_running || !pin(out) || !stored_raftd_is_up(transfer->args.raftd) ||
        !transfer_prepare_view(transfer, kv_snapshot_view(out->snapshot)) ||
        !kv_snapshot_ready(out->snapshot))
        return; /* A turn follows when the engine has written. */
    if (!out->meta_sent) {
        struct buf *b =
            ipc_link_begin(stored_raftd_link(transfer->args.raftd), PROTO_SNAP_META, out->id);

        if (b == NULL)
            return;
        proto_snap_meta_encode(b, &(struct proto_snap_meta){
                                      .index = out->meta.index,
                                      .term = out->meta.term,
                                      .chain_hash = out->meta.chain_hash,
                                      .cluster_id = stored_state_cluster_id(transfer->args.state),
                                      .conf_state = buf_bytes(&out->members)});
        ipc_link_end(stored_raftd_link(transfer->args.raftd));
        out->meta_sent = true;
    }
    out->chunk_bytes = choose_chunk_bytes(out);
    if (!ipc_link_writable(stored_raftd_link(transfer->args.raftd)) ||
        out->sent_bytes - out->acked_bytes + out->chunk_bytes > STORED_SNAP_WINDOW_BYTES)
        return; /* A turn follows when the link has room or SNAP_ACK arrives. */
    if (stored_turn_take_slice(transfer->args.turn) == 0)
        return;
    if (kv_snapshot_in_tables(out->snapshot)) {
        read_chunk(out);
        send_chunk(out);
        return;
    }
    out->job_running = true;
    kv_engine_submit(engine_of(transfer), (struct kv_engine_job){.run = read_chunk,
                                                                 .done = send_chunk,
                                                                 .arg = out,
                                                                 .cancelled = &out->cancelled});
}

void snap_out_ack(struct stored_transfer *transfer, uint64_t id, uint64_t bytes)
{
    struct stored_snap_out *out = transfer->snap_out;

    if (out == NULL || out->id != id || bytes > out->sent_bytes || bytes < out->acked_bytes)
        return;
    out->acked_bytes = bytes;
    stored_turn_request(transfer->args.turn);
}

void snap_out_cancel(struct stored_transfer *transfer, uint64_t id)
{
    if (transfer->snap_out != NULL && transfer->snap_out->id == id)
        stored_transfer_end_sending(transfer);
}
