/*
 * See gatewayd.h. Order of a process's life: links and servers are made in init, the sockets are
 * served from start. Requests that arrive before raftd and stored are there wait in the backend.
 */
#include "gatewayd/gatewayd.h"

#include "gatewayd/activity/counters.h"
#include "gatewayd/availability.h"
#include "gatewayd/backend/auth_cache.h"
#include "gatewayd/backend/token_gate.h"
#include "gatewayd/backend/backend.h"
#include "gatewayd/dispatch.h"
#include "gatewayd/status/call_metrics.h"
#include "gatewayd/status/cluster_status.h"
#include "gatewayd/status/gather_kinds.h"
#include "gatewayd/status/own_brief.h"
#include "gatewayd/status/own_hash.h"
#include "gatewayd/status/sampler.h"
#include "gatewayd/status/slow_requests.h"
#include "gatewayd/steering.h"
#include "gatewayd/v2/v2.h"
#include "gatewayd/v3/json_gate.h"
#include "gatewayd/v3/contest.h"
#include "gatewayd/v3/health.h"
#include "gatewayd/v3/renewals.h"
#include "gatewayd/backend/watches.h"
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/server/audit_request.h"
#include "lib/util/macros.h"

enum { INFLIGHT_BYTES_MAX = 256 << 20 }; /* request bodies waiting for raftd or stored */

/* READY when clients can be served: both links up, and a leader known. */
static void on_backend_change(void *user)
{
    struct gatewayd *gw = user;
    const struct proto_raft_status *raft = backend_status(gw->backend);

    dispatch_on_leader_change(gw);
    availability_on_change(gw->availability);
    steering_on_change(gw->steering);
    grpc_health_on_change(gw);
    if (gw->ready || gw->stopping || !backend_ready(gw->backend) || raft->leader_id == 0)
        return;
    gw->ready = true;
    daemon_ready(gw->daemon);
}

static void on_auth_changed(void *user)
{
    struct gatewayd *gw = user;

    if (gw->auth_cache != NULL)
        auth_cache_clear(gw->auth_cache);
    gw->auth_changes++;
    gw->login_changes += backend_auth_state(gw->backend)->enabled != gw->was_auth_enabled;
    if (gw->was_auth_enabled && !backend_auth_state(gw->backend)->enabled)
        token_gate_note_auth_off(gw->token_gate);
    gw->was_auth_enabled = backend_auth_state(gw->backend)->enabled;
    v2_gate_auth_changed(gw);
    json_gate_auth_changed(gw);
}

static void on_token_revoked(void *user, uint32_t user_crc, uint32_t token_crc)
{
    struct gatewayd *gw = user;

    gw->login_changes++;
    token_gate_note_logout(gw->token_gate, user_crc, token_crc);
}

static void on_others_write(void *user)
{
    const struct gatewayd *gw = user;

    server_note_writer_elsewhere(gw->server);
}

static void on_lease_ended(void *user, struct bytes message)
{
    const struct gatewayd *gw = user;

    audit_lease_ended(gw->server, message);
}

int gatewayd_init(void *state, struct daemon *d)
{
    struct gatewayd *gw = state;
    struct backend_args args;
    int r;

    gw->daemon = d;
    gw->loop = daemon_loop(d);
    gw->conf = daemon_conf(d);
    gw->member_name = daemon_common(d)->member_name;
    list_init(&gw->withdrawals);
    list_init(&gw->hashings);
    list_init(&gw->slow_requests);
    list_init(&gw->health_watches);
    gw->stop_on_defragment = gw->conf->stop_grpc_on_defrag ||
                             conf_gate(gw->conf->feature_gates, "StopGRPCServiceOnDefrag");
    gw->call_metrics = call_metrics_new();
    gw->watches = watches_new(gw->loop, &gw->backend);
    gw->v2_waits = v2_waits_new(gw);
    gw->gatherer = gatherer_new(gw, gather_producers);
    gw->server = server_new(gw->loop, &gw->conf->server, &gatewayd_backend, gw);
    args = (struct backend_args){
        .loop = gw->loop,
        .run_dir = daemon_common(d)->run_dir,
        .gateway_index = (uint32_t)gw->conf->gateway_index,
        .generation = daemon_common(d)->generation,
        .inflight_bytes_max = INFLIGHT_BYTES_MAX,
        .on_change = on_backend_change,
        .watch_ops = &watches_backend_ops,
        .v2_wait_ops = &v2_wait_backend_ops,
        .report_ops = &gather_backend_ops,
        .on_auth_changed = on_auth_changed,
        .on_token_revoked = on_token_revoked,
        .on_waits_for_room = server_request_step_aside,
        .on_others_write = on_others_write,
        .on_lease_ended = on_lease_ended,
        .on_stages = slow_requests_on_stages,
        .user = gw,
    };
    r = backend_new(&args, &gw->backend);
    if (r != 0)
        return r;
    dispatch_start_leader_watch(gw);
    gw->availability = availability_new(gw);
    gw->steering = steering_new(gw, gatewayd_backend.calls.run);
    gw->auth_cache = auth_cache_new(gw->loop, gw->backend);
    gw->token_gate = token_gate_new(gw->loop, gw->backend);
    gw->renewals = renewals_new(gw->loop, gw->backend);
    gw->own_brief = own_brief_new(gw);
    gw->sampler = sampler_new(gw);
    gw->cluster_status = cluster_status_new(gw);
    return 0;
}

int gatewayd_start(void *state, struct daemon *d)
{
    struct gatewayd *gw = state;
    int r = server_start(gw->server, d);

    availability_start(gw->availability);
    if (r == 0)
        daemon_listening(d);
    return r;
}

static void on_drained(void *user)
{
    struct gatewayd *gw = user;

    daemon_stopped(gw->daemon);
}

void gatewayd_stop(void *state)
{
    struct gatewayd *gw = state;

    gw->stopping = true;
    backend_note_stop(gw->backend);
    v2_waits_end(gw->v2_waits, UINT64_MAX);
    server_stop(gw->server, on_drained);
}

void gatewayd_fini(void *state)
{
    struct gatewayd *gw = state;

    server_free(gw->server);
    backend_cancel(gw->backend, &gw->fence);
    slow_requests_flush(gw);
    contests_abandon(gw);
    auth_cache_free(gw->auth_cache);
    token_gate_free(gw->token_gate);
    renewals_free(gw->renewals);
    cluster_status_free(gw->cluster_status);
    own_brief_free(gw->own_brief);
    sampler_free(gw->sampler);
    own_hash_abandon(gw);
    steering_free(gw->steering);
    availability_free(gw->availability);
    backend_free(gw->backend);
    gatherer_free(gw->gatherer);
    watches_free(gw->watches);
    v2_waits_free(gw->v2_waits);
    activity_free(gw->activity);
    call_metrics_free(gw->call_metrics);
    loop_timer_free(gw->leaderless_timer);
}
