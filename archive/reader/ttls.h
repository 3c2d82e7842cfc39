/*
 * What a backup and its segments say about the TTLs of leases. An ID can be granted again, so each
 * statement holds for a span of revisions.
 */
#ifndef CONCLAVE_ARCHIVE_READER_TTLS_H
#define CONCLAVE_ARCHIVE_READER_TTLS_H

#include "archive/format/segment.h"
#include "lib/util/containers/hmap.h"

struct ttls {
    struct hmap by_id;
    struct lookup_bound *bounds; /* in the order of their revisions */
    size_t bound_count;
};

void ttls_fini(struct ttls *t);
void ttls_add(struct ttls *t, const struct lease_ttl *known);
/* Takes elements of the timeline's list, in their order. */
void ttls_add_segment(struct ttls *t, const struct timeline *timeline,
                      const struct segment_object *object, const struct segment *s);
/* The TTLs of the segments up to the result had been read before `revision` was superseded. */
int64_t ttls_read_by(const struct ttls *t, int64_t revision);

/* Whether the TTL is known of the lease that had keys in every revision from `from` to `to`. If not,
 * *ret_ttl is the longest among the leases that may be this one, or 0. */
bool ttls_find(const struct ttls *t, int64_t id, int64_t from, int64_t to, int64_t *ret_ttl);

#endif
