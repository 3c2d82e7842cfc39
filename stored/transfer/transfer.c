/* Passes raftd's SNAP_* messages to the sending side or the receiving side. */
#include "stored/transfer/transfer_internal.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/messages.h"
#include "lib/util/xmalloc.h"
#include "stored/turn/turn.h"

int stored_transfer_frame(struct stored_transfer *transfer, uint16_t type, uint64_t id,
                          struct bytes body)
{
    struct proto_u64 bytes;
    int r = 0;

    if (stored_turn_has_failed(transfer->args.turn))
        return 0;
    switch (type) {
    case PROTO_SNAP_SEND:
        snap_out_begin(transfer, id);
        break;
    case PROTO_SNAP_ACK:
        r = proto_u64_decode(body, &bytes);
        if (r == 0)
            snap_out_ack(transfer, id, bytes.value);
        break;
    case PROTO_SNAP_RECEIVE:
        r = snap_in_begin(transfer, id, body);
        break;
    case PROTO_SNAP_CHUNK:
        r = snap_in_chunk(transfer, id, body);
        break;
    case PROTO_SNAP_CANCEL:
        snap_out_cancel(transfer, id);
        snap_in_cancel(transfer, id);
        break;
    default:
        r = -EPROTO;
    }
    return r;
}

void stored_transfer_work(struct stored_transfer *transfer)
{
    if (stored_turn_has_failed(transfer->args.turn))
        return;
    snap_in_stage(transfer);
    snap_out_work(transfer);
}

void stored_transfer_down(struct stored_transfer *transfer)
{
    stored_transfer_end_sending(transfer);
    snap_in_end(transfer);
}

void stored_transfer_metrics(const struct stored_transfer *transfer, struct buf *b)
{
    metrics_whole_histogram(b, "etcd_snap_db_fsync_duration_seconds",
                            "The latency distributions of syncing a received keyspace.",
                            &transfer->received_syncs);
    metrics_whole_histogram(b, "etcd_snap_db_save_total_duration_seconds",
                            "The total latency distributions of receiving a keyspace.",
                            &transfer->received);
    metrics_u64(b, "etcd_server_snapshot_apply_in_progress_total", "gauge",
                "1 if the server is applying the incoming snapshot. 0 if none.",
                transfer->snap_in != NULL);
    progress_metrics(transfer, b);
}

bool stored_transfer_is_sending(const struct stored_transfer *transfer)
{
    return transfer->snap_out != NULL;
}

const struct metrics_histogram *stored_transfer_send_times(const struct stored_transfer *transfer)
{
    return &transfer->snapshots;
}

struct stored_transfer *stored_transfer_new(const struct stored_transfer_args *args)
{
    struct stored_transfer *transfer = xcalloc(1, sizeof(*transfer));

    transfer->args = *args;
    list_init(&transfer->progresses);
    transfer->progress_timer = loop_timer_new(args->loop, "progress", progress_on_timer, transfer);
    transfer->snapshots = (struct metrics_histogram){.first_ns = 10000000, .buckets = 17};
    transfer->received = (struct metrics_histogram){.first_ns = 100000000, .buckets = 10};
    transfer->received_syncs = (struct metrics_histogram){.first_ns = 1000000, .buckets = 14};
    return transfer;
}

void stored_transfer_free(struct stored_transfer *transfer)
{
    if (transfer == NULL)
        return;
    stored_transfer_down(transfer);
    loop_timer_free(transfer->progress_timer);
    free(transfer);
}
