/* Shows how far the transfers have come: in the log, the status line and the metrics. */
#include "stored/transfer/transfer_internal.h"

#include <stdio.h>

#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/text/progress_text.h"
#include "lib/util/xmalloc.h"

enum {
    TICK_MS = 1000,
    FIRST_LOG_TICKS = 10,
    LOG_TICKS = 30,
    RATE_TICKS = 20, /* Older ones count less and less for the remaining time. */
};

static const struct {
    const char *label, *doing;
} kinds[PROGRESS_KINDS] = {
    [PROGRESS_RECEIVE] = {"receive", "receiving the keyspace"},
    [PROGRESS_SEND] = {"send", "sending the keyspace to a member"},
    [PROGRESS_EXPORT] = {"snapshot", "sending a snapshot to a client"},
};

/* Between members, the total lacks some framing. */
static uint64_t total_of(const struct progress *p)
{
    return p->total != 0 ? MAX(p->total, p->bytes) : 0;
}

static uint64_t remaining_s(const struct progress *p)
{
    if (p->total <= p->bytes || p->bytes_per_s == 0)
        return 0;
    return (p->total - p->bytes) / p->bytes_per_s + 1;
}

static char *describe(const struct progress *p)
{
    CLEANUP(freep) char *text = progress_text(p->bytes, total_of(p), remaining_s(p));

    return xasprintf("%s: %s", kinds[p->kind].doing, text);
}

static const struct progress *oldest_of(const struct stored_transfer *transfer,
                                        enum progress_kind kind)
{
    LIST_FOREACH(it, &transfer->progresses)
        if (LIST_ENTRY(it, struct progress, node)->kind == kind)
            return LIST_ENTRY(it, struct progress, node);
    return NULL;
}

void progress_show(struct stored_transfer *transfer)
{
    const struct progress *p = NULL;
    CLEANUP(freep) char *text = NULL;

    for (int kind = 0; kind < PROGRESS_KINDS && p == NULL; kind++)
        p = oldest_of(transfer, (enum progress_kind)kind);
    text = p != NULL && p->tick_count > 0 ? describe(p) : NULL;
    if (transfer->args.status != NULL && (text != NULL || transfer->has_status))
        transfer->args.status(transfer->args.user, text != NULL ? text : "");
    transfer->has_status = text != NULL;
}

void progress_show_activation(struct stored_transfer *transfer)
{
    static const char text[] = "reading the received keyspace to build its index";

    log_info("%s; no entries are applied meanwhile", text);
    if (transfer->args.status != NULL)
        transfer->args.status(transfer->args.user, text);
    transfer->has_status = true;
}

static void tick(struct progress *p, uint64_t now_ms)
{
    uint64_t rate = (p->bytes - p->ticked_bytes) * 1000 / MAX(now_ms - p->ticked_ms, (uint64_t)1);
    CLEANUP(freep) char *text = NULL;

    if (p->bytes > 0) { /* The preparation says nothing about the rate. */
        p->rate_count = MIN(p->rate_count + 1, (uint64_t)RATE_TICKS);
        p->bytes_per_s = (p->bytes_per_s * (p->rate_count - 1) + rate) / p->rate_count;
    }
    p->ticked_bytes = p->bytes;
    p->ticked_ms = now_ms;
    if (++p->tick_count % LOG_TICKS != FIRST_LOG_TICKS)
        return;
    text = describe(p);
    log_info("%s", text);
}

void progress_on_timer(void *user)
{
    struct stored_transfer *transfer = user;

    LIST_FOREACH(it, &transfer->progresses)
        tick(LIST_ENTRY(it, struct progress, node), loop_now_ms(transfer->args.loop));
    progress_show(transfer);
}

void progress_begin(struct stored_transfer *transfer, struct progress *p, enum progress_kind kind)
{
    *p = (struct progress){.kind = kind, .ticked_ms = loop_now_ms(transfer->args.loop)};
    if (list_empty(&transfer->progresses))
        loop_timer_start(transfer->progress_timer, TICK_MS, TICK_MS);
    list_push_back(&transfer->progresses, &p->node);
}

void progress_end(struct stored_transfer *transfer, struct progress *p)
{
    list_remove(&p->node);
    if (list_empty(&transfer->progresses))
        loop_timer_stop(transfer->progress_timer);
    progress_show(transfer);
}

static uint64_t bytes_of_progress(const struct progress *p)
{
    return p->bytes;
}

static void put_gauge(const struct stored_transfer *transfer, struct buf *b, const char *name,
                      const char *help, uint64_t (*value)(const struct progress *p))
{
    metrics_family(b, name, "gauge", help);
    for (int kind = 0; kind < PROGRESS_KINDS; kind++) {
        const struct progress *p = oldest_of(transfer, (enum progress_kind)kind);
        char labels[32];

        snprintf(labels, sizeof(labels), "kind=\"%s\"", kinds[kind].label);
        metrics_sample(b, name, labels, p != NULL ? value(p) : 0);
    }
}

void progress_metrics(const struct stored_transfer *transfer, struct buf *b)
{
    put_gauge(
        transfer, b, "conclave_stored_transfer_done_bytes",
        "Bytes done of the oldest running transfer of each kind: snapshot (to a client), send (to a member) or receive.",
        bytes_of_progress);
    put_gauge(
        transfer, b, "conclave_stored_transfer_size_bytes",
        "Size of the oldest running transfer of each kind; 0 if there is none, or if its size is unknown.",
        total_of);
    put_gauge(
        transfer, b, "conclave_stored_transfer_remaining_seconds",
        "Estimated time until the oldest running transfer of each kind completes; 0 if it is unknown.",
        remaining_s);
}
