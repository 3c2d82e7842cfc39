/*
 * What the lease service needs from the process around it: clocks, a timer, the keyspace and the
 * links. lease_host.c provides it in stored, and tests/sim/sim_lease.c in the simulator.
 */
#ifndef CONCLAVE_STORED_LEASE_LEASE_HOST_H
#define CONCLAVE_STORED_LEASE_LEASE_HOST_H

#include <stdbool.h>
#include <stdint.h>

#include "lib/proto/entry.h"
#include "lib/util/bytes.h"
#include "stored/kv/kv.h"

struct stored_gateway;
struct stored_leases;

/* From the newest ROLE. */
struct lease_role {
    uint64_t term; /* 0: there is no ROLE */
    bool leads, has_leader;
    bool sole_voter;   /* Reads need no read index. */
    bool enables_auth; /* An entry that is not applied yet may have done so. */
    uint64_t election_ms;
    struct kv_header header;
};

void lease_host_init(struct stored_leases *leases);
void lease_host_fini(struct stored_leases *leases);
void lease_host_get_role(const struct stored_leases *leases, struct lease_role *ret);
struct kv *lease_host_kv(const struct stored_leases *leases); /* NULL: the state is closed */

/* Monotonic, above 0, and read at the time of the call. It runs while the process is paused. */
uint64_t lease_host_now_ms(const struct stored_leases *leases);
int64_t lease_host_unix_ns(const struct stored_leases *leases);
/* Calls lease_service_tick once. It replaces an earlier request. */
void lease_host_set_timer(struct stored_leases *leases, uint64_t after_ms);
void lease_host_request_turn(struct stored_leases *leases);
/* Whether a long job may do its next step now. If not, or after the step, a turn follows. */
bool lease_host_take_slice(struct stored_leases *leases);

/* Messages to raftd. Any may be lost, but proposals keep their order. */
void lease_host_propose(struct stored_leases *leases, enum proto_kind kind, struct bytes body);
uint64_t lease_host_ask_read_index(struct stored_leases *leases); /* returns its id */
void lease_host_forward(struct stored_leases *leases, uint64_t id, struct bytes body);
void lease_host_reply(struct stored_leases *leases, uint64_t member_id, uint64_t id, int outcome,
                      struct bytes body);
/* The response to a gatewayd. */
void lease_host_respond(struct stored_leases *leases, struct stored_gateway *gw, uint64_t id,
                        int outcome, struct bytes message);
void lease_host_report_end(struct stored_leases *leases, struct stored_gateway *gw,
                           struct bytes end);

/* Events that only operators care about. */
void lease_host_took_over(struct stored_leases *leases);
void lease_host_too_many_calls(struct stored_leases *leases, uint64_t limit);

#endif
