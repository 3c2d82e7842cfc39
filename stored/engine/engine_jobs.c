/* Wraps each job, so that its `done` is called once: by the loop, or earlier by whoever finishes. */
#include "stored/engine/engine_jobs.h"

#include <semaphore.h>
#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv_engine.h"

struct running_job {
    struct list node;
    struct engine_jobs *jobs; /* NULL: `done` was called */
    struct kv_engine_job job;
    sem_t has_run;
};

void engine_jobs_init(struct engine_jobs *jobs, struct loop *loop, void (*ended)(void *user),
                      void *user)
{
    *jobs = (struct engine_jobs){.loop = loop, .ended = ended, .user = user};
    list_init(&jobs->running);
}

static void on_worker(void *arg)
{
    struct running_job *r = arg;

    r->job.run(r->job.arg);
    sem_post(&r->has_run);
}

static void complete(struct running_job *r)
{
    list_remove(&r->node);
    r->jobs = NULL;
    r->job.done(r->job.arg);
}

static void on_loop(void *arg)
{
    struct running_job *r = arg;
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
    struct running_job *r = xcalloc(1, sizeof(*r));

    r->jobs = jobs;
    r->job = *job;
    sem_init(&r->has_run, 0, 0);
    list_push_back(&jobs->running, &r->node);
    loop_submit(jobs->loop, &(struct loop_job){.run = on_worker, .done = on_loop, .arg = r});
}

void engine_jobs_finish(struct engine_jobs *jobs)
{
    while (!list_empty(&jobs->running)) {
        struct running_job *r = LIST_ENTRY(jobs->running.next, struct running_job, node);

        if (sem_wait(&r->has_run) == 0) /* A signal may interrupt the wait. */
            complete(r);
    }
}
