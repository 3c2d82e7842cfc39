/*
 * Jobs that read an engine on the loop's workers. Unlike plain jobs of the loop they can be brought
 * to their end at once, which must happen before the engine closes. So the owner of a job never has
 * to wait for it: it marks the job as unwanted and frees it in `done`.
 *
 * The pieces of long jobs start when their pace allows (engine_pace.h). Other jobs have workers of
 * their own, so that a request never waits behind such a piece.
 */
#ifndef CONCLAVE_STORED_ENGINE_ENGINE_JOBS_H
#define CONCLAVE_STORED_ENGINE_ENGINE_JOBS_H

#include <stdbool.h>
#include <stdint.h>

#include "lib/util/containers/list.h"
#include "stored/engine/engine_pace.h"
#include "stored/engine/kv_engine.h"

struct loop;
struct loop_timer;

enum {
    ENGINE_READS_MAX = 12, /* at a time; they mostly wait for the disk */
    ENGINE_PIECES_MAX = 2,
};

struct engine_jobs {
    struct loop *loop;
    void (*ended)(void *user); /* after each `done` that the loop brings; may be NULL */
    void *user;
    struct list reads[KV_QUEUE_COUNT], pieces; /* that wait */
    struct list running;
    unsigned int read_count, piece_count; /* that run */
    unsigned int last_queue;
    struct loop_timer *timer; /* until the next piece is due */
    struct engine_load load;
    uint64_t piece_wait_ns; /* of all pieces that have started */
    bool is_finishing;
};

void engine_jobs_init(struct engine_jobs *jobs, struct loop *loop, void (*ended)(void *user),
                      void *user);
void engine_jobs_submit(struct engine_jobs *jobs, const struct kv_engine_job *job);
/* Whether a long job was cancelled, but still has what it holds, because its `done` is yet to come. */
bool engine_jobs_are_ending(const struct engine_jobs *jobs);
/* Waits for every job and calls its `done`. */
void engine_jobs_finish(struct engine_jobs *jobs);
/* After engine_jobs_finish. Then nothing refers to `jobs`. */
void engine_jobs_fini(struct engine_jobs *jobs);

#endif
