/*
 * Group commit. The loop encodes into `staging` without a lock and then moves it to `incoming`;
 * the thread takes all of `incoming` at once. Two queues change places, so buffers are reused and
 * nothing is allocated in the steady state.
 *
 * A second, mostly idle thread does what takes long with whole files. It prepares the next segment once
 * the current one is half full, so a cut costs a rename instead of up to 64 MiB of writing. And it removes
 * what was trimmed: on ext4 that discards blocks, which takes 9 to 40 ms per segment, and a log whose
 * entries are large loses a dozen at once.
 */
#include "raftd/wal/wal_thread.h"

#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"
#include "raftd/wal/wal_internal.h"

enum { LAZY_BYTES_MAX = 256 << 10 }; /* unsynced batches wait for company up to this much */
enum { QUICK_SEGMENT_MS = 3000 };
enum { IDLE_CHECK_S = 1 }; /* between checks that the open segment is still in place */

enum prepare_state {
    PREPARE_NONE,
    PREPARE_WANTED,
    PREPARE_RUNNING,
    PREPARE_READY,
};

struct calls {
    struct call {
        void (*run)(void *user); /* NULL: none */
        void *user;
    } list[2];
};

struct wal_thread {
    struct wal_thread_args args;
    struct wal *wal;
    struct loop_wake *wake;
    pthread_t thread, files_thread;

    /* loop thread only */
    struct wal_queue staging;
    uint64_t submitted, reported;
    uint64_t prepared_for;                         /* newest segment asked for, 0: none */
    uint64_t prepared_at_bytes, prepared_at_syncs; /* the stats when it was asked for */

    /* log thread only */
    struct wal_queue working;

    pthread_mutex_t lock; /* for all below */
    pthread_cond_t work;
    struct wal_queue incoming;
    struct calls incoming_calls;
    uint64_t incoming_sequence;
    bool incoming_due; /* somebody waits for it */
    bool stop;
    uint64_t done_sequence, done_batch, done_end_sequence, done_end_offset;
    struct wal_thread_stats stats;

    pthread_mutex_t files_lock; /* for all below */
    pthread_cond_t files_changed;
    bool files_stop;
    enum prepare_state prepare;
    uint64_t prepared_ms; /* when the last preparation began */
    uint64_t sync_bytes;  /* mean size of a sync since the preparation before */
    bool fills_quickly;   /* A slow removal would make the next segment late. */
    int prepared_file;
    char prepared_path[PATH_MAX];
    struct wal_segment *trimmed; /* to be removed, oldest first; that one may be under way */
    size_t trimmed_count, trimmed_cap;

    atomic_uint_fast64_t busy_since_ns;
};

static NORETURN void fail(struct wal_thread *t, int r, const char *what)
{
    t->args.fatal(t->args.user, -r, what);
    PANIC("the log's fatal callback returned");
}

/* ---- the files' thread ---- */

/* Called, and returns, with files_lock held; as the next one. */
static void prepare(struct wal_thread *t, unsigned int count)
{
    const struct wal *w = t->wal;
    char name[WAL_NAME_MAX];
    uint64_t now_ms = loop_clock_ns() / 1000000, sync_bytes = t->sync_bytes;
    int file;

    t->fills_quickly = now_ms - t->prepared_ms < QUICK_SEGMENT_MS;
    t->prepared_ms = now_ms;
    t->prepare = PREPARE_RUNNING;
    pthread_mutex_unlock(&t->files_lock);
    snprintf(name, sizeof(name), "prepared-%u.tmp", count % 2);
    file = wal_path(t->prepared_path, w->options.wal_dir, name);
    if (file == 0)
        file = wal_writer_prepare(w->options.io, t->prepared_path, w->options.segment_bytes,
                                  sync_bytes);
    pthread_mutex_lock(&t->files_lock);
    t->prepared_file = file;
    /* no space, say: the cut tries again, and reports it if it still fails */
    t->prepare = file >= 0 ? PREPARE_READY : PREPARE_NONE;
    pthread_cond_broadcast(&t->files_changed);
}

static void remove_oldest(struct wal_thread *t)
{
    struct wal_segment oldest = t->trimmed[0];
    bool hurried =
        t->files_stop ||
        (t->fills_quickly && loop_clock_ns() / 1000000 - t->prepared_ms <= QUICK_SEGMENT_MS);
    int r;

    pthread_mutex_unlock(&t->files_lock);
    r = wal_writer_remove(&t->wal->writer, oldest.sequence, oldest.first_index, hurried);
    if (r < 0)
        fail(t, r, "removal of a segment");
    pthread_mutex_lock(&t->files_lock);
    t->trimmed_count--;
    memmove(t->trimmed, t->trimmed + 1, t->trimmed_count * sizeof(*t->trimmed));
    pthread_cond_broadcast(&t->files_changed);
}

static void *files_main(void *arg)
{
    struct wal_thread *t = arg;
    unsigned int count = 0;

    pthread_mutex_lock(&t->files_lock);
    for (;;) {
        if (t->prepare == PREPARE_WANTED && !t->files_stop)
            prepare(t, count++); /* first: a cut may be waiting for it */
        else if (t->trimmed_count > 0)
            remove_oldest(t);
        else if (!t->files_stop)
            pthread_cond_wait(&t->files_changed, &t->files_lock);
        else
            break;
    }
    pthread_mutex_unlock(&t->files_lock);
    return NULL;
}

static int take_prepared(void *user, char *ret_path)
{
    struct wal_thread *t = user;
    int file = -EAGAIN;

    pthread_mutex_lock(&t->files_lock);
    while ((t->prepare == PREPARE_WANTED && !t->files_stop) || t->prepare == PREPARE_RUNNING)
        pthread_cond_wait(&t->files_changed, &t->files_lock);
    if (t->prepare == PREPARE_READY) {
        file = t->prepared_file;
        memcpy(ret_path, t->prepared_path, PATH_MAX);
        t->prepare = PREPARE_NONE;
    }
    pthread_mutex_unlock(&t->files_lock);
    return file;
}

static void remove_trimmed(void *user, uint64_t sequence, uint64_t first_index)
{
    struct wal_thread *t = user;

    pthread_mutex_lock(&t->files_lock);
    if (t->trimmed_count == t->trimmed_cap) {
        t->trimmed_cap = MAX(2 * t->trimmed_cap, (size_t)8);
        t->trimmed = xreallocarray(t->trimmed, t->trimmed_cap, sizeof(*t->trimmed));
    }
    t->trimmed[t->trimmed_count++] = (struct wal_segment){sequence, first_index};
    pthread_cond_broadcast(&t->files_changed);
    pthread_mutex_unlock(&t->files_lock);
}

static void wait_removed(void *user)
{
    struct wal_thread *t = user;

    pthread_mutex_lock(&t->files_lock);
    while (t->trimmed_count > 0)
        pthread_cond_wait(&t->files_changed, &t->files_lock);
    pthread_mutex_unlock(&t->files_lock);
}

static const struct wal_files_ops files_ops = {
    .take_prepared = take_prepared, .remove = remove_trimmed, .wait_removed = wait_removed};

static void want_prepared(struct wal_thread *t, uint64_t sequence)
{
    struct wal_thread_stats stats;
    uint64_t bytes, syncs;

    if (t->prepared_for == sequence)
        return;
    wal_thread_get_stats(t, &stats);
    bytes = stats.bytes_written - t->prepared_at_bytes;
    syncs = stats.syncs.count - t->prepared_at_syncs;
    t->prepared_for = sequence;
    t->prepared_at_bytes = stats.bytes_written;
    t->prepared_at_syncs = stats.syncs.count;
    pthread_mutex_lock(&t->files_lock);
    t->sync_bytes = syncs != 0 ? bytes / syncs : stats.queued_bytes;
    if (t->prepare == PREPARE_NONE) {
        t->prepare = PREPARE_WANTED;
        pthread_cond_broadcast(&t->files_changed);
    }
    pthread_mutex_unlock(&t->files_lock);
}

/* ---- the log's thread ---- */

static void count(struct wal_timing *s, uint64_t ns)
{
    uint64_t bound = 1000000;
    int bucket = 0;

    while (bucket < WAL_SYNC_BUCKETS && ns > bound) {
        bound *= 2;
        bucket++;
    }
    s->buckets[bucket]++;
    for (int i = 0; i < WAL_FAST_BUCKETS && bucket == 0; i++)
        if (ns <= bound >> (WAL_FAST_BUCKETS - i)) {
            s->fast[i]++;
            break;
        }
    s->count++;
    s->ns_sum += ns;
    s->ns_max = MAX(s->ns_max, ns);
}

static bool has_marker(const struct wal_queue *q)
{
    for (size_t i = 0; i < q->count; i++)
        if (q->ops[i].kind == WAL_OP_SNAP)
            return true;
    return false;
}

static void end_if_displaced(struct wal_thread *t)
{
    const struct wal_writer *writer = &t->wal->writer;

    if (!wal_writer_is_displaced(writer))
        return;
    if (t->args.displaced != NULL)
        t->args.displaced(t->args.user, writer->path);
    fail(t, -ESTALE, writer->path);
}

/* Called, and returns, with the lock held. */
static void wait_for_work(struct wal_thread *t)
{
    struct timespec deadline;

    clock_gettime(CLOCK_MONOTONIC, &deadline);
    deadline.tv_sec += IDLE_CHECK_S;
    if (pthread_cond_clockwait(&t->work, &t->lock, CLOCK_MONOTONIC, &deadline) != ETIMEDOUT)
        return;
    pthread_mutex_unlock(&t->lock);
    end_if_displaced(t);
    pthread_mutex_lock(&t->lock);
}

static void run_group(struct wal_thread *t)
{
    struct wal_writer *writer = &t->wal->writer;
    uint64_t begin = loop_clock_ns(), end;
    const char *what = "";
    bool writes = t->working.batch != 0;
    int r;

    atomic_store(&t->busy_since_ns, begin);
    r = wal_writer_run(writer, &t->working, true, &what);
    if (r < 0) {
        end_if_displaced(t);
        fail(t, r, what);
    }
    end = loop_clock_ns();
    atomic_store(&t->busy_since_ns, 0);

    pthread_mutex_lock(&t->lock);
    if (has_marker(&t->working))
        count(&t->stats.markers, end - begin);
    if (writes) {
        count(&t->stats.syncs, end - begin);
        t->done_batch = t->working.batch;
        t->done_end_sequence = t->working.end_sequence;
        t->done_end_offset = t->working.end_offset;
    }
    t->stats.bytes_written = writer->bytes_written;
    t->stats.segments_cut = writer->segments_cut;
    pthread_mutex_unlock(&t->lock);
}

static void run_call(struct wal_thread *t, struct call call)
{
    atomic_store(&t->busy_since_ns, loop_clock_ns());
    call.run(call.user);
    atomic_store(&t->busy_since_ns, 0);
}

static void *log_main(void *arg)
{
    struct wal_thread *t = arg;

    pthread_mutex_lock(&t->lock);
    for (;;) {
        struct wal_queue swap;
        struct calls calls;
        uint64_t sequence;

        while (!t->incoming_due && !t->stop)
            wait_for_work(t);
        if (t->incoming.count == 0 && !t->incoming_due)
            break;
        swap = t->working;
        t->working = t->incoming;
        t->incoming = swap;
        sequence = t->incoming_sequence;
        calls = t->incoming_calls;
        t->incoming_calls = (struct calls){0};
        t->incoming_due = false;
        pthread_mutex_unlock(&t->lock);

        for (size_t i = 0; i < ARRAY_LEN(calls.list) && calls.list[i].run != NULL; i++)
            run_call(t, calls.list[i]);
        if (t->working.count != 0)
            run_group(t);

        pthread_mutex_lock(&t->lock);
        t->done_sequence = sequence;
        t->stats.durable = sequence;
        pthread_mutex_unlock(&t->lock);
        loop_wake_send(t->wake);
        wal_queue_clear(&t->working);
        pthread_mutex_lock(&t->lock);
    }
    pthread_mutex_unlock(&t->lock);
    return NULL;
}

/* ---- the loop's side ---- */

static void on_wake(void *user)
{
    struct wal_thread *t = user;
    uint64_t sequence, batch, end_sequence, end_offset;

    pthread_mutex_lock(&t->lock);
    sequence = t->done_sequence;
    batch = t->done_batch;
    end_sequence = t->done_end_sequence;
    end_offset = t->done_end_offset;
    pthread_mutex_unlock(&t->lock);
    wal_completed(t->wal, batch, end_sequence, end_offset, true);
    if (sequence == t->reported)
        return; /* a trim, or a group that was told of with the one before */
    t->reported = sequence;
    t->args.done(t->args.user, sequence);
}

static void start_thread(pthread_t *ret, void *(*run)(void *), void *arg, const char *name)
{
    int r = pthread_create(ret, NULL, run, arg);

    if (r != 0)
        PANIC("cannot start a thread: %s", strerror(r));
    pthread_setname_np(*ret, name);
}

/* A writer knows the path only of a segment that it has begun itself. */
static void name_open_segment(struct wal *w)
{
    const struct wal_segment *s = &w->segments[w->segment_count - 1];
    char name[WAL_NAME_MAX];

    wal_segment_name(name, s->sequence, s->first_index);
    free(w->writer.path);
    w->writer.path = xasprintf("%s/%s", w->options.wal_dir, name);
}

struct wal_thread *wal_thread_new(const struct wal_thread_args *args)
{
    struct wal_thread *t = xcalloc(1, sizeof(*t));

    assert(args->done != NULL);
    assert(args->fatal != NULL);
    assert(!args->wal->threaded);
    t->args = *args;
    t->wal = args->wal;
    t->wake = loop_wake_new(args->loop, "wal", on_wake, t);
    if (t->wake == NULL)
        PANIC("cannot make a loop wake");
    pthread_mutex_init(&t->lock, NULL);
    pthread_cond_init(&t->work, NULL);
    pthread_mutex_init(&t->files_lock, NULL);
    pthread_cond_init(&t->files_changed, NULL);
    name_open_segment(t->wal);
    t->wal->threaded = true;
    t->wal->writer.files = &files_ops;
    t->wal->writer.files_user = t;
    start_thread(&t->files_thread, files_main, t, "wal-files");
    start_thread(&t->thread, log_main, t, "wal");
    return t;
}

void wal_thread_free(struct wal_thread *t)
{
    if (t == NULL)
        return;
    pthread_mutex_lock(&t->lock);
    t->stop = true;
    pthread_cond_signal(&t->work);
    pthread_mutex_unlock(&t->lock);
    pthread_join(t->thread, NULL);

    pthread_mutex_lock(&t->files_lock);
    t->files_stop = true;
    pthread_cond_broadcast(&t->files_changed);
    pthread_mutex_unlock(&t->files_lock);
    pthread_join(t->files_thread, NULL);
    if (t->prepare == PREPARE_READY) {
        const struct wal_io *io = t->wal->options.io;

        io->ops->close(io->user, t->prepared_file);
        io->ops->unlink(io->user, t->prepared_path);
    }
    wal_completed(t->wal, t->done_batch, t->done_end_sequence, t->done_end_offset, true);
    t->wal->writer.files = NULL;
    t->wal->threaded = false;
    loop_wake_free(t->wake);
    wal_queue_fini(&t->staging);
    wal_queue_fini(&t->incoming);
    wal_queue_fini(&t->working);
    free(t->trimmed);
    pthread_mutex_destroy(&t->lock);
    pthread_cond_destroy(&t->work);
    pthread_mutex_destroy(&t->files_lock);
    pthread_cond_destroy(&t->files_changed);
    free(t);
}

static void hand_over(struct wal_thread *t, bool due)
{
    bool signal;

    pthread_mutex_lock(&t->lock);
    wal_queue_move(&t->incoming, &t->staging);
    t->incoming_sequence = t->submitted;
    t->stats.submitted = t->submitted;
    due = due || t->incoming.bytes >= LAZY_BYTES_MAX;
    signal = due && !t->incoming_due;
    t->incoming_due = t->incoming_due || due;
    pthread_mutex_unlock(&t->lock);
    if (signal)
        pthread_cond_signal(&t->work);
}

uint64_t wal_thread_submit(struct wal_thread *t, const struct wal_batch *batch, bool must_sync)
{
    if (must_sync)
        t->submitted++;
    wal_encode(t->wal, batch, &t->staging);
    hand_over(t, must_sync);
    if (t->wal->offset > t->wal->capacity / 2)
        want_prepared(t, t->wal->segments[t->wal->segment_count - 1].sequence + 1);
    return t->submitted;
}

uint64_t wal_thread_call_first(struct wal_thread *t, void (*run)(void *user), void *user)
{
    struct call *call = t->incoming_calls.list;

    pthread_mutex_lock(&t->lock);
    call += call->run != NULL && call->run != run;
    assert(call->run == NULL || call->run == run);
    *call = (struct call){run, user};
    pthread_mutex_unlock(&t->lock);
    t->submitted++;
    hand_over(t, true);
    return t->submitted;
}

void wal_thread_trim(struct wal_thread *t, uint64_t index)
{
    wal_encode_trim(t->wal, index, &t->staging);
    if (t->staging.count != 0)
        hand_over(t, true);
}

void wal_thread_get_stats(const struct wal_thread *t, struct wal_thread_stats *ret)
{
    struct wal_thread *self = (struct wal_thread *)t; /* the lock is not part of the value */

    pthread_mutex_lock(&self->lock);
    *ret = t->stats;
    ret->queued_bytes = t->incoming.bytes;
    pthread_mutex_unlock(&self->lock);
    ret->busy_since_ns = atomic_load(&self->busy_since_ns);
}
