/* See audit.h. */
#include "lib/audit/audit.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/audit/effects.h"
#include "lib/audit/queue.h"
#include "lib/audit/record.h"
#include "lib/audit/target.h"
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/util/xmalloc.h"

enum {
    CHORE_MS = 1000,
    WINDOW_MS = 10000, /* of the limits on the ordinary log */
    TROUBLE_LOG_MS = 60000,
    BACKLOG_BYTES_MAX = 8 << 20, /* 40,000 typical lines */
    STALL_MS = 5000,             /* without a written line; then a strict log is overloaded */
    WAIT_MS = 2 * STALL_MS,      /* A line may wait for an earlier sync and for its own. */
};

/* Each topic has its own limit, so that a flood of logins cannot hide an administrative change.
 * Nor can requests without a result, which anybody can produce by leaving early. */
enum topic { TOPIC_ADMIN, TOPIC_ADMIN_UNKNOWN, TOPIC_LOGIN, TOPIC_CONSOLE, TOPIC_COUNT };

static const struct {
    const char *name;
    enum log_level level;
    unsigned int lines_max; /* per window */
} topics[TOPIC_COUNT] = {
    [TOPIC_ADMIN] = {"administrative request", LOG_LEVEL_INFO, 50},
    [TOPIC_ADMIN_UNKNOWN] = {"administrative request", LOG_LEVEL_INFO, 10},
    [TOPIC_LOGIN] = {"failed login", LOG_LEVEL_WARN, 10},
    [TOPIC_CONSOLE] = {"console change", LOG_LEVEL_INFO, 100},
};

struct window {
    uint64_t end_ms, count;
};

struct audit {
    struct loop *loop;
    struct loop_timer *chore;
    struct buf line, text, revocation;
    struct audit_effects effects;
    struct window windows[TOPIC_COUNT];

    const char *setting;
    struct audit_queue *queue; /* NULL: the audit log is off */
    bool is_strict, v3_needs_user, v2_needs_user;
    uint64_t queued, written; /* positions in the bytes of all lines */
    uint64_t progress_ms;     /* when `written` last grew, or was equal to `queued` */
    struct list waiters;      /* by position */
    struct loop_wake *wake;   /* NULL unless it is strict */
    struct audit_stamp stamp;
    uint64_t lines, dropped;
    uint64_t gap; /* lines dropped since the last one that was queued */
    struct log_pace error_pace, drop_pace;
};

/* ---- the ordinary log ---- */

static void close_window(struct audit *a, enum topic topic)
{
    struct window *w = &a->windows[topic];

    if (w->count > topics[topic].lines_max)
        log_write(topics[topic].level, "%" PRIu64 " more %ss were not logged here (rate limit)",
                  w->count - topics[topic].lines_max, topics[topic].name);
    *w = (struct window){0};
}

static void log_summary(struct audit *a, enum topic topic, const struct audit_record *record)
{
    struct window *w = &a->windows[topic];

    if (w->count++ == 0)
        w->end_ms = loop_now_ms(a->loop) + WINDOW_MS;
    if (w->count > topics[topic].lines_max)
        return;
    buf_clear(&a->line);
    audit_put_summary(&a->line, record);
    log_write(topics[topic].level, "%s:%.*s", topics[topic].name, (int)a->line.len,
              (const char *)a->line.data);
}

/* ---- the audit log ---- */

/* Begins a->line with the line that reports a gap, if there is one. Returns the time. */
static struct timespec begin_lines(struct audit *a)
{
    struct timespec now;

    clock_gettime(CLOCK_REALTIME, &now);
    buf_clear(&a->line);
    if (a->gap != 0)
        audit_put_mark(&a->line, &a->stamp, now, "dropped", "lines", a->gap);
    return now;
}

static void enqueue_lines(struct audit *a)
{
    if (a->queued == a->written)
        a->progress_ms = loop_now_ms(a->loop);
    audit_queue_add(a->queue, buf_bytes(&a->line));
    a->queued += a->line.len;
    a->gap = 0;
}

/* A start without its stop marks a crash. */
static void enqueue_process_mark(struct audit *a, const char *kind)
{
    audit_put_mark(&a->line, &a->stamp, begin_lines(a), kind, "pid", (uint64_t)getpid());
    enqueue_lines(a);
}

static uint64_t backlog_bytes(const struct audit *a)
{
    return a->queued - audit_queue_written(a->queue);
}

/* Refusing requests cannot hold back expiries, so they have a bound of their own. */
static bool has_room(const struct audit *a)
{
    return backlog_bytes(a) < (a->is_strict ? 2 * BACKLOG_BYTES_MAX : BACKLOG_BYTES_MAX);
}

void audit_set_needs_user(struct audit *a, bool of_v3, bool of_v2)
{
    a->v3_needs_user = of_v3;
    a->v2_needs_user = of_v2;
}

static bool is_without_effect(const struct audit *a, const struct audit_record *record)
{
    if (record->result != AUDIT_UNKNOWN)
        return record->result != AUDIT_OK;
    return record->kind == AUDIT_LOGIN ||
           (record->user.len == 0 &&
            (strcmp(record->protocol, "v2") == 0 ? a->v2_needs_user : a->v3_needs_user));
}

/* Anybody can cause lines without an effect. They must not take the part of the queue or of the disk
 * without which a strict log refuses all clients. */
static bool takes_line(const struct audit *a, const struct audit_record *record)
{
    if (!a->is_strict || record->kind == AUDIT_EXPIRY)
        return has_room(a);
    return !is_without_effect(a, record) ||
           (backlog_bytes(a) < BACKLOG_BYTES_MAX / 2 && !audit_queue_is_low_on_space(a->queue));
}

static void drop_line(struct audit *a)
{
    a->gap++;
    a->dropped++;
    if (log_pace_every(&a->drop_pace, TROUBLE_LOG_MS, loop_now_ms(a->loop), NULL))
        log_warn("audit log %s: its queue or disk is nearly full, so lines are being dropped; "
                 "conclave_audit_dropped_lines_total counts them",
                 a->setting);
}

void audit_write(struct audit *a, const struct audit_record *record)
{
    bool may_have_changed = record->result == AUDIT_OK || record->result == AUDIT_UNKNOWN;

    if (record->kind == AUDIT_LOGIN && record->result == AUDIT_DENIED)
        log_summary(a, TOPIC_LOGIN, record);
    else if (record->kind == AUDIT_ADMIN && may_have_changed)
        log_summary(a, record->result == AUDIT_OK ? TOPIC_ADMIN : TOPIC_ADMIN_UNKNOWN, record);
    else if (record->kind == AUDIT_WRITE && record->is_console && may_have_changed)
        log_summary(a, TOPIC_CONSOLE, record);
    if (a->queue == NULL)
        return;
    a->lines++;
    if (takes_line(a, record)) {
        audit_put_line(&a->line, &a->stamp, begin_lines(a), record);
        enqueue_lines(a);
    } else {
        drop_line(a);
    }
}

static void report_trouble(struct audit *a)
{
    int error = audit_queue_take_reopen_error(a->queue);

    if (error != 0)
        log_error("audit log %s cannot be reopened: %s; the old file stays in use", a->setting,
                  strerror(error));
    error = audit_queue_error(a->queue);
    if (error != 0 && log_pace_every(&a->error_pace, TROUBLE_LOG_MS, loop_now_ms(a->loop), NULL))
        log_error("audit log %s cannot be written: %s; retrying", a->setting, strerror(error));
    if (a->gap != 0 && has_room(a)) {
        (void)begin_lines(a);
        enqueue_lines(a);
    }
}

void audit_put_metrics(const struct audit *a, struct buf *out)
{
    metrics_u64(out, "conclave_audit_lines_total", "counter",
                "Lines produced for the audit log, including dropped ones.", a->lines);
    metrics_u64(out, "conclave_audit_dropped_lines_total", "counter",
                "Lines dropped because the audit log was too slow or could not be written.",
                a->dropped);
    metrics_u64(out, "conclave_audit_refusing", "gauge",
                "1 while requests are refused because the audit log cannot record them.",
                audit_is_overloaded(a));
}

/* ---- waiting for a strict log ---- */

bool audit_must_wait(const struct audit *a)
{
    return a->is_strict && a->written < a->queued;
}

bool audit_is_overloaded(const struct audit *a)
{
    return audit_must_wait(a) &&
           (audit_queue_error(a->queue) != 0 || backlog_bytes(a) >= BACKLOG_BYTES_MAX ||
            (loop_now_ms(a->loop) >= a->progress_ms + STALL_MS &&
             audit_queue_written(a->queue) == a->written));
}

void audit_wait(struct audit *a, struct audit_waiter *waiter, audit_waiter_cb done)
{
    assert(audit_must_wait(a));
    *waiter = (struct audit_waiter){
        .position = a->queued, .deadline_ms = loop_now_ms(a->loop) + WAIT_MS, .done = done};
    list_init(&waiter->node);
    list_push_back(&a->waiters, &waiter->node);
}

void audit_wait_cancel(struct audit_waiter *waiter)
{
    list_remove(&waiter->node);
}

static void end_waits(void *user)
{
    struct audit *a = user;
    uint64_t written = audit_queue_written(a->queue), now_ms = loop_now_ms(a->loop);

    if (written != a->written)
        a->progress_ms = now_ms;
    a->written = written;
    while (!list_empty(&a->waiters)) {
        struct audit_waiter *w = LIST_ENTRY(a->waiters.next, struct audit_waiter, node);

        if (w->position > written && now_ms < w->deadline_ms)
            return;
        list_remove(&w->node);
        w->done(w, w->position <= written);
    }
}

/* ---- life cycle ---- */

static void on_chore(void *user)
{
    struct audit *a = user;

    for (enum topic topic = 0; topic < TOPIC_COUNT; topic++)
        if (loop_now_ms(a->loop) >= a->windows[topic].end_ms)
            close_window(a, topic);
    if (a->queue != NULL)
        report_trouble(a);
    if (a->is_strict)
        end_waits(a);
}

static void on_reopen(void *user)
{
    audit_queue_reopen(user);
}

struct audit *audit_new(struct loop *loop)
{
    struct audit *a = xcalloc(1, sizeof(*a));

    a->loop = loop;
    list_init(&a->waiters);
    a->chore = loop_timer_new(loop, "audit log", on_chore, a);
    loop_timer_start_chore(a->chore, CHORE_MS);
    return a;
}

int audit_start(struct audit *a, const char *setting, const char *server_name, bool is_strict)
{
    enum audit_target target = audit_target_of(setting);
    int r = -EINVAL;

    if (target == AUDIT_TO_NOWHERE)
        return 0;
    a->setting = setting;
    a->stamp.server = server_name;
    if (is_strict)
        a->wake = loop_wake_new(a->loop, "audit log", end_waits, a);
    if (target != AUDIT_TARGET_INVALID)
        r = audit_queue_new(audit_target_file(setting), a->wake, &a->queue);
    if (r < 0) {
        log_error("audit log %s cannot be started: %s", setting, strerror(-r));
        return r;
    }
    a->is_strict = is_strict;
    log_on_reopen(on_reopen, a->queue);
    enqueue_process_mark(a, "start");
    return 0;
}

void audit_free(struct audit *a)
{
    for (enum topic topic = 0; topic < TOPIC_COUNT; topic++)
        close_window(a, topic);
    if (a->queue != NULL) {
        uint64_t lost;

        log_on_reopen(NULL, NULL);
        report_trouble(a);
        enqueue_process_mark(a, "stop");
        lost = audit_queue_free(a->queue);
        if (lost != 0)
            log_error("audit log %s: up to %" PRIu64 " lines were not written before the stop",
                      a->setting, lost);
    }
    assert(list_empty(&a->waiters));
    if (a->wake != NULL)
        loop_wake_free(a->wake);
    loop_timer_free(a->chore);
    audit_effects_fini(&a->effects);
    buf_fini(&a->revocation);
    buf_fini(&a->text);
    buf_fini(&a->line);
    free(a);
}

bool audit_is_on(const struct audit *a)
{
    return a->queue != NULL;
}

struct audit_effects *audit_scratch_effects(struct audit *a)
{
    return &a->effects;
}

struct buf *audit_scratch_text(struct audit *a)
{
    buf_clear(&a->text);
    return &a->text;
}

struct buf *audit_last_revocation(struct audit *a)
{
    return &a->revocation;
}
