#include "gatewayd/status/health.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "gatewayd/availability.h"
#include "gatewayd/backend/backend.h"
#include "gatewayd/gatewayd.h"
#include "lib/api/errors.h"
#include "lib/server/audit_needs.h"
#include "lib/server/request.h"
#include "gatewayd/backend/probe.h"
#include "lib/http/http_path.h"
#include "lib/http/http_server.h"
#include "lib/metrics/metrics.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/fs/disk_space.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

enum check {
    CHECK_ALARMS, /* /health: any alarm that is not excluded */
    CHECK_LEADER, /* /health */
    CHECK_DATA_CORRUPTION,
    CHECK_SERIALIZABLE_READ,
    CHECK_LINEARIZABLE_READ,
    CHECK_NON_LEARNER,
    CHECK_COUNT
};

static const char *const check_names[CHECK_COUNT] = {
    [CHECK_DATA_CORRUPTION] = "data_corruption",
    [CHECK_SERIALIZABLE_READ] = "serializable_read",
    [CHECK_LINEARIZABLE_READ] = "linearizable_read",
    [CHECK_NON_LEARNER] = "non_learner",
};

struct health_probe {
    struct probe base;
    enum check checks[CHECK_COUNT];
    size_t check_count;
    size_t next;
    bool health;                  /* JSON of /health rather than text of livez and readyz */
    struct health_counts *counts; /* of livez or readyz */
    char *errors[CHECK_COUNT];    /* by position in checks; NULL: passed */
    bool is_serializable;         /* /livez, or /health?serializable=true */
    bool failed;
    uint64_t check_ns; /* of the daemons */
};

/* RangeRequest{key: "\0", keys_only}: cheap, and of one part whatever the key holds. */
static const struct bytes probe_range = BYTES_LIT("\x0a\x01\x00\x40\x01");

static void run_next(struct health_probe *p);

static void probe_free(struct probe *base)
{
    struct health_probe *p = CONTAINER_OF(base, struct health_probe, base);

    for (size_t i = 0; i < CHECK_COUNT; i++)
        free(p->errors[i]);
    free(p);
}

static void respond_health(struct health_probe *p)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    if (p->failed)
        p->base.gw->health_failures++;
    else
        p->base.gw->health_success++;
    buf_appendf(&body, "{\"health\":\"%s\",\"reason\":\"", p->failed ? "false" : "true");
    for (size_t i = 0; i < p->check_count; i++)
        if (p->errors[i] != NULL)
            buf_appendf(&body, "%s", p->errors[i]);
    buf_appendf(&body, p->failed ? "\"}\n" : "\"}");
    server_respond(p->base.req, p->failed ? 503 : 200, "text/plain; charset=utf-8",
                   buf_bytes(&body));
}

/* A member with little space still serves, so only a caller that asks for it hears of that. */
static int status_of_checks(const struct health_probe *p)
{
    const struct gatewayd_conf *conf = p->base.gw->conf;

    if (p->failed)
        return 503;
    if (http_query_has(http_req_path(p->base.req), "space", NULL) &&
        (disk_space_is_below(conf->data_dir, DISK_SPACE_LOW_BYTES) ||
         disk_space_is_below(conf->wal_dir, DISK_SPACE_LOW_BYTES)))
        return 507;
    return 200;
}

static void respond_checks(struct health_probe *p)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    bool verbose = p->failed || http_query_has(http_req_path(p->base.req), "verbose", NULL);

    for (size_t i = 0; i < p->check_count; i++) {
        struct health_counts *counts = &p->counts[p->checks[i]];

        counts->passes = p->errors[i] == NULL;
        if (counts->passes)
            counts->passed++;
        else
            counts->failed++;
    }
    for (size_t i = 0; verbose && i < p->check_count; i++) {
        if (p->errors[i] == NULL)
            buf_appendf(&body, "[+]%s ok\n", check_names[p->checks[i]]);
        else
            buf_appendf(&body, "[-]%s failed: %s\n", check_names[p->checks[i]], p->errors[i]);
    }
    buf_appendf(&body, p->failed ? "\n" : "ok\n");
    server_respond(p->base.req, status_of_checks(p), "text/plain; charset=utf-8", buf_bytes(&body));
}

/* Why the member's state or its audit log fails the current check, or NULL. */
static char *state_error(const struct health_probe *p)
{
    const struct proto_raft_status *raft = backend_status(p->base.gw->backend);
    const struct member_rules *rules = member_rules(raft->member_state);
    enum check check = p->checks[p->next];
    bool is_broken = raft->member_state == MEMBER_FAILED || raft->member_state == MEMBER_HUNG;
    bool needs_quorum = check == CHECK_LEADER || check == CHECK_LINEARIZABLE_READ;

    if (member_is_under_repair(raft->member_state))
        return xasprintf("REPAIR: %s", raft->repair);
    if (needs_quorum && rules->is_healthy && server_audit_is_overloaded(p->base.gw->server))
        return xstrdup("AUDIT: " SERVER_AUDIT_FAILURE);
    if (needs_quorum ? rules->is_healthy : rules->service == MEMBER_SERVES_ALL && !is_broken)
        return NULL;
    if (!p->is_serializable && raft->member_state != MEMBER_FAILED &&
        (raft->leader_id == 0 || raft->member_state == MEMBER_NO_QUORUM ||
         raft->member_state == MEMBER_CUT_OFF))
        return xstrdup(p->health ? "RAFT NO LEADER" : grpc_status_of_outcome(OUT_NO_LEADER).text);
    return xasprintf("STATE: %s", rules->name);
}

/* Takes the error text; NULL: passed. /health stops at the first failure, as etcd does. */
static void check_done(struct health_probe *p, char *error)
{
    p->errors[p->next++] = error;
    p->failed = p->failed || error != NULL;
    if (p->next < p->check_count && !(p->health && p->failed))
        run_next(p);
    else if (p->health)
        respond_health(p);
    else
        respond_checks(p);
}

static char *alarm_error(const struct health_probe *p, struct bytes alarms, enum check check)
{
    struct wire_reader r = wire_reader(alarms);

    while (r.pos < r.end && !r.bad) {
        const char *name = "UNKNOWN";
        uint32_t type;

        wire_get_u64(&r);
        type = wire_get_u32(&r);
        if (type == ETCDSERVERPB__ALARM_TYPE__NOSPACE)
            name = "NOSPACE";
        else if (type == ETCDSERVERPB__ALARM_TYPE__CORRUPT)
            name = "CORRUPT";
        if (check == CHECK_DATA_CORRUPTION) {
            if (type == ETCDSERVERPB__ALARM_TYPE__CORRUPT)
                return xstrdup("alarm activated: CORRUPT");
        } else if (!http_query_has(http_req_path(p->base.req), "exclude", name)) {
            return xasprintf("ALARM %s", name);
        }
    }
    return NULL;
}

static void on_status(struct backend_call *backend, int outcome, struct bytes part,
                      uint64_t total_bytes)
{
    struct health_probe *p = CONTAINER_OF(backend, struct health_probe, base.backend);
    struct proto_store_status store;
    char *error;

    if (outcome == OUT_OK && proto_store_status_decode(part, &store) != 0)
        outcome = OUT_INTERNAL;
    if (outcome == OUT_OK)
        error = alarm_error(p, store.alarms, p->checks[p->next]);
    else if ((error = state_error(p)) == NULL)
        error = xstrdup(grpc_status_of_outcome(outcome).text);
    check_done(p, error);
}

static void on_range(struct backend_call *backend, int outcome, struct bytes part,
                     uint64_t total_bytes)
{
    struct health_probe *p = CONTAINER_OF(backend, struct health_probe, base.backend);
    const char *text = grpc_status_of_outcome(outcome).text;
    char *error = state_error(p);

    /* Slow disks or links delay such a read beyond the probe's time, but do not stop it. */
    if (outcome == OUT_TIMEOUT && p->checks[p->next] == CHECK_LINEARIZABLE_READ &&
        availability_passed_check(p->base.gw->availability, p->check_ns))
        outcome = OUT_OK;
    if (error != NULL)
        check_done(p, error);
    /* a probe is nobody: that it is told so shows that reads work (etcd api/etcdhttp health.go) */
    else if (outcome == OUT_OK || outcome == OUT_USER_EMPTY)
        check_done(p, NULL);
    else
        check_done(p, p->health ? xasprintf("RANGE ERROR:%s", text) : xstrdup(text));
}

static bool waits_for_the_cluster(enum member_state state)
{
    return state == MEMBER_JOINING || state == MEMBER_REPLAYING || state == MEMBER_IN_DOUBT ||
           state == MEMBER_CATCHING_UP;
}

static void run_next(struct health_probe *p)
{
    const struct proto_raft_status *raft = backend_status(p->base.gw->backend);
    bool is_livez = p->is_serializable && !p->health;
    char *error;

    /* A restart would only make such a member begin again. */
    if (is_livez && waits_for_the_cluster(raft->member_state)) {
        check_done(p, NULL);
        return;
    }
    /* A member that has just started may be ready within the probe's time. */
    if (p->checks[p->next] != CHECK_NON_LEARNER &&
        (raft->member_state != MEMBER_STARTING || !p->is_serializable) &&
        (error = state_error(p)) != NULL) {
        check_done(p, error);
        return;
    }
    switch (p->checks[p->next]) {
    case CHECK_ALARMS:
    case CHECK_DATA_CORRUPTION:
        p->base.backend.done = on_status;
        p->base.backend.body = BYTES_EMPTY;
        backend_read(p->base.gw->backend, &p->base.backend, PROTO_READ_STATUS, false);
        return;
    case CHECK_LEADER:
        check_done(p, NULL);
        return;
    case CHECK_SERIALIZABLE_READ:
    case CHECK_LINEARIZABLE_READ:
        p->base.backend.done = on_range;
        p->base.backend.body = probe_range;
        backend_read(p->base.gw->backend, &p->base.backend, PROTO_READ_RANGE,
                     p->checks[p->next] == CHECK_LINEARIZABLE_READ);
        return;
    case CHECK_NON_LEARNER:
        check_done(p, raft->is_learner ? xstrdup("not supported for learner") : NULL);
        return;
    case CHECK_COUNT:
        break;
    }
    PANIC("no such check");
}

static struct health_probe *probe_new(struct gatewayd *gw, struct http_req *req)
{
    struct health_probe *p = xcalloc(1, sizeof(*p));

    probe_begin(&p->base, gw, req, probe_free);
    probe_next_call(&p->base, NULL); /* The deadline is for all checks together. */
    p->check_ns = availability_check_daemons(gw->availability);
    return p;
}

void health_serve(struct gatewayd *gw, struct http_req *req)
{
    struct health_probe *p = probe_new(gw, req);
    bool serializable = http_query_has(http_req_path(req), "serializable", "true");

    p->health = true;
    p->is_serializable = serializable;
    p->checks[p->check_count++] = CHECK_ALARMS;
    if (!serializable)
        p->checks[p->check_count++] = CHECK_LEADER;
    p->checks[p->check_count++] = serializable ? CHECK_SERIALIZABLE_READ : CHECK_LINEARIZABLE_READ;
    run_next(p);
}

/* The checks of `all`, or the one named below the root path, without those excluded. */
static void serve_checks(struct gatewayd *gw, struct http_req *req, const char *root,
                         const enum check *all, size_t all_count, struct health_counts *counts)
{
    struct bytes path = http_path_only(http_req_path(req));
    struct bytes only = bytes_of(path.data + strlen(root), path.len - strlen(root));
    struct health_probe *p = probe_new(gw, req);

    p->counts = counts;
    p->is_serializable = counts == gw->livez;
    for (size_t i = 0; i < all_count; i++) {
        const char *name = check_names[all[i]];

        if (only.len != 0 && !bytes_eq(bytes_of(only.data + 1, only.len - 1), bytes_str(name)))
            continue;
        if (only.len == 0 && http_query_has(http_req_path(req), "exclude", name))
            continue;
        p->checks[p->check_count++] = all[i];
    }
    if (p->check_count != 0)
        run_next(p);
    else if (only.len == 0)
        respond_checks(p); /* everything excluded */
    else
        server_respond(req, 404, "text/plain; charset=utf-8", BYTES_LIT("404 page not found\n"));
}

void health_serve_livez(struct gatewayd *gw, struct http_req *req)
{
    static const enum check all[] = {CHECK_SERIALIZABLE_READ};

    serve_checks(gw, req, "/livez", all, ARRAY_LEN(all), gw->livez);
}

void health_serve_readyz(struct gatewayd *gw, struct http_req *req)
{
    static const enum check all[] = {CHECK_DATA_CORRUPTION, CHECK_SERIALIZABLE_READ,
                                     CHECK_LINEARIZABLE_READ, CHECK_NON_LEARNER};

    serve_checks(gw, req, "/readyz", all, ARRAY_LEN(all), gw->readyz);
}

/* ---- metrics ---- */

static void put_checks(struct buf *b, const char *type, const struct health_counts *counts,
                       bool totals)
{
    char labels[96];

    for (size_t i = 0; i < CHECK_COUNT; i++) {
        const struct health_counts *c = &counts[i];

        if (c->passed + c->failed == 0)
            continue;
        if (!totals) {
            snprintf(labels, sizeof(labels), "name=\"%s\",type=\"%s\"", check_names[i], type);
            metrics_sample(b, "etcd_server_healthcheck", labels, c->passes);
            continue;
        }
        snprintf(labels, sizeof(labels), "name=\"%s\",status=\"error\",type=\"%s\"", check_names[i],
                 type);
        metrics_sample(b, "etcd_server_healthchecks_total", labels, c->failed);
        snprintf(labels, sizeof(labels), "name=\"%s\",status=\"success\",type=\"%s\"",
                 check_names[i], type);
        metrics_sample(b, "etcd_server_healthchecks_total", labels, c->passed);
    }
}

void health_metrics(const struct gatewayd *gw, struct buf *b)
{
    static_assert((int)CHECK_COUNT <= (int)HEALTH_CHECKS_MAX, "all have counts");
    metrics_family(b, "etcd_server_healthcheck", "gauge",
                   "The result of each kind of healthcheck.");
    put_checks(b, "livez", gw->livez, false);
    put_checks(b, "readyz", gw->readyz, false);
    metrics_family(b, "etcd_server_healthchecks_total", "counter",
                   "The total number of each kind of healthcheck.");
    put_checks(b, "livez", gw->livez, true);
    put_checks(b, "readyz", gw->readyz, true);
}
