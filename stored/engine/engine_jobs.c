/* Wraps each job, so that its `done` is called once: by the loop, or earlier by whoever finishes. */
#include "stored/engine/engine_jobs.h"

#include <assert.h>
#include <semaphore.h>
#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

struct wrapped_job {
    struct list node;
    struct engine_jobs *jobs; /* NULL: `done` was called */
    struct kv_engine_job job;
    bool skipped;
    uint64_t submitted_ns, began_ns, took_ns, cpu_ns;
    sem_t has_run;
};

static void run_timed(struct wrapped_job *r)
{
    int64_t cpu_ns = clock_ns(CLOCK_THREAD_CPUTIME_ID);

    r->job.run(r->job.arg);
    r->cpu_ns = (uint64_t)(clock_ns(CLOCK_THREAD_CPUTIME_ID) - cpu_ns);
    r->took_ns = loop_clock_ns() - r->began_ns;
}

static void on_worker(void *arg)
{
    struct wrapped_job *r = arg;

    if (!r->skipped && r->job.pace != NULL)
        run_timed(r);
    else if (!r->skipped)
        r->job.run(r->job.arg);
    sem_post(&r->has_run);
}

static void on_loop(void *arg);

static unsigned int *running_count(struct engine_jobs *jobs, const struct kv_engine_job *job)
{
    return job->pace != NULL ? &jobs->piece_count : &jobs->read_count;
}

static void start(struct wrapped_job *r)
{
    list_remove(&r->node);
    list_push_back(&r->jobs->running, &r->node);
    ++*running_count(r->jobs, &r->job);
    r->skipped = *r->job.cancelled;
    loop_submit(r->jobs->loop, &(struct loop_job){.run = on_worker, .done = on_loop, .arg = r});
}

static void start_pieces(void *user)
{
    static const struct engine_load none;
    struct engine_jobs *jobs = user;
    uint64_t now_ns = loop_clock_ns(), next_ms = UINT64_MAX;

    LIST_FOREACH_SAFE(it, tmp, &jobs->pieces) {
        struct wrapped_job *r = LIST_ENTRY(it, struct wrapped_job, node);
        bool is_free = jobs->is_finishing || *r->job.cancelled;
        uint64_t ms;

        if (jobs->piece_count == ENGINE_PIECES_MAX)
            return;
        ms = engine_pace_begin(r->job.pace, is_free ? &none : &jobs->load, now_ns);
        r->began_ns = now_ns;
        if (ms == 0) {
            jobs->piece_wait_ns += now_ns - r->submitted_ns;
            start(r);
        } else {
            next_ms = MIN(next_ms, ms);
        }
    }
    if (next_ms != UINT64_MAX)
        loop_timer_start(jobs->timer, next_ms, 0);
}

static void start_read(struct engine_jobs *jobs)
{
    for (int i = 0; i < KV_QUEUE_COUNT && jobs->read_count < ENGINE_READS_MAX; i++) {
        jobs->last_queue = (jobs->last_queue + 1) % KV_QUEUE_COUNT;
        if (!list_empty(&jobs->reads[jobs->last_queue])) {
            start(LIST_ENTRY(jobs->reads[jobs->last_queue].next, struct wrapped_job, node));
            return;
        }
    }
}

static void start_next(struct engine_jobs *jobs, const struct kv_engine_job *like)
{
    if (like->pace != NULL)
        start_pieces(jobs);
    else
        start_read(jobs);
}

static void complete(struct wrapped_job *r)
{
    struct engine_jobs *jobs = TAKE(r->jobs);

    list_remove(&r->node);
    --*running_count(jobs, &r->job);
    if (r->job.pace != NULL && !r->skipped)
        engine_pace_end(r->job.pace, &jobs->load, loop_clock_ns(), r->took_ns, r->cpu_ns);
    start_next(jobs, &r->job);
    r->job.done(r->job.arg);
}

static void on_loop(void *arg)
{
    struct wrapped_job *r = arg;
    const struct engine_jobs *jobs = r->jobs;

    if (jobs != NULL) {
        complete(r);
        if (jobs->ended != NULL)
            jobs->ended(jobs->user);
    }
    sem_destroy(&r->has_run);
    free(r);
}

void engine_jobs_init(struct engine_jobs *jobs, struct loop *loop, void (*ended)(void *user),
                      void *user)
{
    *jobs = (struct engine_jobs){.loop = loop, .ended = ended, .user = user};
    for (int i = 0; i < KV_QUEUE_COUNT; i++)
        list_init(&jobs->reads[i]);
    list_init(&jobs->pieces);
    list_init(&jobs->running);
    jobs->timer = loop_timer_new(loop, "pace of long jobs", start_pieces, jobs);
}

void engine_jobs_submit(struct engine_jobs *jobs, const struct kv_engine_job *job)
{
    struct wrapped_job *r = xcalloc(1, sizeof(*r));

    r->jobs = jobs;
    r->job = *job;
    if (job->pace != NULL)
        r->submitted_ns = loop_clock_ns();
    sem_init(&r->has_run, 0, 0);
    list_push_back(job->pace != NULL ? &jobs->pieces : &jobs->reads[job->queue], &r->node);
    start_next(jobs, &r->job);
}

static bool has_cancelled_piece(const struct list *list)
{
    LIST_FOREACH(it, list) {
        const struct kv_engine_job *job = &LIST_ENTRY(it, struct wrapped_job, node)->job;

        if (job->pace != NULL && *job->cancelled)
            return true;
    }
    return false;
}

bool engine_jobs_are_ending(const struct engine_jobs *jobs)
{
    return has_cancelled_piece(&jobs->pieces) || has_cancelled_piece(&jobs->running);
}

void engine_jobs_finish(struct engine_jobs *jobs)
{
    jobs->is_finishing = true;
    start_pieces(jobs);
    while (!list_empty(&jobs->running)) {
        struct wrapped_job *r = LIST_ENTRY(jobs->running.next, struct wrapped_job, node);

        if (sem_wait(&r->has_run) == 0) /* A signal may interrupt the wait. */
            complete(r);
    }
    jobs->is_finishing = false;
}

void engine_jobs_fini(struct engine_jobs *jobs)
{
    assert(list_empty(&jobs->running));
    assert(list_empty(&jobs->pieces));
    loop_timer_free(TAKE(jobs->timer));
}
