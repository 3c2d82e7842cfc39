/*
 * Ends responses in parts whose clients stall or read too slowly. Such a response is a view of the
 * past: a range keeps compaction from removing history, which counts toward the quota; a snapshot
 * keeps what it has not sent yet on the disk; a v2 listing keeps old nodes in memory.
 *
 * Each read has a debt. It grows while the read waits for its client, the faster the more harm the
 * read does, and reading pays it off. The read ends when the debt reaches read-stall-timeout. So
 * one rule covers the client that stops and the one that trickles, and time that the server itself
 * takes is not held against anybody.
 */
#include "stored/serve/reads_internal.h"

#include <inttypes.h>

#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "stored/kv/kv.h"
#include "stored/kv/read/kv_response.h"
#include "stored/links/gateways.h"
#include "stored/stored_conf.h"
#include "stored/turn/turn.h"
#include "stored/upkeep/quota_policy.h"
#include "stored/upkeep/space.h"

enum {
    TICK_MS = 100,
    /* Reading this much pays off a whole timeout. It exceeds the window, since a client's progress
     * may show only once per window. */
    PAYOFF_BYTES = 2 * PROTO_RESULT_WINDOW_BYTES,
    HARMLESS_DIVISOR = 8, /* no compaction waits for the read */
    NEARLY_FULL_FACTOR = 6,
    SORT_IDLE_MS_MAX = 1000,
    BLOCKING_MS_MAX = 1000, /* while writes wait for the history that the read holds */
};

static const struct kv_range *range_of(const struct stored_read *read)
{
    return read->response != NULL ? kv_response_range(read->response) : read->range;
}

bool stored_read_may_send(const struct stored_read *read)
{
    if (read->is_announced && !read->is_acked)
        return false; /* gatewayd has no room for it yet. */
    /* A part that waits for the disk has passed the window already. */
    return ipc_link_writable(read->lane->gw->link) &&
           (credit_allows(&read->credit, STORED_PART_BYTES, PROTO_RESULT_WINDOW_BYTES) ||
            (range_of(read) != NULL && kv_range_is_fetching(range_of(read))));
}

static bool waits_to_sort(const struct stored_read *read)
{
    return range_of(read) != NULL && kv_range_waits_to_sort(range_of(read)) &&
           stored_read_may_send(read);
}

void stored_read_watch_pace(struct stored_read *read)
{
    struct loop_timer *timer = read->lane->reads->stall_timer;
    struct kv_state state;

    kv_get_state(kv_of(read->lane->reads), &state);
    read->held_revision = state.compact_revision;
    if (!loop_timer_active(timer))
        loop_timer_start(timer, TICK_MS, TICK_MS);
}

/* Charges the read for one tick. Returns why it has to end, or NULL. */
static const char *charge(struct stored_reads *reads, struct stored_read *read,
                          int64_t compact_revision, const struct quota_usage *usage)
{
    uint64_t timeout_ms = reads->args.conf->read_stall_ns / 1000000;
    uint64_t read_bytes = MIN(read->credit.acked - read->paid_bytes, (uint64_t)PAYOFF_BYTES);
    bool is_overtaken = compact_revision > read->held_revision && read->list == NULL;
    bool holds_history = is_overtaken && read->export == NULL &&
                         (read->hash == NULL || kv_hash_holds_history(read->hash));

    if (holds_history && stored_space_awaited_bytes(reads->args.space) > 0)
        read->blocking_ms += TICK_MS;
    if (read->blocking_ms >= BLOCKING_MS_MAX)
        return "it holds compacted history, and the quota is used up";
    read->debt_ms -= MIN(read->debt_ms, timeout_ms * read_bytes / PAYOFF_BYTES);
    read->paid_bytes = read->credit.acked;
    if (timeout_ms == 0 || read->hash != NULL || stored_read_may_send(read))
        return NULL;
    if (!is_overtaken)
        read->debt_ms += TICK_MS / HARMLESS_DIVISOR;
    else if (holds_history && !quota_has_room(usage))
        read->debt_ms += (uint64_t)TICK_MS * NEARLY_FULL_FACTOR;
    else
        read->debt_ms += TICK_MS;
    return read->debt_ms >= timeout_ms ? "its client reads too slowly (read-stall-timeout)" : NULL;
}

/* A client that reads slowly must not keep the memory for sorting from the others. */
static void yield_if_idle(struct stored_read *read)
{
    if (stored_read_may_send(read) || (read->idle_ms += TICK_MS) < SORT_IDLE_MS_MAX)
        return;
    read->idle_ms = 0;
    if (read->range != NULL)
        kv_range_yield(read->range);
    if (read->response != NULL)
        kv_response_yield(read->response);
}

static void end_read(struct stored_reads *reads, struct stored_read *read, const char *why)
{
    const char *kind = read->export != NULL ? "snapshot download"
                       : read->list != NULL ? "v2 listing"
                       : read->hash != NULL ? "hash"
                       : read->is_of_write  ? "write's response"
                                            : "range";
    uint64_t others;

    reads->stalled_total++;
    if (log_pace_allows(&reads->stall_log_pace, loop_now_ms(reads->args.loop), &others))
        log_warn("canceled a %s after %" PRIu64 " bytes: %s; %" PRIu64
                 " more since the last such line",
                 kind, read->credit.acked, why, others);
    stored_gateway_send_result(read->lane->gw, read->id, OUT_READ_TOO_SLOW, BYTES_EMPTY);
    stored_read_free(read);
    stored_turn_request(reads->args.turn); /* The removal of history can continue. */
}

void stored_reads_on_stall_timer(void *user)
{
    struct stored_reads *reads = user;
    struct quota_usage usage;
    struct kv_state state;
    bool some_held_up = false;

    if (list_empty(&reads->active)) {
        loop_timer_stop(reads->stall_timer);
        return;
    }
    kv_get_state(kv_of(reads), &state);
    usage = stored_space_usage(reads->args.space);
    LIST_FOREACH(it, &reads->active)
        some_held_up = some_held_up || waits_to_sort(LIST_ENTRY(it, struct stored_read, node));
    LIST_FOREACH_SAFE(it, tmp, &reads->active) {
        struct stored_read *read = LIST_ENTRY(it, struct stored_read, node);
        const char *why = charge(reads, read, state.compact_revision, &usage);

        if (why != NULL)
            end_read(reads, read, why);
        else if (some_held_up)
            yield_if_idle(read);
    }
    if (some_held_up)
        stored_turn_request(reads->args.turn);
}
