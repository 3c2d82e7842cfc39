/*
 * A round of defragmentation waits for the removal of history that is under way, and then has
 * all garbage erased and its tables merged. Writes and reads go on meanwhile. Callers that arrive
 * during a round share the next one.
 */
#include "stored/upkeep/defragment.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/outcome.h"
#include "lib/server/limits.h"
#include "lib/util/containers/list.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/kv/kv.h"
#include "stored/links/gateways.h"
#include "stored/state/state.h"
#include "stored/turn/turn.h"
#include "stored/upkeep/contents.h"
#include "stored/upkeep/reclaim.h"

enum { WAITING_MAX = 1024, LOOK_AGAIN_MS = 20 };

struct waiting {
    struct list node;
    uint64_t gateway_generation, id;
    bool in_round; /* the running merge began after this caller arrived */
};

struct stored_defragment {
    struct stored_defragment_args args;
    struct list callers; /* struct waiting */
    size_t caller_count;
    int64_t compact_revision; /* when the last caller arrived */
    bool merging;
    uint64_t merging_since_ns;
    struct loop_timer *timer;
    struct metrics_histogram rounds;
};

static void answer(struct stored_defragment *defrag, struct waiting *w)
{
    for (uint64_t i = 0; i < defrag->args.gateways->count; i++)
        if (defrag->args.gateways->items[i].generation == w->gateway_generation)
            stored_gateway_send_result(&defrag->args.gateways->items[i], w->id, OUT_OK,
                                       BYTES_EMPTY);
    list_remove(&w->node);
    defrag->caller_count--;
    free(w);
}

static void on_merged(void *user);

/* Whether some history that is compacted already will be erasable only in a moment. */
static bool is_too_early(const struct stored_defragment *defrag)
{
    const struct kv *kv = stored_state_kv(defrag->args.state);

    return kv_compact_unfinished(kv) || kv_compact_awaits_pin(kv, defrag->compact_revision) ||
           engine_leveldb_jobs_are_ending(stored_state_engine(defrag->args.state));
}

static void start_round(struct stored_defragment *defrag)
{
    if (stored_state_kv(defrag->args.state) == NULL || stored_turn_has_failed(defrag->args.turn) ||
        list_empty(&defrag->callers) || defrag->merging)
        return;
    stored_contents_give_way(defrag->args.contents);
    if (is_too_early(defrag)) {
        loop_timer_start(defrag->timer, LOOK_AGAIN_MS, 0);
        return;
    }
    defrag->merging_since_ns = loop_clock_ns();
    defrag->merging = true;
    stored_reclaim_all(defrag->args.reclaim, on_merged, defrag);
    LIST_FOREACH(it, &defrag->callers)
        LIST_ENTRY(it, struct waiting, node)->in_round = true;
}

static void on_merged(void *user)
{
    struct stored_defragment *defrag = user;
    struct engine_leveldb_stats stats;

    defrag->merging = false;
    metrics_histogram_add(&defrag->rounds, loop_clock_ns() - defrag->merging_since_ns);
    engine_leveldb_get_stats(stored_state_engine(defrag->args.state), &stats);
    log_info("defragmented: %" PRIu64 " bytes on disk", stats.disk_bytes);
    LIST_FOREACH_SAFE(it, tmp, &defrag->callers) {
        struct waiting *w = LIST_ENTRY(it, struct waiting, node);

        if (w->in_round)
            answer(defrag, w);
    }
    start_round(defrag);
}

int stored_defragment_request(struct stored_defragment *defrag, struct stored_gateway *gw,
                              uint64_t id)
{
    struct kv_state state;
    struct waiting *w;

    if (defrag->caller_count >= WAITING_MAX) {
        limit_hit(LIMIT_DEFRAGMENT_WAITERS, WAITING_MAX, NULL);
        return OUT_TOO_MANY_REQUESTS;
    }
    w = xcalloc(1, sizeof(*w));
    w->gateway_generation = gw->generation;
    w->id = id;
    list_push_back(&defrag->callers, &w->node);
    defrag->caller_count++;
    kv_get_state(stored_state_kv(defrag->args.state), &state);
    defrag->compact_revision = state.compact_revision;
    if (!defrag->merging)
        log_info("defragmenting");
    start_round(defrag);
    return -EINPROGRESS;
}

static void on_timer(void *user)
{
    start_round(user);
}

void stored_defragment_state_closed(struct stored_defragment *defrag)
{
    defrag->merging = false; /* the engine is gone; another round follows */
    if (!list_empty(&defrag->callers))
        loop_timer_start(defrag->timer, LOOK_AGAIN_MS, 0);
}

struct stored_defragment_stats stored_defragment_stats(const struct stored_defragment *defrag)
{
    return (struct stored_defragment_stats){.has_callers = !list_empty(&defrag->callers),
                                            .merging = defrag->merging,
                                            .rounds = &defrag->rounds};
}

struct stored_defragment *stored_defragment_new(const struct stored_defragment_args *args)
{
    struct stored_defragment *defrag = xcalloc(1, sizeof(*defrag));

    defrag->args = *args;
    list_init(&defrag->callers);
    defrag->rounds = (struct metrics_histogram){.first_ns = 100000000, .buckets = 13};
    defrag->timer = loop_timer_new(defrag->args.loop, "defragment", on_timer, defrag);
    return defrag;
}

void stored_defragment_free(struct stored_defragment *defrag)
{
    if (defrag == NULL)
        return;
    while (!list_empty(&defrag->callers))
        free(LIST_ENTRY(list_pop_front(&defrag->callers), struct waiting, node));
    loop_timer_free(defrag->timer);
    free(defrag);
}
