/* Executes committed entries on the keyspace and answers the gatewayd that proposed them. */
#ifndef CONCLAVE_STORED_APPLY_APPLY_H
#define CONCLAVE_STORED_APPLY_APPLY_H

#include <stdbool.h>
#include <stdint.h>

#include "lib/util/bytes.h"

struct buf;
struct kv_response;
struct loop;
struct stored_apply;
struct stored_auth;
struct stored_compact;
struct stored_conf;
struct stored_contents;
struct stored_gateway;
struct stored_gateways;
struct stored_leases;
struct stored_raftd;
struct stored_reclaim;
struct stored_report;
struct stored_state;
struct stored_turn;

/* Everything here is borrowed and outlives the object. */
struct stored_apply_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct buf *scratch; /* shared; its content lasts for one call */
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_raftd *raftd;
    struct stored_gateways *gateways;
    struct stored_auth *auth;
    struct stored_compact *compact;
    struct stored_contents *contents;
    struct stored_leases *leases;
    struct stored_reclaim *reclaim;
    struct stored_report *report;
    /* Takes a response that has to be sent in parts. */
    void (*respond)(void *user, struct stored_gateway *gw, uint64_t id,
                    struct kv_response *response);
    void *user;
};

struct stored_apply *stored_apply_new(const struct stored_apply_args *args);
void stored_apply_free(struct stored_apply *apply);

/* Queues the entries of a COMMITTED message. */
void stored_apply_committed(struct stored_apply *apply, struct bytes body);
/* Executes queued entries for one slice. Returns whether the keyspace may have changed. */
bool stored_apply_work(struct stored_apply *apply);
/* Deletes a slice of the keys of large ranges and leases. */
void stored_apply_delete_keys(struct stored_apply *apply, uint64_t turn_began_ns);
/* Forgets the queue. raftd sends the entries above the applied index again. */
void stored_apply_reset(struct stored_apply *apply);

void stored_apply_metrics(const struct stored_apply *apply, struct buf *b);
uint64_t stored_apply_slow_turns(const struct stored_apply *apply);

#endif
