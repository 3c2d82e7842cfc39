/* The state of the transfers, shared by the files of this folder. */
#ifndef CONCLAVE_STORED_TRANSFER_TRANSFER_INTERNAL_H
#define CONCLAVE_STORED_TRANSFER_TRANSFER_INTERNAL_H

#include <stdint.h>

#include "lib/metrics/metrics.h"
#include "lib/util/bytes.h"
#include "lib/util/containers/list.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/state/state.h"
#include "stored/transfer/transfer.h"

struct kv;
struct kv_view;
struct stored_snap_in;
struct stored_snap_out;

/* The status line shows the first kind of which there is a transfer. */
enum progress_kind { PROGRESS_RECEIVE, PROGRESS_SEND, PROGRESS_EXPORT, PROGRESS_KINDS };

struct progress {
    uint64_t bytes, total; /* The transfer sets these two; a total of 0 is unknown. */
    struct list node;
    enum progress_kind kind;
    uint64_t tick_count, ticked_ms, ticked_bytes;
    uint64_t bytes_per_s, rate_count;
};

struct stored_transfer {
    struct stored_transfer_args args;
    struct stored_snap_out *snap_out; /* NULL: not sending */
    struct stored_snap_in *snap_in;   /* NULL: not receiving */
    unsigned int export_count;
    struct metrics_histogram snapshots; /* durations of sending and of exports */
    struct metrics_histogram received, received_syncs;
    struct list progresses; /* the oldest first */
    struct loop_timer *progress_timer;
    bool has_status;
};

static inline struct kv *kv_of(const struct stored_transfer *transfer)
{
    return stored_state_kv(transfer->args.state);
}

static inline struct kv_engine *engine_of(const struct stored_transfer *transfer)
{
    return engine_leveldb_kv(stored_state_engine(transfer->args.state));
}

/* progress.c */
void progress_begin(struct stored_transfer *transfer, struct progress *p, enum progress_kind kind);
void progress_end(struct stored_transfer *transfer, struct progress *p); /* harmless if repeated */
void progress_show(struct stored_transfer *transfer); /* Updates the status line. */
/* The loop is about to block for minutes, if the keyspace is large. progress_show ends this status. */
void progress_show_activation(struct stored_transfer *transfer);
void progress_on_timer(void *user);
void progress_metrics(const struct stored_transfer *transfer, struct buf *b);

/* send.c */
/* Reads the index for one time slice. Returns whether the view is complete. */
bool transfer_prepare_view(const struct stored_transfer *transfer, struct kv_view *view);
void snap_out_begin(struct stored_transfer *transfer, uint64_t id);
void snap_out_ack(struct stored_transfer *transfer, uint64_t id, uint64_t bytes);
void snap_out_cancel(struct stored_transfer *transfer, uint64_t id);
void snap_out_work(struct stored_transfer *transfer);

/* receive.c; a negative result means a malformed message. */
int snap_in_begin(struct stored_transfer *transfer, uint64_t id, struct bytes body);
int snap_in_chunk(struct stored_transfer *transfer, uint64_t id, struct bytes body);
void snap_in_stage(struct stored_transfer *transfer);
void snap_in_cancel(struct stored_transfer *transfer, uint64_t id);
void snap_in_end(struct stored_transfer *transfer);

#endif
