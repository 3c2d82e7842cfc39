/*
 * gatewayd: the client side of a member. It speaks protocols and stores nothing: gRPC and
 * HTTP/1.1 on the sockets the supervisor opened, proposals to raftd, reads to stored.
 */
#ifndef CONCLAVE_GATEWAYD_GATEWAYD_H
#define CONCLAVE_GATEWAYD_GATEWAYD_H

#include <stdbool.h>
#include <stdint.h>
#include "gatewayd/backend/backend.h"
#include "gatewayd/status/client_versions.h"
#include "gatewayd/status/health.h"
#include "lib/conf/conf.h"
#include "lib/log/log_pace.h"
#include "lib/server/server.h"
#include "lib/util/containers/list.h"

struct activity;
struct auth_cache;
struct availability;
struct call_metrics;
struct cluster_status;
struct daemon;
struct gatherer;
struct loop;
struct loop_timer;
struct own_brief;
struct renewals;
struct sampler;
struct steering;
struct v2_waits;
struct watches;

struct gatewayd_conf {
    struct server_conf server;
    uint64_t gateway_index;
    char *data_dir, *wal_dir, *backup_record, *offsite_status;
    uint64_t max_txn_ops;
    uint64_t watch_progress_interval_ns;
    bool enable_v2, enable_v2_explicit;
    bool enable_grpc_gateway_explicit, console_explicit;
    bool auth_open_cluster_info;
    bool stop_grpc_on_defrag;
    bool verifies_scrapers;
    char *feature_gates; /* A=true,B=false */
    char *metrics;       /* "basic" or "extensive" */
};

struct gatewayd {
    struct daemon *daemon;
    struct loop *loop;
    const struct gatewayd_conf *conf;
    const char *member_name;
    struct backend *backend;
    struct availability *availability;
    struct steering *steering;
    struct watches *watches;
    struct v2_waits *v2_waits;
    bool v2_exposed; /* v2/gate.c */
    struct log_pace v2_refusals;
    bool is_json_default_known, is_json_off_by_default, is_migrated; /* v3/json_gate.c */
    struct auth_cache *auth_cache;
    struct token_gate *token_gate;
    uint64_t auth_changes;  /* of any kind */
    uint64_t login_changes; /* A login may have become necessary or invalid. */
    bool was_auth_enabled;
    struct renewals *renewals;
    struct gatherer *gatherer;
    struct own_brief *own_brief;
    struct sampler *sampler;
    struct cluster_status *cluster_status;
    struct server *server;
    struct backend_call fence;           /* for the server's schedule */
    struct activity *activity;           /* NULL while nobody is looking */
    struct loop_timer *leaderless_timer; /* active: there has been no leader for a short time */
    bool leaderless;                     /* it has fired */
    struct list slow_requests;           /* status/slow_requests.c */
    struct log_pace loginless;           /* v3/identity.c */
    struct list withdrawals;             /* v3/contest.c */
    struct list hashings;                /* status/own_hash.c */
    struct list health_watches;          /* v3/health.c */
    unsigned int defragments;            /* under way, while health tells of them */
    bool stop_on_defragment;
    uint64_t lease_id_last; /* chosen for a client; 0: none yet */
    uint64_t health_success, health_failures;
    struct health_counts livez[HEALTH_CHECKS_MAX], readyz[HEALTH_CHECKS_MAX];
    uint64_t scrapes; /* of /metrics that were answered */
    struct client_versions client_versions;
    struct call_metrics *call_metrics;
    bool ready;
    bool stopping;
};

extern const struct conf_field gatewayd_conf_fields[];

int gatewayd_init(void *state, struct daemon *d);
int gatewayd_start(void *state, struct daemon *d);
void gatewayd_stop(void *state);
void gatewayd_fini(void *state);

#endif
