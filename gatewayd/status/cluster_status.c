/* See cluster_status.h. own_brief.h has the format of the parts, and lib/survey draws the conclusions. */
#include "gatewayd/status/cluster_status.h"

#include <stdlib.h>
#include "gatewayd/gatewayd.h"
#include "gatewayd/backend/gather.h"
#include "gatewayd/backend/probe.h"
#include "lib/loop/loop.h"
#include "lib/server/request.h"
#include "lib/survey/briefs.h"
#include "lib/survey/facts.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum { CACHE_MS = 1000, REAL_DIGITS = 6 };

struct cluster_status {
    struct gatewayd *gw;
    struct gather *gather;
    double asked_s;
    struct list viewers;
    char *json; /* the last result; NULL: there is none */
    uint64_t expires_ms;
};

struct viewer {
    struct probe base;
    struct list node;
};

/* ---- from the parts of a member to its brief ---- */

static double open_descriptors(struct bytes metrics)
{
    CLEANUP(freep) char *page = xstrndup((const char *)metrics.data, metrics.len);

    return fact(&(struct facts){.page = page}, M_FDS_OPEN);
}

/* The limit on descriptors is per process, so the fullest gatewayd counts. Its lines come first in
 * `text`, because a look-up finds the first line of a series. */
static struct brief combine(const struct gather_member *m, struct buf *text)
{
    struct brief b = {.id = m->id, .absence = m->absence};
    struct bytes fullest = BYTES_EMPTY;

    for (size_t i = 0; i < m->part_count; i++) {
        struct wire_reader r = wire_reader(m->parts[i]);
        struct bytes view = wire_get_bytes(&r), metrics = wire_get_bytes(&r);

        if (r.bad)
            continue;
        if (view.len != 0) {
            b.view = view;
            b.metrics = metrics;
        } else if (fullest.len == 0 || open_descriptors(metrics) > open_descriptors(fullest)) {
            fullest = metrics;
        }
    }
    if (b.view.len == 0 && b.absence == NULL)
        b.absence = "one of its daemons does not respond";
    if (b.view.len != 0 && fullest.len != 0 &&
        open_descriptors(fullest) > open_descriptors(b.metrics)) {
        buf_append_bytes(text, fullest);
        buf_append_bytes(text, b.metrics);
        b.metrics = buf_bytes(text);
    }
    return b;
}

static char *conclude(const struct cluster_status *s, const struct gather_result *result)
{
    CLEANUP(freep) struct brief *list = xcalloc(result->member_count, sizeof(*list));
    CLEANUP(freep) struct buf *texts = xcalloc(result->member_count, sizeof(*texts));
    json_auto_t *status = NULL;

    for (size_t i = 0; i < result->member_count; i++)
        list[i] = combine(&result->members[i], &texts[i]);
    status = briefs_conclude(&(struct briefs){.list = list,
                                              .count = result->member_count,
                                              .own_id = backend_status(s->gw->backend)->member_id,
                                              .asked_s = s->asked_s,
                                              .answered_s = clock_unix_s()});
    for (size_t i = 0; i < result->member_count; i++)
        buf_fini(&texts[i]);
    return json_dumps(status, JSON_COMPACT | JSON_REAL_PRECISION(REAL_DIGITS));
}

/* ---- the viewers ---- */

static void on_gathered(void *user, const struct gather_result *result)
{
    struct cluster_status *s = user;

    s->gather = NULL;
    free(s->json);
    s->json = result->error == NULL ? conclude(s, result) : NULL;
    s->expires_ms = loop_now_ms(s->gw->loop) + CACHE_MS;
    while (!list_empty(&s->viewers)) {
        struct viewer *v = LIST_ENTRY(list_pop_front(&s->viewers), struct viewer, node);

        if (s->json != NULL)
            server_respond(v->base.req, 200, "application/json", bytes_str(s->json));
        else if (result->error != NULL)
            server_respond_text(v->base.req, 503, bytes_str(result->error));
        else
            probe_respond_unavailable(&v->base);
    }
}

static void viewer_free(struct probe *base)
{
    struct viewer *v = CONTAINER_OF(base, struct viewer, base);

    list_remove(&v->node);
    free(v);
}

void cluster_status_serve(struct gatewayd *gw, struct http_req *req)
{
    struct cluster_status *s = gw->cluster_status;
    struct viewer *v;

    if (s->json != NULL && loop_now_ms(gw->loop) < s->expires_ms) {
        server_respond(req, 200, "application/json", bytes_str(s->json));
        return;
    }
    v = xcalloc(1, sizeof(*v));
    probe_begin(&v->base, gw, req, viewer_free);
    list_push_back(&s->viewers, &v->node);
    if (s->gather != NULL)
        return;
    s->asked_s = clock_unix_s();
    s->gather = gather_start(
        gw, &(struct gather_args){.kind = GATHER_STATUS, .done = on_gathered, .user = s});
}

struct cluster_status *cluster_status_new(struct gatewayd *gw)
{
    struct cluster_status *s = xcalloc(1, sizeof(*s));

    s->gw = gw;
    list_init(&s->viewers);
    return s;
}

void cluster_status_free(struct cluster_status *s)
{
    if (s == NULL)
        return;
    gather_cancel(s->gather);
    free(s->json);
    free(s);
}
