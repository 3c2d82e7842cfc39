/*
 * Produces Maintenance.Snapshot on workers, at most two pieces ahead of the link.
 *
 * One job is one slice: it measures some versions or produces a piece. The worker owns the export
 * during a slice and the loop owns it in between. A slice can take seconds after a compaction, so
 * a cancelled export is freed when its jobs end. The hash can cost as much as both walks, so a
 * second job hashes the piece that is being sent while the next one is produced.
 *
 * A backup may take longer, but a put may not. While many entries are executed, the export
 * therefore keeps a fixed pace. The pace is per processor, because the client often shares our
 * processors and needs more of them than we do. While there are writes, the pieces are small,
 * because a put passes half a dozen threads and would wait for a burst at each.
 */
#include "stored/transfer/transfer_internal.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/server/limits.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/processors.h"
#include "lib/util/sha256.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_export.h"
#include "stored/kv/kv_freeze.h"
#include "stored/turn/turn.h"

enum {
    EXPORTS_MAX = 16,       /* each export pins files that LevelDB would remove */
    TAKE_LEASES = 4096,     /* per turn: some tenths of a millisecond */
    MEASURE_RECORDS = 1024, /* per slice: less than a millisecond */
    PIECE_BYTES = 64 << 10,
    IDLE_SCALE = 7, /* of both without writes; a piece and its last page then fit into 512 KiB */
    PIECE_BYTES_KEPT = 512 << 10,    /* a large value makes a larger piece */
    LOOK_MS = 50,                    /* the interval over which the load is measured */
    BUSY_ENTRIES = 50,               /* per LOOK_MS: 1000 entries per second */
    BUSY_NS_PER_KIB = 56000,         /* of one processor: 18 MB/s */
    LATE_NS = 2000000,               /* the pace makes up for a timer that is this late */
    MEASURE_COSTS_BYTES = 128 << 10, /* a slice of measuring takes about as long as sending this */
};

struct stored_export {
    struct stored_transfer *transfer; /* loop thread only */
    struct kv_export *export;
    bool running; /* a slice is under way */
    size_t scale; /* of that slice */
    bool hashing; /* a job reads `taken` and owns `sha` */
    struct sha256 *sha;
    bool ended; /* the last piece was produced */
    bool measured;
    int result; /* of the worker, once it failed */
    uint64_t total, begun_ns;
    struct buf taken; /* being sent, from taken_at on */
    size_t taken_at;
    struct loop_timer *pace_timer;
    uint64_t look_ns, look_index; /* time and applied index at the start of the interval */
    bool busy;                    /* the last interval had many entries */
    uint64_t next_ns;             /* while busy, the next slice waits until then */
    uint64_t busy_ns_per_kib;
    bool cancelled;
    struct buf made; /* the next piece */
};

static void release(struct stored_export *x)
{
    if (x->running || x->hashing)
        return; /* The last job to end comes here again. */
    x->transfer->export_count--;
    sha256_free(x->sha);
    kv_export_free(x->export);
    buf_fini(&x->taken);
    buf_fini(&x->made);
    free(x);
}

/* Worker thread. */
static void run(void *arg)
{
    struct stored_export *x = arg;
    int r;

    if (!x->measured) {
        r = kv_export_measure(x->export, x->scale * MEASURE_RECORDS);
        x->measured = r == 0;
    } else {
        r = kv_export_produce(x->export, x->scale * PIECE_BYTES, &x->made);
        x->ended = r == 0;
    }
    x->result = r < 0 ? r : 0;
}

/* Worker thread. */
static void hash(void *arg)
{
    struct stored_export *x = arg;

    sha256_add(x->sha, buf_bytes(&x->taken));
}

/* ---- pace ---- */

/* Whether the pace allows another slice. If not, a timer requests a turn when it does. */
static bool has_room(struct stored_export *x)
{
    uint64_t now = loop_clock_ns(), passed_ms = (now - x->look_ns) / 1000000;

    if (passed_ms >= LOOK_MS) {
        x->busy = (kv_applied_index(kv_of(x->transfer)) - x->look_index) * LOOK_MS >=
                  BUSY_ENTRIES * passed_ms;
        x->look_ns = now;
        x->look_index = kv_applied_index(kv_of(x->transfer));
    }
    /* The writes to a frozen keyspace are refused until this export is done. */
    if (!x->busy || now >= x->next_ns || kv_freeze_index(kv_of(x->transfer)) != 0)
        return true;
    if (!loop_timer_active(x->pace_timer))
        loop_timer_start(x->pace_timer, (x->next_ns - now) / 1000000 + 1, 0);
    return false;
}

/* Bytes that went at full speed are free, or the first writes would stop the export for long. */
static void spend(struct stored_export *x, uint64_t bytes)
{
    if (!x->busy)
        return;
    x->next_ns = MAX(x->next_ns, loop_clock_ns() - LATE_NS) + bytes / 1024 * x->busy_ns_per_kib;
}

static void on_pace(void *user)
{
    struct stored_export *x = user;

    stored_turn_request(x->transfer->args.turn);
}

/* ---- the worker's results ---- */

static void start(struct stored_export *x);

static void done(void *arg)
{
    struct stored_export *x = arg;

    x->running = false;
    if (x->cancelled) {
        release(x);
        return;
    }
    if (x->measured && x->total == 0) {
        x->total = kv_export_total(x->export);
        log_info("sending a snapshot of revision %" PRId64 ": %" PRIu64
                 " bytes, measured in %" PRIu64 " ms",
                 kv_export_revision(x->export), x->total,
                 (loop_clock_ns() - x->begun_ns) / 1000000);
    }
    if (x->made.len == 0)
        spend(x, MEASURE_COSTS_BYTES);
    if (x->result == 0 && x->made.len == 0 && has_room(x))
        start(x);
    else
        stored_turn_request(x->transfer->args.turn);
}

static void start(struct stored_export *x)
{
    if (x->running || x->ended || x->result < 0 || x->made.len > 0)
        return;
    x->running = true;
    x->scale = x->busy || stored_turn_is_gentle(x->transfer->args.turn) ? 1 : IDLE_SCALE;
    kv_engine_submit(
        engine_of(x->transfer),
        (struct kv_engine_job){.run = run, .done = done, .arg = x, .cancelled = &x->cancelled});
}

static void hash_done(void *arg)
{
    struct stored_export *x = arg;

    x->hashing = false;
    if (x->cancelled)
        release(x);
    else
        stored_turn_request(x->transfer->args.turn);
}

static void take_piece(struct stored_export *x)
{
    struct buf spare = x->taken;

    spend(x, x->made.len);
    buf_clear(&spare);
    buf_trim(&spare, PIECE_BYTES_KEPT);
    x->taken = x->made;
    x->made = spare;
    x->taken_at = 0;
    x->hashing = true;
    kv_engine_submit(engine_of(x->transfer),
                     (struct kv_engine_job){
                         .run = hash, .done = hash_done, .arg = x, .cancelled = &x->cancelled});
    start(x);
}

static void take_hash(struct stored_export *x)
{
    buf_clear(&x->taken);
    sha256_end(x->sha, buf_reserve(&x->taken, SHA256_BYTES));
    x->taken.len = SHA256_BYTES;
    x->taken_at = 0;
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
    x->sha = sha256_new();
    x->pace_timer = loop_timer_new(transfer->args.loop, "snapshot pace", on_pace, x);
    x->look_ns = x->begun_ns;
    x->look_index = kv_applied_index(kv_of(x->transfer));
    x->busy_ns_per_kib = BUSY_NS_PER_KIB * 1000ULL / processors_usable();
    return x;
}

void stored_export_free(struct stored_export *x)
{
    if (x == NULL)
        return;
    metrics_histogram_add(&x->transfer->snapshots, loop_clock_ns() - x->begun_ns);
    loop_timer_free(TAKE(x->pace_timer));
    x->cancelled = true;
    release(x);
}

int stored_export_next(struct stored_export *x, size_t max_bytes, struct bytes *ret_part)
{
    if (x->taken_at == x->taken.len) {
        if (x->running || x->hashing)
            return 0;
        if (x->result < 0)
            return x->result;
        if (x->made.len == 0 && !x->ended) {
            if (!kv_export_take_leases(x->export, TAKE_LEASES))
                stored_turn_request(x->transfer->args.turn);
            else if (transfer_prepare_view(x->transfer, kv_export_view(x->export)) &&
                     kv_export_ready(x->export) && has_room(x))
                start(x);
            return 0; /* A turn also follows when the engine has written. */
        }
        if (x->made.len == 0)
            take_hash(x);
        else if (has_room(x))
            take_piece(x);
        else
            return 0;
    }
    *ret_part = bytes_of(x->taken.data + x->taken_at, MIN(max_bytes, x->taken.len - x->taken_at));
    x->taken_at += ret_part->len;
    return 1;
}

uint64_t stored_export_total(const struct stored_export *x)
{
    assert(x->total > 0);
    return x->total;
}
