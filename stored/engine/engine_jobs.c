/* Wraps each job, so that its `done` is called once: by the loop, or earlier by whoever finishes. */
#include "stored/engine/engine_jobs.h"

#include <semaphore.h>
#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"

enum { RUNNING_MAX = 2 }; /* The other workers stay free for syncs and passwords. */

struct wrapped_job {
    struct list node;
    struct engine_jobs *jobs; /* NULL: `done` was called */
    struct kv_engine_job job;
    bool skipped;
    sem_t has_run;
};

void engine_jobs_init(struct engine_jobs *jobs, struct loop *loop, void (*ended)(void *user),
                      void *user)
{
    *jobs = (struct engine_jobs){.loop = loop, .ended = ended, .user = user};
    list_init(&jobs->waiting);
    list_init(&jobs->running);
}

static void on_worker(void *arg)
{
    struct wrapped_job *r = arg;

    if (!r->skipped)
        r->job.run(r->job.arg);
    sem_post(&r->has_run);
}

static void on_loop(void *arg);

static void start_next(struct engine_jobs *jobs)
{
    struct wrapped_job *r;

    if (jobs->running_count == RUNNING_MAX || list_empty(&jobs->waiting))
        return;
    r = LIST_ENTRY(list_pop_front(&jobs->waiting), struct wrapped_job, node);
    r->skipped = *r->job.cancelled;
    list_push_back(&jobs->running, &r->node);
    jobs->running_count++;
    loop_submit(jobs->loop, &(struct loop_job){.run = on_worker, .done = on_loop, .arg = r});
}

static void complete(struct wrapped_job *r)
{
    list_remove(&r->node);
    r->jobs->running_count--;
    start_next(TAKE(r->jobs));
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

void engine_jobs_submit(struct engine_jobs *jobs, const struct kv_engine_job *job)
{
    struct wrapped_job *r = xcalloc(1, sizeof(*r));

    r->jobs = jobs;
    r->job = *job;
    sem_init(&r->has_run, 0, 0);
    list_push_back(&jobs->waiting, &r->node);
    start_next(jobs);
}

void engine_jobs_finish(struct engine_jobs *jobs)
{
    while (!list_empty(&jobs->running)) {
        struct wrapped_job *r = LIST_ENTRY(jobs->running.next, struct wrapped_job, node);

        if (sem_wait(&r->has_run) == 0) /* A signal may interrupt the wait. */
            complete(r);
    }
}
