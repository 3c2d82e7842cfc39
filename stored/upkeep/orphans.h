/*
 * Proposes the puts that clear the lease of orphans (stored/kv/apply/kv_orphans.h).
 *
 * While the store may have orphans (proto_space), gatewayd asks before it proposes the grant of an
 * ID that a client has chosen. That request waits until the ID has no orphans here. They only become
 * fewer, so it has none when the grant is applied. A grant from etcd's log has not asked, and its
 * orphans are cleared as soon as it has been applied.
 */
#ifndef CONCLAVE_STORED_UPKEEP_ORPHANS_H
#define CONCLAVE_STORED_UPKEEP_ORPHANS_H

#include <stdint.h>

#include "lib/util/bytes.h"

struct loop;
struct stored_gateway;
struct stored_gateways;
struct stored_orphans;
struct stored_raftd;
struct stored_state;

/* Everything here is borrowed and outlives the object. */
struct stored_orphans_args {
    struct loop *loop;
    struct stored_state *state;
    struct stored_raftd *raftd;
    struct stored_gateways *gateways;
};

struct stored_orphans *stored_orphans_new(const struct stored_orphans_args *args);
void stored_orphans_free(struct stored_orphans *orphans);

/* Serves ADMIT_GRANT. Returns an outcome, or -EINPROGRESS if the grant has to wait. */
int stored_orphans_admit(struct stored_orphans *orphans, struct stored_gateway *gw, uint64_t id,
                         struct bytes body);
/* Call this after entries were applied. */
void stored_orphans_work(struct stored_orphans *orphans);

#endif
