/*
 * Checks passwords and tokens in jobs on the loop's workers.
 *
 * A job copies its inputs, so it may outlive the gatewayd that asked and the keyspace. At most
 * AUTH_JOBS_RUNNING jobs of a queue run at once, because the few workers also sync files. Beyond
 * AUTH_JOBS_WAITING_MAX waiting jobs, callers are refused. Verifying a JWT is fast, so JWTs have
 * their own queue and never wait behind passwords. A waiting job is dropped when its caller leaves.
 */
#include "stored/auth/auth_service_internal.h"

#include <errno.h>
#include <openssl/rand.h>
#include <stdlib.h>

#include "lib/auth/auth_jwt.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/outcome.h"
#include "lib/server/limits.h"
#include "lib/util/buf.h"
#include "lib/util/clock.h"
#include "lib/util/containers/list.h"
#include "lib/util/xmalloc.h"
#include "lib/auth/auth_password.h"
#include "stored/auth/token_service.h"
#include "stored/links/gateways.h"

enum {
    AUTH_JOBS_RUNNING = 2,
    AUTH_JOBS_WAITING_MAX = 1000,
    AUTH_BACKLOG_MS = 500, /* well below the timeouts of clients */
};

void stored_auth_job_free(struct stored_auth_job *job)
{
    list_remove(&job->all);
    auth_secret_fini(&job->secret);
    auth_secret_fini(&job->hash);
    auth_secret_fini(&job->token);
    buf_fini(&job->name);
    auth_jwt_unref(job->jwt);
    free(job);
}

static void run_login(struct stored_auth_job *job)
{
    struct auth_jwt_claims claims;

    if (!auth_password_matches(buf_bytes(&job->secret), buf_bytes(&job->hash))) {
        job->outcome = OUT_AUTH_FAILED;
        return;
    }
    if (job->jwt == NULL || job->name.len == 0)
        return;
    claims = (struct auth_jwt_claims){.username = buf_bytes(&job->name),
                                      .revision = job->revision,
                                      .password_id = auth_jwt_password_id(buf_bytes(&job->hash)),
                                      .expires_s = job->now_s + auth_jwt_ttl_s(job->jwt)};
    if (!auth_jwt_sign(job->jwt, &claims, &job->token))
        job->outcome = OUT_INTERNAL;
}

static void run_jwt(struct stored_auth_job *job)
{
    struct bytes token = buf_bytes(&job->secret);
    struct auth_jwt_claims claims;
    bool is_valid = auth_jwt_verify(job->jwt, token, job->now_s, &job->name, &claims);

    if (!is_valid && job->has_ticket) { /* At the time 0, no JWT has expired. */
        buf_clear(&job->name);
        is_valid = auth_jwt_verify(job->jwt, token, 0, &job->name, &claims);
    }
    if (!is_valid) {
        job->outcome = OUT_INVALID_AUTH_TOKEN;
        return;
    }
    job->revision = claims.revision;
    job->expires_s = claims.expires_s;
    job->password_id = claims.password_id;
}

static void job_run(void *arg)
{
    struct stored_auth_job *job = arg;

    switch (job->type) {
    case JOB_LOGIN:
        run_login(job);
        break;
    case JOB_HASH:
        job->outcome = auth_password_hash(buf_bytes(&job->secret), job->cost, &job->hash);
        break;
    case JOB_JWT:
        run_jwt(job);
        break;
    case JOB_PASSWORD:
    case JOB_V2_LOGIN:
        if (!auth_password_matches(buf_bytes(&job->secret), buf_bytes(&job->hash)))
            job->outcome = OUT_AUTH_FAILED;
        break;
    }
}

static struct stored_auth_queue *queue_of(struct stored_auth *auth,
                                          const struct stored_auth_job *job)
{
    return job->type == JOB_JWT ? &auth->tokens : &auth->passwords;
}

static void job_done(void *arg);

/* Under overload the oldest callers are about to give up, so a hash that starts for one of them ends
 * too late, and then no login ever succeeds. A queue with a backlog therefore serves the newest.
 * No user gets two turns in a row while another waits. */
static struct stored_auth_job *next_job(const struct stored_auth *auth, struct stored_auth_queue *q)
{
    struct stored_auth_job *oldest = LIST_ENTRY(q->waiting.next, struct stored_auth_job, node);
    bool has_backlog = loop_now_ms(auth->args.loop) - oldest->queued_ms >= AUTH_BACKLOG_MS;
    struct list *first = has_backlog ? q->waiting.prev : q->waiting.next;

    for (struct list *it = first; it != &q->waiting && q == &auth->passwords;
         it = has_backlog ? it->prev : it->next)
        if (LIST_ENTRY(it, struct stored_auth_job, node)->claim != q->last_claim)
            return LIST_ENTRY(it, struct stored_auth_job, node);
    return LIST_ENTRY(first, struct stored_auth_job, node);
}

static void start_jobs(struct stored_auth *auth, struct stored_auth_queue *q)
{
    while (q->running < AUTH_JOBS_RUNNING && !list_empty(&q->waiting)) {
        struct stored_auth_job *job = next_job(auth, q);

        list_remove(&job->node);
        q->waiting_count--;
        q->running++;
        auth->started_total++;
        q->last_claim = job->claim;
        loop_submit(auth->args.loop,
                    &(struct loop_job){.run = job_run, .done = job_done, .arg = job});
    }
}

struct stored_auth_job *stored_auth_job_new(struct stored_auth *auth, struct stored_gateway *gw,
                                            uint64_t id, enum job_type type, struct bytes secret)
{
    struct stored_auth_job *job = xcalloc(1, sizeof(*job));

    list_init(&job->node);
    list_push_back(&auth->jobs, &job->all);
    job->auth = auth;
    job->jwt = auth_jwt_ref(auth->jwt);
    job->type = type;
    job->cost = auth->cost;
    job->gateway = gw->index;
    job->generation = gw->generation;
    job->request_id = id;
    job->now_s = (uint64_t)(clock_unix_ns() / 1000000000);
    job->queued_ms = loop_now_ms(auth->args.loop);
    job->outcome = OUT_OK;
    buf_append_bytes(&job->secret, secret);
    return job;
}

/* Takes ownership of the job. Returns -EINPROGRESS or a refusal. */
int stored_auth_job_submit(struct stored_auth *auth, struct stored_auth_job *job)
{
    struct stored_auth_queue *q = queue_of(auth, job);

    if (q->waiting_count >= AUTH_JOBS_WAITING_MAX) {
        limit_hit(LIMIT_AUTH_QUEUE, AUTH_JOBS_WAITING_MAX, NULL);
        stored_auth_job_free(job);
        return OUT_TOO_MANY_REQUESTS;
    }
    list_push_back(&q->waiting, &job->node);
    q->waiting_count++;
    start_jobs(auth, q);
    return -EINPROGRESS;
}

/* id NULL: all jobs of the gatewayd. */
static void drop_jobs(struct stored_auth *auth, const struct stored_gateway *gw, const uint64_t *id)
{
    LIST_FOREACH_SAFE(it, tmp, &auth->jobs) {
        struct stored_auth_job *job = LIST_ENTRY(it, struct stored_auth_job, all);

        if (job->gateway != gw->index || (id != NULL && job->request_id != *id) ||
            list_empty(&job->node))
            continue;
        list_remove(&job->node);
        queue_of(auth, job)->waiting_count--;
        auth->dropped_total++;
        stored_auth_job_free(job);
    }
}

void stored_auth_cancel(struct stored_auth *auth, const struct stored_gateway *gw, uint64_t id)
{
    drop_jobs(auth, gw, &id);
    token_service_cancel(auth->simple, gw, &id);
}

void stored_auth_gateway_down(struct stored_auth *auth, const struct stored_gateway *gw)
{
    drop_jobs(auth, gw, NULL);
    token_service_cancel(auth->simple, gw, NULL);
}

void stored_auth_metrics(const struct stored_auth *auth, struct buf *b)
{
    metrics_u64(b, "conclave_stored_auth_queue_length", "gauge",
                "Passwords and JWTs that wait for a worker thread to verify them.",
                auth->passwords.waiting_count + auth->tokens.waiting_count);
    metrics_u64(b, "conclave_stored_auth_queue_started_total", "counter",
                "Passwords and JWTs that a worker thread has begun to verify.",
                auth->started_total);
    metrics_u64(b, "conclave_stored_auth_queue_dropped_total", "counter",
                "Waiting passwords and JWTs that were dropped because their client had given up.",
                auth->dropped_total);
}

static void job_done(void *arg)
{
    struct stored_auth_job *job = arg;
    struct stored_auth *auth = job->auth;
    struct stored_auth_queue *q;

    if (auth != NULL) {
        q = queue_of(auth, job);
        q->running--;
        stored_auth_answer(auth, job);
        start_jobs(auth, q);
    }
    stored_auth_job_free(job);
}
