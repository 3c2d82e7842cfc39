/*
 * Conclave's addition to LeaseTimeToLive, with which the archive tells apart leases that have had
 * the same ID. A request with LEASE_ORIGIN__WANTED gets the granted TTL of the lease that has the ID
 * at the header's revision. From revision LEASE_ORIGIN__SINCE to that one, every key with this ID
 * was attached to that lease. The numbers are far above those that etcd uses.
 */
#ifndef CONCLAVE_ETCD_LEASE_ORIGIN_H
#define CONCLAVE_ETCD_LEASE_ORIGIN_H

enum { LEASE_ORIGIN__WANTED = 1000 };
enum {
    LEASE_ORIGIN__SINCE = 1000,
    LEASE_ORIGIN__IS_GRANT, /* The lease did not exist before; otherwise that is not known. */
};

#endif
