/* See own_brief.h. */
#include "gatewayd/status/own_brief.h"

#include <stdlib.h>
#include "gatewayd/backend/backend.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/status/metrics.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/survey/facts.h"
#include "lib/util/xmalloc.h"

enum {
    JOBS_MAX = 256,
    /* A daemon that hangs is left out in time for the rest to reach the member that asks. */
    DAEMON_WAIT_MS = GATHER_TIMEOUT_MS * 7 / 10,
};

struct own_brief {
    struct gatewayd *gw;
    struct backend_call view_call;
    struct metrics_collection *metrics;
    struct buf view;
    struct gather_job *jobs;
    size_t job_count;
};

static void put_part(struct buf *part, struct bytes view, struct bytes page)
{
    CLEANUP(buf_fini) struct buf selected = BUF_INIT;

    facts_select(page, &selected);
    wire_put_bytes(part, view);
    wire_put_bytes(part, buf_bytes(&selected));
}

static void on_metrics(void *user, struct bytes page)
{
    struct own_brief *o = user;
    CLEANUP(buf_fini) struct buf part = BUF_INIT;

    put_part(&part, buf_bytes(&o->view), page);
    for (size_t i = 0; i < o->job_count; i++)
        gather_respond(o->gw, &o->jobs[i], buf_bytes(&part));
    o->job_count = 0;
}

static void on_view(struct backend_call *call, int outcome, struct bytes part, uint64_t total_bytes)
{
    struct own_brief *o = CONTAINER_OF(call, struct own_brief, view_call);

    buf_clear(&o->view);
    buf_append_bytes(&o->view, part);
    metrics_collect(o->metrics, call->deadline_ns);
}

static void respond_for_process(struct gatewayd *gw, const struct gather_job *job)
{
    CLEANUP(buf_fini) struct buf page = BUF_INIT;
    CLEANUP(buf_fini) struct buf part = BUF_INIT;

    metrics_descriptors(&page);
    put_part(&part, BYTES_EMPTY, buf_bytes(&page));
    gather_respond(gw, job, buf_bytes(&part));
}

void own_brief_produce(struct gatewayd *gw, const struct gather_job *job, struct bytes argument)
{
    struct own_brief *o = gw->own_brief;

    if (!job->is_first) {
        respond_for_process(gw, job);
        return;
    }
    if (o->job_count == JOBS_MAX) {
        gather_fail(gw, job);
        return;
    }
    o->jobs = xreallocarray(o->jobs, o->job_count + 1, sizeof(*o->jobs));
    o->jobs[o->job_count++] = *job;
    if (o->job_count > 1)
        return;
    o->view_call.deadline_ns = loop_now_ns(gw->loop) + DAEMON_WAIT_MS * UINT64_C(1000000);
    backend_raft_view(gw->backend, &o->view_call);
}

struct own_brief *own_brief_new(struct gatewayd *gw)
{
    struct own_brief *o = xcalloc(1, sizeof(*o));

    o->gw = gw;
    o->view_call.done = on_view;
    o->metrics = metrics_collection_new(gw, on_metrics, o);
    return o;
}

void own_brief_free(struct own_brief *o)
{
    if (o == NULL)
        return;
    backend_cancel(o->gw->backend, &o->view_call);
    metrics_collection_free(o->metrics);
    buf_fini(&o->view);
    free(o->jobs);
    free(o);
}
