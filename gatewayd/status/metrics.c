/*
 * See metrics.h. A scrape asks raftd, then stored, each for its figures and for the families it
 * writes itself, and renders what answered.
 */
#include "gatewayd/status/metrics.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "config.h"
#include "gatewayd/gatewayd.h"
#include "lib/server/request.h"
#include "gatewayd/status/call_metrics.h"
#include "gatewayd/status/host_metrics.h"
#include "gatewayd/backend/probe.h"
#include "gatewayd/backend/watches.h"
#include "lib/etcd/downgrade.h"
#include "lib/http/http_server.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/outcome.h"
#include "lib/server/budget.h"
#include "lib/server/call.h"
#include "lib/server/limits.h"
#include "lib/survey/facts.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

struct scrape {
    struct probe base;
    bool have_raft, have_store;
    struct proto_raft_status raft;
    struct proto_store_status store;
    struct buf out;
    void (*done)(void *user, struct bytes page); /* NULL: the page is the response to base.req */
    void *user;
};

static void scrape_free(struct probe *base)
{
    struct scrape *s = CONTAINER_OF(base, struct scrape, base);

    buf_fini(&s->out);
    free(s);
}

/* ---- writing families ---- */

static void put_label(struct buf *b, const char *name, const char *help, const char *label,
                      const char *value)
{
    metrics_family(b, name, "gauge", help);
    buf_appendf(b, "%s{%s=\"%s\"} 1\n", name, label, value);
}

/* Sum in nanoseconds and count, shown in seconds. */
static void put_summary(struct buf *b, const char *name, const char *help, uint64_t sum_ns,
                        uint64_t count)
{
    metrics_family(b, name, "summary", help);
    buf_appendf(b, "%s_sum %.9f\n%s_count %" PRIu64 "\n", name, (double)sum_ns / 1e9, name, count);
}

/* ---- gRPC: each family visits all methods ---- */

static const char *type_name(enum grpc_type type)
{
    static const char *const names[] = {"unary", "server_stream", "bidi_stream"};

    return names[type];
}

/* Room for the longest names and a code; what were longer would be cut short. */
enum { LABELS_BYTES = 192 };

static void method_labels(char labels[LABELS_BYTES], const struct etcd_method *m)
{
    snprintf(labels, LABELS_BYTES, "grpc_method=\"%s\",grpc_service=\"%s\",grpc_type=\"%s\"",
             m->name, m->service->name, type_name(m->type));
}

static void put_method(struct buf *b, const char *name, const struct etcd_method *m, uint64_t v)
{
    char labels[LABELS_BYTES];

    method_labels(labels, m);
    metrics_sample(b, name, labels, v);
}

static const struct server_method_stats *stats_of(const struct gatewayd *gw, size_t method)
{
    return &server_call_stats(gw->server)->methods[method];
}

static void put_handled(struct buf *b, const struct gatewayd *gw, size_t i)
{
    char method[LABELS_BYTES], labels[LABELS_BYTES + 48];

    method_labels(method, etcd_methods[i]);
    for (int code = 0; code < GRPC_CODE_COUNT; code++) {
        snprintf(labels, sizeof(labels), "grpc_code=\"%s\",%s", grpc_code_name(code), method);
        metrics_sample(b, "grpc_server_handled_total", labels, stats_of(gw, i)->handled[code]);
    }
}

static void put_handling(struct buf *b, const struct gatewayd *gw, size_t i)
{
    char labels[LABELS_BYTES];

    if (stats_of(gw, i)->handling.count == 0)
        return;
    method_labels(labels, etcd_methods[i]);
    metrics_histogram_samples(b, "grpc_server_handling_seconds", labels,
                              &stats_of(gw, i)->handling);
}

/* What etcd says of single methods under names of their own. */
static void put_methods(struct buf *b, const struct gatewayd *gw)
{
    metrics_whole_histogram(b, "etcd_mvcc_hash_duration_seconds",
                            "The latency distribution of hash operations.",
                            &stats_of(gw, ETCD_METHOD_hash)->handling);
    metrics_whole_histogram(b, "etcd_mvcc_hash_rev_duration_seconds",
                            "The latency distribution of hashes by revision.",
                            &stats_of(gw, ETCD_METHOD_hash_kv)->handling);
    metrics_u64(b, "etcd_server_learner_promote_successes", "counter",
                "The total number of successful learner promotions that this member was asked for.",
                stats_of(gw, ETCD_METHOD_member_promote)->handled[GRPC_OK]);
}

static void put_grpc(struct buf *b, const struct gatewayd *gw)
{
    metrics_family(
        b, "grpc_server_handled_total", "counter",
        "Total number of RPCs completed on the server, regardless of success or failure.");
    for (size_t i = 0; i < ETCD_METHOD_COUNT; i++)
        put_handled(b, gw, i);
    if (strcmp(gw->conf->metrics, "extensive") == 0) {
        metrics_family(b, "grpc_server_handling_seconds", "histogram",
                       "Response latency in seconds of RPCs handled by the server.");
        for (size_t i = 0; i < ETCD_METHOD_COUNT; i++)
            put_handling(b, gw, i);
    }
    metrics_family(b, "grpc_server_msg_received_total", "counter",
                   "Total number of RPC stream messages received on the server.");
    for (size_t i = 0; i < ETCD_METHOD_COUNT; i++)
        put_method(b, "grpc_server_msg_received_total", etcd_methods[i],
                   stats_of(gw, i)->messages_received);
    metrics_family(b, "grpc_server_msg_sent_total", "counter",
                   "Total number of gRPC stream messages sent by the server.");
    for (size_t i = 0; i < ETCD_METHOD_COUNT; i++)
        put_method(b, "grpc_server_msg_sent_total", etcd_methods[i],
                   stats_of(gw, i)->messages_sent);
    metrics_family(b, "grpc_server_started_total", "counter",
                   "Total number of RPCs started on the server.");
    for (size_t i = 0; i < ETCD_METHOD_COUNT; i++)
        put_method(b, "grpc_server_started_total", etcd_methods[i], stats_of(gw, i)->started);
}

/* ---- the member ---- */

static void put_member_state(struct buf *b, enum member_state now)
{
    char labels[LABELS_BYTES];

    metrics_family(b, "conclave_member_state", "gauge", "1 for the state that this member is in.");
    for (enum member_state state = 0; state < MEMBER_STATE_COUNT; state++) {
        snprintf(labels, sizeof(labels), "state=\"%s\"", member_rules(state)->name);
        metrics_sample(b, "conclave_member_state", labels, state == now);
    }
}

static void put_conclave(struct buf *b, const struct scrape *s)
{
    const struct http_counters *http = server_counters(s->base.gw->server);
    enum member_state state = backend_status(s->base.gw->backend)->member_state;

    metrics_u64(b, "conclave_gateway_backend_calls", "gauge",
                "Requests to raftd and stored that are in flight.",
                backend_call_count(s->base.gw->backend));
    metrics_u64(b, "conclave_gateway_connections", "gauge", "Open client connections.",
                http->connections);
    metrics_u64(b, "conclave_gateway_io_deferred_total", "counter",
                "Times that reads, writes or TLS handshakes of clients were left for a later "
                "iteration of the event loop.",
                http->deferred);
    metrics_u64(b, "conclave_gateway_protocol_errors_total", "counter",
                "Malformed input that ended a connection or a request.", http->protocol_errors);
    put_member_state(b, s->have_raft || !member_rules(state)->takes_connections ? state
                                                                                : MEMBER_STALLED);
    if (!s->have_store)
        return;
    metrics_u64(b, "conclave_stored_cache_bytes", "gauge", "Bytes of values in the value cache.",
                s->store.cache_bytes);
    metrics_u64(b, "conclave_stored_durable_index", "gauge",
                "Raft index up to which the keyspace is synced.", s->store.durable_index);
    metrics_u64(b, "conclave_stored_index_bytes", "gauge", "Memory of the key index.",
                s->store.index_bytes);
    put_summary(b, "conclave_stored_write_batch_seconds", "Time in LevelDB batch writes.",
                s->store.write_batch_ns_sum, s->store.write_batch_count);
}

static void put_debugging(struct buf *b, const struct gatewayd *gw,
                          const struct proto_store_status *store)
{
    struct watches_stats watches;

    metrics_u64(b, "etcd_debugging_mvcc_compact_revision", "gauge",
                "The revision of the last compaction in store.",
                store->compact_revision > 0 ? (uint64_t)store->compact_revision : 0);
    metrics_u64(b, "etcd_debugging_mvcc_current_revision", "gauge",
                "The current revision of store.", (uint64_t)store->revision);
    watches_get_stats(gw->watches, &watches);
    metrics_u64(b, "etcd_debugging_mvcc_events_total", "counter",
                "Total number of events sent by this member.", watches.events_total);
    metrics_u64(b, "etcd_debugging_mvcc_keys_total", "gauge", "Total number of keys.",
                store->key_count);
    metrics_u64(b, "etcd_debugging_mvcc_pending_events_total", "gauge",
                "Total number of pending events to be sent.", watches.pending_events);
    metrics_u64(b, "conclave_gateway_watch_deferred_total", "counter",
                "Watch messages that waited in the queue of a busy client.",
                watches.deferred_total);
}

/* Names that etcd 3.4 and 3.5 have beside those of put_mvcc, and older dashboards ask for. */
static void put_older_names(struct buf *b, const struct proto_store_status *store)
{
    metrics_u64(b, "etcd_debugging_mvcc_db_total_size_in_bytes", "gauge",
                "The same as etcd_mvcc_db_total_size_in_bytes.", store->db_bytes);
    metrics_u64(b, "etcd_debugging_mvcc_delete_total", "counter",
                "The same as etcd_mvcc_delete_total.", store->delete_total);
    metrics_u64(b, "etcd_debugging_mvcc_put_total", "counter", "The same as etcd_mvcc_put_total.",
                store->put_total);
    metrics_u64(b, "etcd_debugging_mvcc_range_total", "counter",
                "The same as etcd_mvcc_range_total.", store->range_total);
    metrics_u64(b, "etcd_debugging_mvcc_txn_total", "counter", "The same as etcd_mvcc_txn_total.",
                store->txn_total);
}

/* Of etcd's grpc-proxy, whose cache Conclave's does not have, so 0 is their true value. Monitoring
 * templates ask for them. */
static void put_unused_parts(struct buf *b)
{
    static const struct {
        const char *name, *type;
    } families[] = {
        {"etcd_grpc_proxy_cache_hits_total", "gauge"},
        {"etcd_grpc_proxy_cache_keys_total", "gauge"},
        {"etcd_grpc_proxy_cache_misses_total", "gauge"},
        {"etcd_grpc_proxy_events_coalescing_total", "counter"},
        {"etcd_grpc_proxy_watchers_coalescing_total", "gauge"},
    };

    for (size_t i = 0; i < ARRAY_LEN(families); i++) {
        metrics_family(b, families[i].name, families[i].type,
                       "Always 0: this metric describes etcd's grpc-proxy.");
        metrics_sample(b, families[i].name, "", 0);
    }
}

static void put_send_loop(struct buf *b)
{
    static const struct metrics_histogram none = {.first_ns = 1000000, .buckets = 14};
    static const char *const names[] = {
        "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
        "etcd_debugging_server_watch_send_loop_progress_duration_seconds",
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
    };

    for (size_t i = 0; i < ARRAY_LEN(names); i++)
        metrics_whole_histogram(b, names[i], "Always empty: a watch stream has no send loop.",
                                &none);
}

static void put_features(struct buf *b, const struct gatewayd *gw)
{
    static const char name[] = "etcd_server_feature_enabled";

    metrics_family(b, name, "gauge", "1 if the named feature gate is on.");
    metrics_sample(b, name, "name=\"StopGRPCServiceOnDefrag\",stage=\"ALPHA\"",
                   gw->stop_on_defragment);
}

/* As Prometheus's Go client counts what it serves. A scrape that ends early was no answer. */
static void put_scrapes(struct buf *b, struct gatewayd *gw)
{
    metrics_u64(b, "promhttp_metric_handler_requests_in_flight", "gauge",
                "Current number of scrapes being served.", 1);
    metrics_family(b, "promhttp_metric_handler_requests_total", "counter",
                   "Total number of scrapes by HTTP status code.");
    metrics_sample(b, "promhttp_metric_handler_requests_total", "code=\"200\"", gw->scrapes++);
}

static void put_mvcc(struct buf *b, const struct proto_store_status *store)
{
    metrics_u64(b, "etcd_mvcc_db_total_size_in_bytes", "gauge",
                "Total size of the underlying database physically allocated in bytes.",
                store->db_bytes);
    metrics_u64(b, "etcd_mvcc_db_total_size_in_use_in_bytes", "gauge",
                "Total size of the underlying database logically in use in bytes.",
                store->db_bytes_in_use);
    metrics_u64(b, "etcd_mvcc_delete_total", "counter",
                "Total number of deletes seen by this member.", store->delete_total);
    metrics_u64(b, "etcd_mvcc_put_total", "counter", "Total number of puts seen by this member.",
                store->put_total);
    metrics_u64(b, "etcd_mvcc_range_total", "counter",
                "Total number of ranges seen by this member.", store->range_total);
    metrics_u64(b, "etcd_mvcc_txn_total", "counter", "Total number of txns seen by this member.",
                store->txn_total);
}

static void put_network(struct buf *b, const struct gatewayd *gw)
{
    metrics_u64(b, "etcd_network_client_grpc_received_bytes_total", "counter",
                "The total number of bytes received from grpc clients.",
                server_call_stats(gw->server)->bytes_received);
    metrics_u64(b, "etcd_network_client_grpc_sent_bytes_total", "counter",
                "The total number of bytes sent to grpc clients.",
                server_call_stats(gw->server)->bytes_sent);
}

static void put_server(struct buf *b, const struct scrape *s)
{
    const struct proto_raft_status *raft = &s->raft;
    char id[17];

    metrics_u64(b, "etcd_server_has_leader", "gauge",
                "Whether or not a leader exists. 1 is existence, 0 is not.",
                s->have_raft && raft->leader_id != 0);
    metrics_u64(b, "etcd_server_health_failures", "counter",
                "The total number of failed health checks.", s->base.gw->health_failures);
    metrics_u64(b, "etcd_server_health_success", "counter",
                "The total number of successful health checks.", s->base.gw->health_success);
    if (s->have_raft) {
        snprintf(id, sizeof(id), "%" PRIx64, raft->member_id);
        put_label(
            b, "etcd_server_id",
            "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.",
            "server_id", id);
        metrics_u64(b, "etcd_server_is_leader", "gauge",
                    "Whether or not this member is a leader. 1 if is, 0 otherwise.",
                    raft->state == PROTO_RAFT_LEADER);
        metrics_u64(b, "etcd_server_is_learner", "gauge",
                    "Whether or not this member is a learner. 1 if is, 0 otherwise.",
                    raft->is_learner);
        metrics_u64(b, "etcd_server_leader_changes_seen_total", "counter",
                    "The number of leader changes seen.", raft->leader_changes);
    }
    if (s->have_store || s->have_raft)
        metrics_u64(b, "etcd_server_proposals_applied_total", "gauge",
                    "The total number of consensus proposals applied.",
                    s->have_store ? s->store.applied_index : raft->applied_index);
    if (s->have_raft) {
        metrics_u64(b, "etcd_server_proposals_committed_total", "gauge",
                    "The total number of consensus proposals committed.", raft->commit_index);
        metrics_u64(b, "etcd_server_proposals_failed_total", "counter",
                    "The total number of failed proposals seen.", raft->proposals_failed);
        metrics_u64(b, "etcd_server_proposals_pending", "gauge",
                    "The current number of pending proposals to commit.", raft->proposals_pending);
    }
    if (s->have_store)
        metrics_u64(b, "etcd_server_quota_backend_bytes", "gauge",
                    "Current backend storage quota size in bytes.", s->store.quota_bytes);
    if (s->have_raft)
        metrics_u64(b, "etcd_server_read_indexes_failed_total", "counter",
                    "The total number of failed read indexes seen.", raft->read_indexes_failed);
    put_label(b, "etcd_server_version",
              "Which version is running. 1 for 'server_version' label with current version.",
              "server_version", ETCD_API_VERSION);
}

static void render(struct scrape *s)
{
    struct buf *b = &s->out;

    put_conclave(b, s);
    if (s->have_store && s->store.cluster_version.len != 0) {
        struct bytes major_minor = downgrade_shown(s->store.cluster_version);
        CLEANUP(freep) char *version = xstrndup((const char *)major_minor.data, major_minor.len);

        put_label(
            b, "etcd_cluster_version",
            "Which version is running. 1 for 'cluster_version' label with current cluster version",
            "cluster_version", version);
    }
    if (s->have_store) {
        put_debugging(b, s->base.gw, &s->store);
        put_mvcc(b, &s->store);
        put_older_names(b, &s->store);
        host_metrics_alarms(s->store.alarms, b);
    }
    put_unused_parts(b);
    host_metrics(s->base.gw, b);
    put_network(b, s->base.gw);
    put_server(b, s);
    if (s->done != NULL) {
        metrics_descriptors(b);
        s->done(s->user, buf_bytes(b));
        buf_fini(b);
        return;
    }
    if (bytes_eq(http_req_path(s->base.req), bytes_str(FACTS_PATH))) {
        CLEANUP(buf_fini) struct buf brief = BUF_INIT;

        metrics_member_process(b);
        facts_select(buf_bytes(b), &brief);
        server_respond(s->base.req, 200, "text/plain; charset=utf-8", buf_bytes(&brief));
        return;
    }
    client_versions_metrics(&s->base.gw->client_versions, b);
    health_metrics(s->base.gw, b);
    put_methods(b, s->base.gw);
    call_metrics_put(s->base.gw->call_metrics, b);
    put_send_loop(b);
    put_features(b, s->base.gw);
    put_grpc(b, s->base.gw);
    put_scrapes(b, s->base.gw);
    limits_put_metrics(b, LIMIT_SCOPE_SERVER);
    server_put_audit_metrics(s->base.gw->server, b);
    server_put_schedule_metrics(s->base.gw->server, b);
    budget_put_metrics(b);
    metrics_process(b, "gatewayd");
    metrics_member_process(b);
    server_respond(s->base.req, 200, "text/plain; version=0.0.4; charset=utf-8", buf_bytes(b));
}

/* ---- the scrape ---- */

static void on_store(struct backend_call *backend, int outcome, struct bytes part,
                     uint64_t total_bytes)
{
    struct scrape *s = CONTAINER_OF(backend, struct scrape, base.backend);

    s->have_store = outcome == OUT_OK && proto_store_status_decode(part, &s->store) == 0;
    render(s);
}

/* A scrape's text of families, from a daemon that has written them itself. */
static void on_store_text(struct backend_call *backend, int outcome, struct bytes part,
                          uint64_t total_bytes)
{
    struct scrape *s = CONTAINER_OF(backend, struct scrape, base.backend);

    buf_append_bytes(&s->out, part); /* empty with any other outcome than OK */
    if (outcome == OUT_OK && backend->received_bytes < total_bytes) {
        backend_consumed(s->base.gw->backend, backend);
        return;
    }
    backend->done = on_store;
    backend_read(s->base.gw->backend, backend, PROTO_READ_STATUS, false);
}

static void on_raft_text(struct backend_call *backend, int outcome, struct bytes part,
                         uint64_t total_bytes)
{
    struct scrape *s = CONTAINER_OF(backend, struct scrape, base.backend);

    buf_append_bytes(&s->out, part);
    if (!member_serves_all(backend_status(s->base.gw->backend)->member_state)) {
        s->have_store = false;
        render(s);
        return;
    }
    backend->done = on_store_text;
    backend_read(s->base.gw->backend, backend, PROTO_READ_METRICS, false);
}

static void on_raft(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    struct scrape *s = CONTAINER_OF(backend, struct scrape, base.backend);

    s->have_raft = outcome == OUT_OK && proto_raft_status_decode(part, &s->raft) == 0;
    backend->done = on_raft_text;
    backend_raft_metrics(s->base.gw->backend, backend);
}

void metrics_serve(struct gatewayd *gw, struct http_req *req)
{
    struct scrape *s = xcalloc(1, sizeof(*s));

    probe_begin(&s->base, gw, req, scrape_free);
    s->base.backend.done = on_raft;
    s->base.backend.deadline_ns = loop_now_ns(gw->loop) + PROBE_WAIT_MS * 1000000ULL;
    backend_raft_status(gw->backend, &s->base.backend);
}

struct metrics_collection {
    struct scrape scrape;
};

struct metrics_collection *
metrics_collection_new(struct gatewayd *gw, void (*done)(void *user, struct bytes page), void *user)
{
    struct metrics_collection *c = xcalloc(1, sizeof(*c));

    c->scrape = (struct scrape){.base.gw = gw, .done = done, .user = user};
    return c;
}

void metrics_collect(struct metrics_collection *c, uint64_t deadline_ns)
{
    struct probe *p = &c->scrape.base;

    p->backend.done = on_raft;
    p->backend.deadline_ns = deadline_ns;
    backend_raft_status(p->gw->backend, &p->backend);
}

void metrics_collection_free(struct metrics_collection *c)
{
    backend_cancel(c->scrape.base.gw->backend, &c->scrape.base.backend);
    buf_fini(&c->scrape.out);
    free(c);
}
