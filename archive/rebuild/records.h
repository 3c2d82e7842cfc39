/* The puts and deletions of a backup and of the events after it. They stay in their mapped files. */
#ifndef CONCLAVE_ARCHIVE_REBUILD_RECORDS_H
#define CONCLAVE_ARCHIVE_REBUILD_RECORDS_H

#include "archive/format/base.h"
#include "archive/format/segment.h"
#include "lib/util/containers/hmap.h"

struct history {
    const struct base *base;
    struct bytes events; /* as in a segment */
};

/* Reads them in order. */
struct records {
    struct bbolt_cursor base;
    struct pb_reader events;
    struct change change;
    uint64_t sub;
};

void records_init(struct records *r, const struct history *h);
bool records_next(struct records *r);

/* From the hash of a key to the key's bytes in its newest put. */
struct newest {
    struct hmap map;
    uint64_t seed; /* With it, no other key has the hash of one in the map. */
};

/* The keys that exist in a revision, or only those that have a lease. */
struct newest newest_find(const struct history *h, int64_t revision, bool is_leased);
uint64_t newest_hash(const struct newest *n, struct bytes key);
bool newest_has(const struct newest *n, const struct change *c);

#endif
