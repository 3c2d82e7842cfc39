/*
 * Serves renewals, remaining times and the list of leases, and ends leases while this member leads.
 * README.md in this folder has the design.
 */
#ifndef CONCLAVE_STORED_LEASE_LEASE_SERVICE_H
#define CONCLAVE_STORED_LEASE_LEASE_SERVICE_H

#include <stdbool.h>
#include <stdint.h>

#include "lib/proto/gatewayd_stored.h"
#include "lib/util/bytes.h"

struct buf;
struct kv_range;
struct kv_stats;
struct loop;
struct proto_barrier_index;
struct stored_gateway;
struct stored_leases;
struct stored_raftd;
struct stored_state;
struct stored_turn;

/* Everything here is borrowed and outlives the object. */
struct stored_leases_args {
    struct loop *loop;
    uint64_t generation; /* of this process */
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_raftd *raftd;
    /* Takes a response that has to be sent in parts. */
    void (*respond)(void *user, struct stored_gateway *gw, uint64_t id, struct kv_range *keys);
    void *user;
};

/* The result of a LEASE_REVOKE entry after which the lease is gone. */
struct lease_revocation {
    int outcome;
    struct bytes response;
    struct bytes end; /* the body of LEASE_ENDED, which has to precede the response; may be empty */
};

struct stored_leases *stored_leases_new(const struct stored_leases_args *args);
void stored_leases_free(struct stored_leases *leases);

/* Takes keep-alives, or LEASE_TTL, whose permission it checks. OUT_OK means that the answer is sent later. */
int stored_leases_read(struct stored_leases *leases, struct stored_gateway *gw, uint64_t id,
                       const struct proto_read *m);
/* Sends a copy of the result once no member can renew the lease, or else OUT_TIMEOUT. */
void stored_leases_revoked(struct stored_leases *leases, struct stored_gateway *gw, uint64_t id,
                           const struct lease_revocation *revocation);
/* Takes LeaseLeases from the caller with that stamp. Returns -EINPROGRESS, or a refusal. */
int stored_leases_list(struct stored_leases *leases, struct stored_gateway *gw, uint64_t id,
                       struct bytes stamp);
/* Forgets the requests for lists from a gatewayd. */
void stored_leases_gateway_down(struct stored_leases *leases, struct stored_gateway *gw);

/* Call this after each ROLE and when the link to raftd breaks. */
void stored_leases_role(struct stored_leases *leases);
/* Returns false if the leases did not ask for this barrier. */
bool stored_leases_barrier_index(struct stored_leases *leases, uint64_t id,
                                 const struct proto_barrier_index *m);
/* A question of another member, and the leader's answer to ours. Both return 0 or -EBADMSG. */
int stored_leases_forwarded(struct stored_leases *leases, uint64_t id, struct bytes body);
int stored_leases_forward_result(struct stored_leases *leases, uint64_t id, struct bytes body);

/* Runs in each turn, after the entries were executed. */
void stored_leases_work(struct stored_leases *leases);
/* Call this before the state closes. */
void stored_leases_state_gone(struct stored_leases *leases);

void stored_leases_metrics(const struct stored_leases *leases, struct buf *b,
                           const struct kv_stats *kv);

#endif
