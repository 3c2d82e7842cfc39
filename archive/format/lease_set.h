/* The IDs and TTLs of the leases of one moment. */
#ifndef CONCLAVE_ARCHIVE_FORMAT_LEASE_SET_H
#define CONCLAVE_ARCHIVE_FORMAT_LEASE_SET_H

#include "lib/util/containers/omap.h"

/* A zeroed one is empty. */
struct lease_set {
    struct omap ttls;
    uint64_t digest;
};

void lease_set_fini(struct lease_set *s); /* leaves it empty and usable */
/* In these two, a TTL of 0 means that the lease does not exist. */
void lease_set_put(struct lease_set *s, int64_t id, int64_t ttl);
int64_t lease_set_get(const struct lease_set *s, int64_t id);
/* In the order of the unsigned IDs. */
struct omap_iter lease_set_iter(const struct lease_set *s);
bool lease_set_next(struct omap_iter *it, int64_t *ret_id, int64_t *ret_ttl);

#endif
