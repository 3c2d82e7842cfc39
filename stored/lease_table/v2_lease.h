/*
 * A node with a TTL hangs on a lease of its own, so that the same keeper decides about both
 * (stored/lease/README.md). Its ID comes from the index that the TTL was set at, and lies in the
 * reserved range (lib/proto/entry.h). No client can name such a lease.
 *
 * A client may choose an ID in that range too. Its lease then has an alias in the table, from the
 * last quarter of the range, which v2 leases leave free.
 */
#ifndef CONCLAVE_STORED_V2_LEASE_H
#define CONCLAVE_STORED_V2_LEASE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/proto/entry.h"

#define V2_LEASE_PREFIX PROTO_LEASE_RESERVED_FIRST
#define LEASE_ALIAS_COUNT (PROTO_LEASE_RESERVED_COUNT / 4)
#define LEASE_ALIAS_FIRST (PROTO_LEASE_RESERVED_FIRST + 3 * LEASE_ALIAS_COUNT)

static inline int64_t v2_lease_id(uint64_t index)
{
    return (int64_t)(V2_LEASE_PREFIX + index % (LEASE_ALIAS_FIRST - V2_LEASE_PREFIX));
}

/* These two take an ID of the table, not one that a client has named. */
static inline bool v2_lease_is(int64_t id)
{
    return (uint64_t)id >= V2_LEASE_PREFIX && (uint64_t)id < LEASE_ALIAS_FIRST;
}

static inline bool lease_is_alias(int64_t id)
{
    return (uint64_t)id - LEASE_ALIAS_FIRST < LEASE_ALIAS_COUNT;
}

#endif
