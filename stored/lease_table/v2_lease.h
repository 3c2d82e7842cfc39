/*
 * A node with a TTL hangs on a lease of its own, so that the same keeper decides about both
 * (stored/lease/README.md).
 * Its id comes from the index that the TTL was set at, and lies in a range that no client
 * can grant, list, renew or end. Ids that clients choose by chance are positive, this range is not.
 */
#ifndef CONCLAVE_STORED_V2_LEASE_H
#define CONCLAVE_STORED_V2_LEASE_H

#include <stdbool.h>
#include <stdint.h>

#define V2_LEASE_PREFIX UINT64_C(0xcd3e800000000000) /* the upper 17 bits */

static inline int64_t v2_lease_id(uint64_t index)
{
    return (int64_t)(V2_LEASE_PREFIX | (index & ((UINT64_C(1) << 47) - 1)));
}

static inline bool v2_lease_is(int64_t id)
{
    return (uint64_t)id >> 47 == V2_LEASE_PREFIX >> 47;
}

#endif
