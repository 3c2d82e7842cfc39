/* See queue.h. The loop thread fills one buffer while the writer empties the other. */
#include "lib/audit/queue.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <time.h>

#include "lib/audit/output.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

enum {
    KEEP_BYTES = 1 << 20, /* of a buffer, between batches */
    BATCH_MS = 10,
    RETRY_MS = 200,
    FINISH_S = 2,
};

struct audit_queue {
    pthread_t thread;
    pthread_mutex_t lock;
    pthread_cond_t wake;
    struct buf queued;
    struct bytes unwritten; /* the rest of the batch, as of the last attempt */
    bool is_idle, must_reopen, is_finishing;
    struct loop_wake *on_written;

    _Atomic uint64_t written;
    atomic_int error, reopen_error;
    atomic_bool is_low_on_space;
    struct audit_output output; /* the thread's */
};

/* ---- the thread ---- */

static void sleep_ms(long ms)
{
    nanosleep(&(struct timespec){.tv_nsec = ms * 1000000}, NULL);
}

/* Returns the rest of `lines`. If no request waits, a pause lets a batch form, so that a busy loop
 * wakes nobody. */
static struct bytes write_some(struct audit_queue *q, struct bytes lines, bool must_reopen)
{
    size_t len = lines.len;
    int r = must_reopen ? audit_output_reopen(&q->output) : 0;

    if (r < 0)
        atomic_store(&q->reopen_error, -r);
    if (len == 0)
        return lines;
    r = audit_output_write(&q->output, &lines);
    atomic_store(&q->error, r == -EAGAIN ? 0 : -r);
    atomic_store(&q->is_low_on_space, q->output.syncs && audit_output_is_low_on_space(&q->output));
    atomic_fetch_add(&q->written, len - lines.len);
    pthread_mutex_lock(&q->lock);
    if (q->on_written != NULL && lines.len < len)
        loop_wake_send(q->on_written);
    pthread_mutex_unlock(&q->lock);
    if (r == -EAGAIN)
        sleep_ms(lines.len < len ? 1 : BATCH_MS);
    else if (r != 0 || !q->output.syncs)
        sleep_ms(r == 0 ? BATCH_MS : RETRY_MS);
    return lines;
}

static void *run(void *arg)
{
    CLEANUP(buf_fini) struct buf batch = BUF_INIT;
    struct audit_queue *q = arg;

    pthread_mutex_lock(&q->lock);
    for (;;) {
        bool must_reopen = q->must_reopen;
        struct bytes lines = q->unwritten;

        if (lines.len == 0) {
            struct buf full = q->queued;

            buf_clear(&batch);
            buf_trim(&batch, KEEP_BYTES);
            q->queued = batch;
            batch = full;
            q->unwritten = lines = buf_bytes(&batch);
        }
        if (lines.len != 0 || must_reopen) {
            q->must_reopen = false;
            pthread_mutex_unlock(&q->lock);
            lines = write_some(q, lines, must_reopen);
            pthread_mutex_lock(&q->lock);
            q->unwritten = lines;
        } else if (q->is_finishing) {
            break;
        } else {
            q->is_idle = true;
            pthread_cond_wait(&q->wake, &q->lock);
        }
    }
    pthread_mutex_unlock(&q->lock);
    return NULL;
}

/* ---- other threads ---- */

static void wake_and_unlock(struct audit_queue *q)
{
    bool was_idle = q->is_idle;

    q->is_idle = false;
    pthread_mutex_unlock(&q->lock);
    if (was_idle)
        pthread_cond_signal(&q->wake);
}

void audit_queue_add(struct audit_queue *q, struct bytes lines)
{
    pthread_mutex_lock(&q->lock);
    buf_append_bytes(&q->queued, lines);
    wake_and_unlock(q);
}

uint64_t audit_queue_written(const struct audit_queue *q)
{
    return atomic_load(&q->written);
}

bool audit_queue_is_low_on_space(const struct audit_queue *q)
{
    return atomic_load(&q->is_low_on_space);
}

void audit_queue_reopen(struct audit_queue *q)
{
    pthread_mutex_lock(&q->lock);
    q->must_reopen = true;
    wake_and_unlock(q);
}

int audit_queue_error(const struct audit_queue *q)
{
    return atomic_load(&q->error);
}

int audit_queue_take_reopen_error(struct audit_queue *q)
{
    return atomic_exchange(&q->reopen_error, 0);
}

static void release(struct audit_queue *q)
{
    audit_output_fini(&q->output);
    buf_fini(&q->queued);
    pthread_mutex_destroy(&q->lock);
    pthread_cond_destroy(&q->wake);
    free(q);
}

int audit_queue_new(const char *path, struct loop_wake *on_written, struct audit_queue **ret)
{
    struct audit_queue *q = xcalloc(1, sizeof(*q));
    sigset_t all, old;
    int r;

    pthread_mutex_init(&q->lock, NULL);
    pthread_cond_init(&q->wake, NULL);
    q->on_written = on_written;
    audit_output_init(&q->output, path, on_written != NULL);
    sigfillset(&all); /* SIGXFSZ among them, which would end the process */
    pthread_sigmask(SIG_SETMASK, &all, &old);
    r = pthread_create(&q->thread, NULL, run, q);
    pthread_sigmask(SIG_SETMASK, &old, NULL);
    if (r != 0)
        release(q);
    else
        *ret = q;
    return -r;
}

static uint64_t count_lines(struct bytes lines)
{
    uint64_t count = 0;

    for (size_t i = 0; i < lines.len; i++)
        count += lines.data[i] == '\n';
    return count;
}

uint64_t audit_queue_free(struct audit_queue *q)
{
    struct timespec deadline;
    uint64_t lost;

    pthread_mutex_lock(&q->lock);
    q->is_finishing = true;
    q->on_written = NULL;
    wake_and_unlock(q);
    clock_gettime(CLOCK_REALTIME, &deadline);
    deadline.tv_sec += FINISH_S;
    if (pthread_timedjoin_np(q->thread, NULL, &deadline) == 0) {
        release(q);
        return 0;
    }
    pthread_detach(q->thread); /* It keeps the queue until the process ends. */
    pthread_mutex_lock(&q->lock);
    lost = count_lines(q->unwritten) + count_lines(buf_bytes(&q->queued));
    pthread_mutex_unlock(&q->lock);
    return lost;
}
