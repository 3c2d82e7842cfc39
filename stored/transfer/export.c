/* Produces Maintenance.Snapshot. The loop reads the leases and the index, and workers the rest. */
#include "stored/transfer/transfer_internal.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/server/limits.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv.h"
#include "stored/kv/snapshot/kv_export.h"
#include "stored/kv/apply/kv_freeze.h"
#include "stored/transfer/producer.h"
#include "stored/turn/turn.h"

enum {
    EXPORTS_MAX = 16,     /* Each keeps data on the disk that would be freed. */
    TAKE_LEASES = 4096,   /* per turn: some tenths of a millisecond */
    MEASURED_BYTES = 128, /* Measuring a version takes about as long as sending so many. */
};

struct stored_export {
    struct stored_transfer *transfer;
    struct kv_export *export; /* The producer owns it. */
    struct producer *producer;
    bool is_ready;
    uint64_t begun_ns;
    struct progress progress;
};

static int step(void *source, size_t max_bytes, struct buf *out)
{
    int r = kv_export_measure(source, max_bytes / MEASURED_BYTES);

    return r != 0 ? r : kv_export_step(source, max_bytes, out);
}

static void free_export(void *source)
{
    kv_export_free(source);
}

struct stored_export *stored_export_new(struct stored_transfer *transfer, bool has_v2)
{
    struct stored_export *x;

    if (transfer->export_count >= EXPORTS_MAX) {
        limit_hit(LIMIT_SNAPSHOT_DOWNLOADS, EXPORTS_MAX, NULL);
        return NULL;
    }
    transfer->export_count++;
    x = xcalloc(1, sizeof(*x));
    x->transfer = transfer;
    x->begun_ns = loop_clock_ns();
    x->export = kv_export_new(kv_of(transfer));
    if (!has_v2)
        kv_export_omit_v2(x->export);
    x->producer = producer_new(&(struct producer_args){
        .engine = engine_of(transfer), .step = step, .free = free_export, .source = x->export});
    progress_begin(transfer, &x->progress, PROGRESS_EXPORT);
    return x;
}

void stored_export_free(struct stored_export *x)
{
    if (x == NULL)
        return;
    metrics_histogram_add(&x->transfer->snapshots, loop_clock_ns() - x->begun_ns);
    x->transfer->export_count--;
    progress_end(x->transfer, &x->progress);
    producer_free(x->producer);
    free(x);
}

/* If it returns false, a turn follows. */
static bool prepare(struct stored_export *x)
{
    if (!kv_export_take_leases(x->export, TAKE_LEASES)) {
        stored_turn_request(x->transfer->args.turn);
        return false;
    }
    return transfer_prepare_view(x->transfer, kv_export_view(x->export)) &&
           kv_export_ready(x->export);
}

int stored_export_next(struct stored_export *x, size_t max_bytes, struct bytes *ret_part)
{
    int r;

    x->is_ready = x->is_ready || prepare(x);
    if (!x->is_ready)
        return 0;
    /* The writes to a frozen keyspace are refused until this export is done. */
    if (kv_freeze_index(kv_of(x->transfer)) != 0)
        producer_hurry(x->producer);
    r = producer_next(x->producer, max_bytes, ret_part);
    if (r != 1)
        return r;
    if (x->progress.total == 0) { /* The workers no longer change it. */
        x->progress.total = kv_export_total(x->export);
        log_info("sending a snapshot of revision %" PRId64 ": %" PRIu64
                 " bytes, measured in %" PRIu64 " ms",
                 kv_export_revision(x->export), x->progress.total,
                 (loop_clock_ns() - x->begun_ns) / 1000000);
    }
    x->progress.bytes += ret_part->len;
    return 1;
}

uint64_t stored_export_total(const struct stored_export *x)
{
    assert(x->progress.total > 0);
    return x->progress.total;
}

int64_t stored_export_revision(const struct stored_export *x)
{
    return kv_export_revision(x->export);
}
