/*
 * Receives the leader's state into a second engine in db.recv, while the old state goes on serving.
 *
 *     RECEIVING --last chunk, SHA-256 right--> SYNCING --durable--> SYNCED --renamed--> STAGED
 *         |                                                                               |
 *         +--bad chunk, CANCEL, link down--> dropped            SNAP_ACTIVATE: swap, open, DONE
 *
 * Only a staged state can be activated. stored/state/stored_dir.h says what a crash leaves at each
 * point.
 */
#include "stored/transfer/transfer_internal.h"

#include <errno.h>
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/kv/kv.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/state/stored_dir.h"
#include "stored/stored_conf.h"
#include "stored/turn/turn.h"

enum snap_in_state { RECEIVING, SYNCING, SYNCED, STAGED };

struct stored_snap_in {
    struct stored_transfer *transfer;
    uint64_t id;
    enum snap_in_state state;
    uint64_t begun_ns, sync_begun_ns;
    struct proto_snap_meta meta; /* conf_state not kept */
    struct engine_leveldb *engine;
    struct kv_restore *restore;
    struct progress progress;
    uint64_t acked_bytes;
    uint64_t sequence;  /* the engine's last batch of this state */
    atomic_bool failed; /* set on any thread when the engine fails */
    struct loop_wake *failed_wake;
};

void snap_in_end(struct stored_transfer *transfer)
{
    struct stored_snap_in *in = TAKE(transfer->snap_in);

    if (in == NULL)
        return;
    progress_end(transfer, &in->progress);
    kv_restore_free(in->restore);
    engine_leveldb_close(in->engine);
    loop_wake_free(in->failed_wake);
    free(in);
    stored_dir_recv_drop(stored_state_dir(transfer->args.state));
}

static void answer(struct stored_transfer *transfer, enum proto_type type, uint64_t id, int outcome)
{
    struct buf *b = ipc_link_begin(stored_raftd_link(transfer->args.raftd), (uint16_t)type, id);

    if (b == NULL)
        return;
    proto_outcome_encode(b, &(struct proto_outcome){.outcome = (uint16_t)outcome});
    ipc_link_end(stored_raftd_link(transfer->args.raftd));
}

static void in_refuse(struct stored_transfer *transfer, int outcome, const char *why)
{
    struct stored_snap_in *in = transfer->snap_in;

    log_error("discarded the received snapshot at index %" PRIu64 ": %s", in->meta.index, why);
    answer(transfer, PROTO_SNAP_STAGED, in->id, outcome);
    snap_in_end(transfer);
}

static void in_ack(struct stored_snap_in *in)
{
    struct buf *b;

    if (in->acked_bytes == in->progress.bytes || engine_leveldb_is_full(in->engine))
        return;
    b = ipc_link_begin(stored_raftd_link(in->transfer->args.raftd), PROTO_SNAP_ACK, in->id);
    if (b == NULL)
        return;
    proto_u64_encode(b, &(struct proto_u64){in->progress.bytes});
    ipc_link_end(stored_raftd_link(in->transfer->args.raftd));
    in->acked_bytes = in->progress.bytes;
}

static void in_written(void *user, uint64_t sequence)
{
    struct stored_snap_in *in = user;

    if (in->state == RECEIVING)
        in_ack(in);
    else if (in->state == SYNCING && sequence >= in->sequence)
        engine_leveldb_sync(in->engine);
}

static void in_durable(void *user, uint64_t sequence)
{
    struct stored_snap_in *in = user;

    if (in->state == SYNCING && sequence >= in->sequence) {
        in->state = SYNCED;
        metrics_histogram_add(&in->transfer->received_syncs, loop_clock_ns() - in->sync_begun_ns);
        /* The turn closes the engine, which its own callback must not do. */
        stored_turn_request(in->transfer->args.turn);
    }
}

/* A failure of this engine ends only the transfer, as the member's state is intact. Any thread. */
static void in_fatal(void *user, const char *text)
{
    struct stored_snap_in *in = user;

    log_error("cannot store the received snapshot: %s", text);
    atomic_store(&in->failed, true);
    loop_wake_send(in->failed_wake);
}

static void in_on_failed(void *user)
{
    struct stored_transfer *transfer = user;

    if (transfer->snap_in != NULL && atomic_load(&transfer->snap_in->failed))
        in_refuse(transfer, OUT_INTERNAL, "it could not be written");
}

int snap_in_begin(struct stored_transfer *transfer, uint64_t id, struct bytes body)
{
    CLEANUP(freep) char *error = NULL;
    struct stored_snap_in *in;
    struct proto_snap_meta meta;
    int r = proto_snap_meta_decode(body, &meta);

    if (r != 0)
        return r;
    if (meta.cluster_id != stored_state_cluster_id(transfer->args.state)) {
        log_error("refused a snapshot of cluster %" PRIx64, meta.cluster_id);
        answer(transfer, PROTO_SNAP_STAGED, id, OUT_CLUSTER_ID_MISMATCH);
        return 0;
    }
    snap_in_end(transfer);
    in = xcalloc(1, sizeof(*in));
    in->transfer = transfer;
    in->id = id;
    in->meta = meta;
    in->meta.conf_state = BYTES_EMPTY;
    in->begun_ns = loop_clock_ns();
    in->failed_wake = loop_wake_new(transfer->args.loop, "state refused", in_on_failed, transfer);
    r = stored_dir_recv_begin(stored_state_dir(transfer->args.state));
    if (r == 0)
        r = engine_leveldb_open(
            &(struct engine_leveldb_args){.loop = transfer->args.loop,
                                          .path = stored_state_dir(transfer->args.state)->recv,
                                          .no_fsync = transfer->args.conf->unsafe_no_fsync,
                                          .written = in_written,
                                          .durable = in_durable,
                                          .fatal = in_fatal,
                                          .user = in},
            &in->engine, &error);
    if (r < 0) {
        log_error("cannot receive a snapshot into %s: %s",
                  stored_state_dir(transfer->args.state)->recv,
                  error != NULL ? error : strerror(-r));
        answer(transfer, PROTO_SNAP_STAGED, id, OUT_INTERNAL);
        loop_wake_free(in->failed_wake);
        free(in);
        return 0;
    }
    in->restore = kv_restore_new(engine_leveldb_kv(in->engine));
    transfer->snap_in = in;
    progress_begin(transfer, &in->progress, PROGRESS_RECEIVE);
    log_info("receiving the state at index %" PRIu64, meta.index);
    return 0;
}

int snap_in_chunk(struct stored_transfer *transfer, uint64_t id, struct bytes body)
{
    struct stored_snap_in *in = transfer->snap_in;
    struct engine_leveldb_stats stats;
    struct kv_snapshot_meta got;
    struct proto_snap_chunk chunk;
    int r = proto_snap_chunk_decode(body, &chunk);

    if (r != 0)
        return r;
    if (in == NULL || in->id != id || in->state != RECEIVING)
        return 0; /* The chunk belongs to a transfer that has ended. */
    if (chunk.offset != in->progress.bytes) {
        in_refuse(transfer, OUT_CORRUPT, "a chunk is missing");
        return 0;
    }
    r = kv_restore_feed(in->restore, chunk.data);
    in->progress.bytes += chunk.data.len;
    in->progress.total = kv_restore_bytes(in->restore);
    if (r == 0 && !chunk.last) {
        in_ack(in);
        return 0;
    }
    if (r == 0)
        r = kv_restore_finish(in->restore, &got);
    if (r < 0) {
        in_refuse(transfer, OUT_CORRUPT,
                  r == -EBADMSG ? kv_restore_problem(in->restore) : strerror(-r));
        return 0;
    }
    if (got.index != in->meta.index || got.term != in->meta.term ||
        got.chain_hash != in->meta.chain_hash) {
        in_refuse(transfer, OUT_CORRUPT, "it is not the state that was announced");
        return 0;
    }
    in->state = SYNCING;
    in->sync_begun_ns = loop_clock_ns();
    in->sequence = kv_restore_sequence(in->restore);
    kv_restore_free(TAKE(in->restore));
    engine_leveldb_get_stats(in->engine, &stats);
    if (stats.written_sequence >= in->sequence)
        engine_leveldb_sync(in->engine); /* Otherwise in_written starts the sync. */
    return 0;
}

void snap_in_stage(struct stored_transfer *transfer)
{
    struct stored_snap_in *in = transfer->snap_in;
    int r;

    if (in == NULL || in->state != SYNCED)
        return;
    engine_leveldb_close(TAKE(in->engine));
    loop_wake_free(TAKE(in->failed_wake));
    r = stored_turn_has_failed(transfer->args.turn) || atomic_load(&in->failed)
            ? -EIO
            : stored_dir_recv_stage(stored_state_dir(transfer->args.state));
    if (r < 0) {
        in_refuse(transfer, OUT_INTERNAL, strerror(-r));
        return;
    }
    in->state = STAGED;
    progress_end(transfer, &in->progress);
    metrics_histogram_add(&transfer->received, loop_clock_ns() - in->begun_ns);
    log_info("received the state at index %" PRIu64 ": %" PRIu64 " bytes", in->meta.index,
             in->progress.bytes);
    answer(transfer, PROTO_SNAP_STAGED, in->id, OUT_OK);
}

void snap_in_cancel(struct stored_transfer *transfer, uint64_t id)
{
    if (transfer->snap_in != NULL && transfer->snap_in->id == id)
        snap_in_end(transfer);
}

bool stored_transfer_take_staged(struct stored_transfer *transfer, uint64_t id)
{
    const struct stored_snap_in *in = transfer->snap_in;

    if (in == NULL || in->id != id || in->state != STAGED) {
        answer(transfer, PROTO_SNAP_DONE, id, OUT_INTERNAL);
        return false;
    }
    /* The engine and the restore are freed already, and the directory must stay. */
    free(TAKE(transfer->snap_in));
    progress_show_activation(transfer);
    return true;
}

void stored_transfer_activated(struct stored_transfer *transfer, uint64_t id)
{
    struct kv_state state;

    kv_get_state(kv_of(transfer), &state);
    log_info("activated the received state: index %" PRIu64 ", revision %" PRId64,
             state.applied_index, state.revision);
    progress_show(transfer);
    answer(transfer, PROTO_SNAP_DONE, id, OUT_OK);
}
