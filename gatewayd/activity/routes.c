/* See routes.h. */
#include "gatewayd/activity/routes.h"

#include <fnmatch.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>

#include "gatewayd/activity/counters.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/backend/gather.h"
#include "gatewayd/backend/probe.h"
#include "gatewayd/backend/guard.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/server/json_switch.h"
#include "lib/server/request.h"
#include "lib/util/cluster/key_prefix.h"
#include "lib/util/xmalloc.h"

enum { ROWS_PER_COLUMN = 50 };
#define SCAN_TIMEOUT_NS UINT64_C(60000000000)

struct query {
    struct probe base;
    struct gather *gather;
    uint64_t auth_changes; /* gatewayd's count when the caller was admitted */
};

static void query_free(struct probe *base)
{
    struct query *q = CONTAINER_OF(base, struct query, base);

    gather_cancel(q->gather);
    free(q);
}

static struct query *query_new(struct gatewayd *gw, struct http_req *req)
{
    struct query *q = xcalloc(1, sizeof(*q));

    probe_begin(&q->base, gw, req, query_free);
    q->auth_changes = gw->auth_changes;
    return q;
}

/* ---- activity ---- */

struct cluster_activity {
    int64_t window_ms;           /* the shortest; -1: there is no report */
    struct buf members, missing; /* elements of JSON arrays */
    struct activity_counts rates;
};

static void put_member_name(struct buf *list, const struct gather_member *m)
{
    if (list->len > 0)
        buf_append_u8(list, ',');
    if (m->name[0] != '\0')
        key_put_json(list, bytes_str(m->name));
    else
        buf_appendf(list, "\"%" PRIx64 "\"", m->id);
}

static void add_member(struct cluster_activity *sum, const struct gather_member *m)
{
    bool is_complete = m->part_count > 0 && m->is_complete;

    for (size_t i = 0; i < m->part_count; i++) {
        int64_t window_ms = activity_add_report(&sum->rates, m->parts[i]);

        if (window_ms < 0)
            is_complete = false;
        else if (sum->window_ms < 0 || window_ms < sum->window_ms)
            sum->window_ms = window_ms;
    }
    put_member_name(is_complete ? &sum->members : &sum->missing, m);
}

static void put_row(struct buf *out, struct bytes name, const uint64_t rates[HITTER_COLUMNS])
{
    static const char *const fields[HITTER_COLUMNS] = {
        [ACTIVITY_REQUESTS] = "requests",
        [ACTIVITY_WRITES] = "writes",
        [ACTIVITY_BYTES_IN] = "bytes_in",
        [ACTIVITY_BYTES_OUT] = "bytes_out",
    };

    buf_appendf(out, "{\"name\":");
    key_put_json(out, name);
    for (size_t column = 0; column < HITTER_COLUMNS; column++)
        buf_appendf(out, ",\"%s\":%.3f", fields[column],
                    (double)rates[column] / ACTIVITY_RATE_SCALE);
    buf_append_u8(out, '}');
}

static void put_held_back(struct buf *out, struct bytes name, const uint64_t rates[HITTER_COLUMNS])
{
    buf_appendf(out, "{\"name\":");
    key_put_json(out, name);
    buf_appendf(out, ",\"requests\":%.3f,\"waiting\":%.6f}",
                (double)rates[ACTIVITY_DELAYED] / ACTIVITY_RATE_SCALE,
                (double)rates[ACTIVITY_WAITED_US] / ACTIVITY_RATE_SCALE / 1e6);
}

static void put_list(struct buf *out, const char *field, const struct heavy_hitters *list,
                     typeof(put_row) *put)
{
    const struct hitter *rows[HITTERS_MAX];
    size_t count = heavy_hitters_top(list, ROWS_PER_COLUMN, rows);

    buf_appendf(out, ",\"%s\":[", field);
    for (size_t i = 0; i < count; i++) {
        if (i > 0)
            buf_append_u8(out, ',');
        put(out, hitter_name(rows[i]), rows[i]->counts);
    }
    buf_append_u8(out, ']');
}

static void put_activity(struct buf *out, const struct cluster_activity *sum)
{
    buf_appendf(out, "{\"window_seconds\":%.3f,\"members\":[", (double)sum->window_ms / 1000);
    buf_append_bytes(out, buf_bytes(&sum->members));
    buf_appendf(out, "],\"missing\":[");
    buf_append_bytes(out, buf_bytes(&sum->missing));
    buf_appendf(out, "],\"total\":");
    put_row(out, BYTES_EMPTY, sum->rates.total);
    put_list(out, "clients", &sum->rates.lists[ACTIVITY_CLIENTS], put_row);
    put_list(out, "users", &sum->rates.lists[ACTIVITY_USERS], put_row);
    put_list(out, "prefixes", &sum->rates.lists[ACTIVITY_PREFIXES], put_row);
    put_list(out, "held_back", &sum->rates.lists[ACTIVITY_HELD_BACK], put_held_back);
    buf_appendf(out, "}\n");
}

static void on_reports(void *user, const struct gather_result *result)
{
    struct query *q = user;
    CLEANUP(freep) struct cluster_activity *sum = xcalloc(1, sizeof(*sum));
    CLEANUP(buf_fini) struct buf out = BUF_INIT;

    q->gather = NULL;
    sum->window_ms = -1;
    for (size_t i = 0; i < result->member_count; i++)
        add_member(sum, &result->members[i]);
    if (result->error != NULL) {
        server_respond_text(q->base.req, 503, bytes_str(result->error));
    } else if (sum->window_ms < 0) {
        server_respond_text(q->base.req, 503, BYTES_LIT("No member has reported in time.\n"));
    } else {
        put_activity(&out, sum);
        server_respond(q->base.req, 200, "application/json", buf_bytes(&out));
    }
    buf_fini(&sum->members);
    buf_fini(&sum->missing);
}

/* These reports name keys, which etcd did not at a listener without a v3 API. */
static bool refuse_at_listener(const struct gatewayd *gw, struct http_req *req)
{
    if (!backend_auth_state(gw->backend)->v2_migrated || server_serves_json(gw->server) ||
        (http_req_tag(req) & SERVER_PORT_GRPC) != 0 || server_request_of(req)->is_console)
        return false;
    server_respond_text(req, 404,
                        BYTES_LIT("This address serves no v3 API, and so no names of keys.\n"));
    return true;
}

void activity_serve(struct gatewayd *gw, struct http_req *req)
{
    CLEANUP(buf_fini) struct buf argument = BUF_INIT;
    struct query *q;

    if (refuse_at_listener(gw, req))
        return;
    q = query_new(gw, req);
    activity_put_argument(gw, &argument);
    q->gather = gather_start(gw, &(struct gather_args){.kind = GATHER_ACTIVITY,
                                                       .argument = buf_bytes(&argument),
                                                       .done = on_reports,
                                                       .user = q});
}

/* ---- space ---- */

/* As with a snapshot. With v3 authentication, the guard has asked for no v2 user. */
static bool hides_v2_names(const struct gatewayd *gw, const struct http_req *req)
{
    const struct proto_auth_state *auth = backend_auth_state(gw->backend);

    return auth->v2_migrated && !server_request_is_admin(server_request_of(req)) &&
           (!guard_listener_has_v2(gw, req) || (auth->enabled && auth->v2_enabled));
}

/* The totals still include the v2 keys. */
static void respond_without_v2_names(struct http_req *req, struct bytes text)
{
    json_auto_t *report = json_loadb((const char *)text.data, text.len, 0, NULL);
    json_t *rows = json_object_get(report, "prefixes");
    CLEANUP(freep) char *rest = NULL;

    if (rows == NULL) {
        server_respond_text(req, 500, BYTES_LIT("The report cannot be read.\n"));
        return;
    }
    for (size_t i = json_array_size(rows); i-- > 0;)
        if (fnmatch("*" KEY_PREFIX_V2_MARK,
                    json_string_value(json_object_get(json_array_get(rows, i), "name")), 0) == 0)
            json_array_remove(rows, i);
    rest = json_dumps(report, JSON_COMPACT);
    server_respond(req, 200, "application/json", bytes_str(rest));
}

/* The response is smaller than STORED_RESULT_PART_BYTES, so it arrives in one part. */
static void on_space(struct backend_call *call, int outcome, struct bytes part,
                     uint64_t total_bytes)
{
    struct probe *p = CONTAINER_OF(call, struct probe, backend);
    struct gatewayd *gw = p->gw;
    struct http_req *req = p->req;

    /* The scan may have begun after a change that takes the caller's permission away. */
    if (outcome == OUT_OK &&
        CONTAINER_OF(p, struct query, base)->auth_changes != gw->auth_changes) {
        server_request_of(req)->state = NULL;
        probe_end(p);
        guard_request(gw, req, GUARD_ROOT, activity_serve_space);
        return;
    }
    if (outcome == OUT_OK && hides_v2_names(gw, req))
        respond_without_v2_names(req, part);
    else if (outcome == OUT_OK)
        server_respond(p->req, 200, "application/json", part);
    else if (outcome == OUT_TOO_MANY_REQUESTS)
        server_respond_text(p->req, 503, BYTES_LIT("Too many requests wait for this report.\n"));
    else
        probe_respond_unavailable(p);
}

void activity_serve_space(struct gatewayd *gw, struct http_req *req)
{
    struct backend_call *call;

    if (refuse_at_listener(gw, req))
        return;
    call = &query_new(gw, req)->base.backend;
    call->done = on_space;
    call->patient = true;
    call->deadline_ns = loop_now_ns(gw->loop) + SCAN_TIMEOUT_NS;
    backend_read(gw->backend, call, PROTO_READ_SPACE_BY_PREFIX, false);
}
