/*
 * Paces the removal of history as etcd does: a batch of compaction-batch-limit keys, then a pause
 * of compaction-sleep-interval. A batch may take several slices. The compact revision itself moved
 * when the entry was executed. A removal that a stop interrupts goes on after the next start.
 */
#include "stored/upkeep/compact.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/outcome.h"
#include "lib/util/containers/list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/kv/kv.h"
#include "stored/links/gateways.h"
#include "stored/state/state.h"
#include "stored/stored_conf.h"
#include "stored/turn/turn.h"
#include "stored/upkeep/space.h"

enum { BATCH_LIMIT_DEFAULT = 1000, SLEEP_MS_DEFAULT = 10, THROTTLED_STEP_KEYS = 32 };
/* A removal visits every key. Batches grow with each so many keys, or history would stay for minutes. */
enum { BATCH_SCALE_KEYS = 1000000 };

/* The answer of a compaction that waits for the physical removal. */
struct held_answer {
    struct list node;
    uint64_t gateway_generation, request_id;
    int64_t revision;
    size_t len;
    uint8_t message[];
};

struct stored_compact {
    struct stored_compact_args args;
    struct loop_timer *timer;
    size_t keys_left; /* of the batch */
    struct list held; /* struct held_answer */
    struct metrics_histogram removals, removal_slices;
    uint64_t removal_begun_ns; /* 0: no removal is under way */
    int64_t removal_ended;     /* unix time; 0: no removal has ended */
};

static struct kv *kv_of(const struct stored_compact *compact)
{
    return stored_state_kv(compact->args.state);
}

void stored_compact_hold_answer(struct stored_compact *compact, const struct stored_gateway *gw,
                                uint64_t id, int64_t revision, struct bytes message)
{
    struct held_answer *held = xmalloc(sizeof(*held) + message.len);

    held->gateway_generation = gw->generation;
    held->request_id = id;
    held->revision = revision;
    held->len = message.len;
    memcpy(held->message, message.data, message.len);
    list_push_back(&compact->held, &held->node);
}

static void release_held(struct stored_compact *compact)
{
    int64_t finished;

    if (list_empty(&compact->held))
        return;
    finished = kv_compact_finished_revision(kv_of(compact));
    LIST_FOREACH_SAFE(it, tmp, &compact->held) {
        struct held_answer *held = LIST_ENTRY(it, struct held_answer, node);
        struct stored_gateway *gw;

        if (held->revision > finished && (kv_compact_unfinished(kv_of(compact)) ||
                                          kv_compact_awaits_pin(kv_of(compact), held->revision)))
            continue;
        gw = stored_gateways_find(compact->args.gateways, held->gateway_generation);
        if (gw != NULL)
            stored_gateway_send_result(gw, held->request_id, OUT_OK,
                                       bytes_of(held->message, held->len));
        list_remove(it);
        free(held);
    }
}

void stored_compact_drop_held(struct stored_compact *compact)
{
    struct list *node;

    while ((node = list_pop_front(&compact->held)) != NULL)
        free(LIST_ENTRY(node, struct held_answer, node));
}

static uint64_t sleep_ms(const struct stored_compact *compact)
{
    uint64_t ms = compact->args.conf->compaction_sleep_ns / 1000000;

    return ms != 0 ? ms : SLEEP_MS_DEFAULT;
}

static void on_compact_timer(void *user)
{
    struct stored_compact *compact = user;
    int64_t limit = compact->args.conf->compaction_batch_limit;
    struct kv_stats stats = {0};

    if (kv_of(compact) != NULL)
        kv_get_stats(kv_of(compact), &stats);
    compact->keys_left = (limit > 0 ? (size_t)limit : BATCH_LIMIT_DEFAULT) *
                         MAX(stats.key_count / BATCH_SCALE_KEYS, (uint64_t)1);
    stored_turn_request(compact->args.turn);
}

static void remove_slice(struct stored_compact *compact)
{
    uint64_t began_ns = loop_clock_ns(), deadline = stored_turn_take_slice(compact->args.turn);
    bool is_throttled = stored_turn_is_lightly_loaded(compact->args.turn);

    if (deadline == 0)
        return;
    do {
        size_t keys = MIN(compact->keys_left,
                          (size_t)(is_throttled ? THROTTLED_STEP_KEYS : BATCH_LIMIT_DEFAULT));

        kv_compact_step(kv_of(compact), keys);
        compact->keys_left -= keys;
    } while (compact->keys_left > 0 && kv_compact_pending(kv_of(compact)) &&
             loop_clock_ns() < deadline);
    metrics_histogram_add(&compact->removal_slices, loop_clock_ns() - began_ns);
    stored_space_changed(compact->args.space);
}

static void measure(struct stored_compact *compact)
{
    if (kv_compact_unfinished(kv_of(compact))) {
        if (compact->removal_begun_ns == 0)
            compact->removal_begun_ns = loop_clock_ns();
    } else if (compact->removal_begun_ns != 0) {
        metrics_histogram_add(&compact->removals, loop_clock_ns() - compact->removal_begun_ns);
        compact->removal_begun_ns = 0;
        compact->removal_ended = time(NULL);
    }
}

void stored_compact_work(struct stored_compact *compact)
{
    struct kv *kv = kv_of(compact);

    if (stored_turn_has_failed(compact->args.turn) || kv_is_ending(kv))
        return;
    if (compact->keys_left > 0 && kv_compact_pending(kv))
        remove_slice(compact);
    measure(compact);
    release_held(compact);
    if (kv_compact_pending(kv)) {
        if (compact->keys_left == 0 && !loop_timer_active(compact->timer))
            loop_timer_start(compact->timer, sleep_ms(compact), 0);
        return;
    }
    if (!kv_compact_unfinished(kv))
        compact->keys_left = 0;
    if (kv_compact_needs_sync(kv))
        engine_leveldb_sync_written(stored_state_engine(compact->args.state));
}

void stored_compact_metrics(const struct stored_compact *compact, struct buf *b,
                            const struct kv_stats *kv)
{
    metrics_u64(b, "etcd_debugging_mvcc_db_compaction_keys_total", "counter",
                "Total number of versions removed by compaction.", kv->history_removed);
    metrics_u64(b, "etcd_debugging_mvcc_db_compaction_last", "gauge",
                "The unix time of the last compaction's end. Resets to 0 on start.",
                (uint64_t)compact->removal_ended);
    metrics_whole_histogram(b, "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
                            "Time that one batch of a compaction takes.", &compact->removal_slices);
    metrics_whole_histogram(b, "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                            "Bucketed histogram of compactions' total duration.",
                            &compact->removals);
    metrics_whole_histogram(
        b, "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        "The same as etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds, because each batch also compacts the index.",
        &compact->removal_slices);
}

struct stored_compact *stored_compact_new(const struct stored_compact_args *args)
{
    struct stored_compact *compact = xcalloc(1, sizeof(*compact));

    compact->args = *args;
    list_init(&compact->held);
    compact->removals =
        (struct metrics_histogram){.first_ns = 100000000, .per_unit = 1000000, .buckets = 14};
    compact->removal_slices =
        (struct metrics_histogram){.first_ns = 1000000, .per_unit = 1000000, .buckets = 13};
    compact->timer =
        loop_timer_new(compact->args.loop, "compact history", on_compact_timer, compact);
    return compact;
}

void stored_compact_free(struct stored_compact *compact)
{
    if (compact == NULL)
        return;
    stored_compact_drop_held(compact);
    loop_timer_free(compact->timer);
    free(compact);
}
