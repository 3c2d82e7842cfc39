/*
 * Jobs that read an engine on the loop's workers. Unlike plain jobs of the loop they can be brought
 * to their end at once, which must happen before the engine closes. So the owner of a job never has
 * to wait for it: it marks the job as unwanted and frees it in `done`.
 */
#ifndef CONCLAVE_STORED_ENGINE_ENGINE_JOBS_H
#define CONCLAVE_STORED_ENGINE_ENGINE_JOBS_H

#include "lib/util/list.h"

struct kv_engine_job;
struct loop;

struct engine_jobs {
    struct loop *loop;
    void (*ended)(void *user); /* after each `done` that the loop brings; may be NULL */
    void *user;
    struct list waiting, running;
    unsigned int running_count;
};

void engine_jobs_init(struct engine_jobs *jobs, struct loop *loop, void (*ended)(void *user),
                      void *user);
void engine_jobs_submit(struct engine_jobs *jobs, const struct kv_engine_job *job);
/* Waits for every job and calls its `done`. Afterwards nothing refers to `jobs`. */
void engine_jobs_finish(struct engine_jobs *jobs);

#endif
