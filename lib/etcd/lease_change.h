/* A grant or the end of a lease: history.proto's LeaseChange, for stored and the archive. */
#ifndef CONCLAVE_ETCD_LEASE_CHANGE_H
#define CONCLAVE_ETCD_LEASE_CHANGE_H

#include <xxhash.h>
#include "lib/util/macros.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"

/* The numbers are stored in batch records and in archives. */
enum lease_change_kind {
    LEASE_GRANTED = 1,
    LEASE_ENDED = 2,
    LEASE_ENDED_WITH_KEYS = 3, /* Their deletion makes the next revision. */
    LEASE_RECORD_BREAKS = 4,   /* Unknown changes follow. */
    LEASE_RECORD_BEGINS = 5,   /* All later changes are known. */
    LEASE_LISTED = 6,          /* one of a list of all leases, with only its ID and TTL */
};

struct lease_change {
    enum lease_change_kind kind;
    int64_t id, ttl;                /* as the client has them */
    uint64_t index;                 /* of the entry, which may end several leases */
    int64_t revision;               /* the current one just before the change */
    int64_t earliest_ms, latest_ms; /* when it was committed; 0: unknown */
};

static inline int64_t lease_change_revision_after(const struct lease_change *c)
{
    return c->revision + (c->kind == LEASE_ENDED_WITH_KEYS);
}

void lease_change_put(struct buf *out, uint32_t field, const struct lease_change *c);
/* Reads on to the next field with this number. Returns false at the end, or if `r` is bad. */
bool lease_change_next(struct pb_reader *r, uint32_t field, struct lease_change *ret);

/* The digest of a set of leases is the sum of these. Migrated members can differ in short TTLs,
 * because each member of etcd raises a TTL to 1.5 times its own election timeout of at most 50 s. */
static inline uint64_t lease_digest(int64_t id, int64_t ttl)
{
    enum { EQUAL_TTL_MIN_S = 75 };
    uint8_t row[2 * sizeof(uint64_t)];

    wire_store_be64(row, (uint64_t)id);
    wire_store_be64(row + sizeof(uint64_t), (uint64_t)MAX(ttl, (int64_t)EQUAL_TTL_MIN_S));
    return XXH3_64bits(row, sizeof(row));
}

/* What a grant or an end adds to that sum. */
static inline uint64_t lease_change_digest(const struct lease_change *c)
{
    return c->kind == LEASE_GRANTED ? lease_digest(c->id, c->ttl) : -lease_digest(c->id, c->ttl);
}

#endif
