/*
 * Obtains a lease. A restored or rescued cluster refuses that at first
 * (stored/kv/apply/kv_recovery.h). A refused grant has changed nothing, so it is repeated.
 */
#ifndef CONCLAVE_CTL_SESSION_CTL_GRANT_H
#define CONCLAVE_CTL_SESSION_CTL_GRANT_H

#include "ctl/ctl.h"
#include "lib/etcd/rpc.pb-c.h"

#define CTL_GRANTS_PAUSED                                                                          \
    "the cluster grants no leases for up to a minute after a restore or rescue"

struct ctl_grant {
    Etcdserverpb__LeaseGrantResponse *response; /* ctl_answer_free */
    uint64_t requested_ns; /* of the successful attempt, by ctl_lease_clock_ns */
};

/* Tries within `timeout_ns` (0: no limit), and says once why it waits. Returns 0, or the code of
 * the last attempt. The caller has connected. */
int ctl_grant(struct ctl *c, int64_t ttl_s, uint64_t timeout_ns, struct ctl_grant *ret,
              struct grpc_error *ret_error);

#endif
