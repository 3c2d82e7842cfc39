/*
 * The Lease service in a namespace. Leases have no owner, so their keys decide: a lease belongs to the
 * namespace if it has a key there. A new lease has no key yet, so the proxy also remembers its grants.
 *
 * - LeaseLeases lists only the leases that belong to the namespace.
 * - A lease that has keys and does not belong to it is not found by LeaseTimeToLive and LeaseRevoke.
 * - LeaseRevoke is denied if the lease is seen to have a key outside of the namespace. That catches
 *   mistakes; a key ends with its lease in any case, and only permissions protect it.
 */
#ifndef CONCLAVE_PROXYD_NAMESPACE_LEASES_H
#define CONCLAVE_PROXYD_NAMESPACE_LEASES_H

#include "proxyd/streams/local_call.h"

extern const struct local_service namespace_grant_service, namespace_list_service,
    namespace_revoke_service, namespace_time_to_live_service;

#endif
