/* Connects the lease service to stored's loop, links, log and metrics. */
#include "stored/lease/lease_host.h"

#include <inttypes.h>
#include <time.h>

#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/messages.h"
#include "lib/proto/raftd_stored.h"
#include "lib/server/limits.h"
#include "lib/util/clock.h"
#include "stored/lease/lease_service_internal.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/turn/turn.h"

static void on_timer(void *leases)
{
    lease_service_tick(leases);
}

void lease_host_init(struct stored_leases *leases)
{
    leases->timer = loop_timer_new(leases->args.loop, "leases", on_timer, leases);
}

void lease_host_fini(struct stored_leases *leases)
{
    loop_timer_free(leases->timer);
}

void lease_host_get_role(const struct stored_leases *leases, struct lease_role *ret)
{
    const struct stored_raftd *raftd = leases->args.raftd;
    const struct proto_raft_status *role = stored_raftd_role(raftd);

    *ret = (struct lease_role){.election_ms = stored_raftd_election_ms(raftd)};
    if (lease_host_kv(leases) != NULL) {
        ret->header = stored_raftd_header(raftd);
        ret->sole_voter = stored_raftd_needs_no_barrier(raftd);
    }
    if (!stored_raftd_has_role(raftd))
        return;
    ret->term = role->term;
    /* No lease may run out while a migrated cluster compares its contents and takes no keep-alive. */
    ret->leads = role->state == PROTO_RAFT_LEADER && role->member_state != MEMBER_JOINING;
    ret->has_leader = role->leader_id != 0;
    ret->enables_auth = role->enables_auth;
}

struct kv *lease_host_kv(const struct stored_leases *leases)
{
    return stored_state_kv(leases->args.state);
}

/* CLOCK_MONOTONIC stands still while the host is suspended, and a leader lease would outlast that. */
uint64_t lease_host_now_ms(const struct stored_leases *leases)
{
    return (uint64_t)clock_ns(CLOCK_BOOTTIME) / 1000000;
}

int64_t lease_host_unix_ns(const struct stored_leases *leases)
{
    return clock_ns(CLOCK_REALTIME);
}

void lease_host_set_timer(struct stored_leases *leases, uint64_t after_ms)
{
    loop_timer_start(leases->timer, after_ms, 0);
}

void lease_host_request_turn(struct stored_leases *leases)
{
    stored_turn_request(leases->args.turn);
}

bool lease_host_take_slice(struct stored_leases *leases)
{
    return stored_turn_take_slice(leases->args.turn) != 0;
}

void lease_host_propose(struct stored_leases *leases, enum proto_kind kind, struct bytes body)
{
    stored_raftd_propose_own(leases->args.raftd, leases->role.term, kind, body);
}

uint64_t lease_host_ask_read_index(struct stored_leases *leases)
{
    uint64_t id = stored_raftd_new_barrier_id(leases->args.raftd);

    ipc_link_send(stored_raftd_link(leases->args.raftd), PROTO_READ_BARRIER, id, BYTES_EMPTY);
    return id;
}

void lease_host_forward(struct stored_leases *leases, uint64_t id, struct bytes body)
{
    ipc_link_send(stored_raftd_link(leases->args.raftd), PROTO_FORWARD, id, body);
}

void lease_host_reply(struct stored_leases *leases, uint64_t member_id, uint64_t id, int outcome,
                      struct bytes body)
{
    struct ipc_link *link = stored_raftd_link(leases->args.raftd);
    struct buf *b = ipc_link_begin(link, PROTO_FORWARD_REPLY, id);

    if (b == NULL)
        return;
    proto_forward_reply_encode(b, &(struct proto_forward_reply){.member_id = member_id,
                                                                .outcome = (uint16_t)outcome,
                                                                .body = body});
    ipc_link_end(link);
}

void lease_host_respond(struct stored_leases *leases, struct stored_gateway *gw, uint64_t id,
                        int outcome, struct bytes message)
{
    stored_gateway_send_result(gw, id, outcome, message);
}

void lease_host_report_end(struct stored_leases *leases, struct stored_gateway *gw,
                           struct bytes end)
{
    ipc_link_send(gw->link, PROTO_LEASE_ENDED, 0, end);
}

void lease_host_took_over(struct stored_leases *leases)
{
    log_info("managing the expiry of %zu leases as leader in term %" PRIu64,
             lease_table_count(table_of(leases)), leases->role.term);
}

void lease_host_too_many_calls(struct stored_leases *leases, uint64_t limit)
{
    limit_hit(LIMIT_LEASE_REQUESTS, limit, NULL);
}

void stored_leases_metrics(const struct stored_leases *leases, struct buf *b,
                           const struct kv_stats *kv)
{
    metrics_u64(b, "etcd_debugging_lease_granted_total", "counter",
                "The total number of granted leases.", kv->lease_granted_total);
    metrics_u64(b, "etcd_debugging_lease_renewed_total", "counter",
                "The number of renewed leases seen by the leader.", leases->renewed_total);
    metrics_u64(b, "etcd_debugging_lease_revoked_total", "counter",
                "The total number of revoked leases.", kv->lease_revoked_total);
    metrics_u64(b, "etcd_debugging_server_lease_expired_total", "counter",
                "The total number of expired leases.", kv->lease_expired_total);
    metrics_whole_histogram(b, "etcd_debugging_lease_ttl_total",
                            "Bucketed histogram of lease TTLs, in seconds.", kv->lease_ttls);
    metrics_u64(b, "conclave_stored_leases", "gauge", "Leases that exist.", kv->lease_count);
    metrics_u64(
        b, "conclave_stored_lease_grants", "gauge",
        "The replicated counter from which leases and v2 TTLs get their sequence numbers. It is equal on all members.",
        table_of(leases)->granted);
}
