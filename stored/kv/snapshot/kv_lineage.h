/*
 * Finds records that are missing from a snapshot's history, from the records that are there: each
 * put names the revision that created its key and counts its versions, and the changes of one
 * revision are numbered from 0. Records up to the compact revision are only noted, because a
 * compaction may have removed any of those that are obsolete.
 */
#ifndef CONCLAVE_STORED_KV_LINEAGE_H
#define CONCLAVE_STORED_KV_LINEAGE_H

#include <stdint.h>

#include "lib/util/arena.h"
#include "lib/util/containers/hmap.h"

struct kv_record;

struct kv_lineage {
    struct hmap keys; /* by their hash */
    struct arena states;
    uint64_t seed;
    uint64_t live_count;
    int64_t compact_revision;
    int64_t main; /* of the previous record */
    uint32_t sub;
};

void kv_lineage_init(struct kv_lineage *l, int64_t compact_revision);
void kv_lineage_fini(struct kv_lineage *l);
/* Takes the records in ascending order. Returns NULL, or what is wrong with this one (free()). */
char *kv_lineage_take(struct kv_lineage *l, int64_t main, uint32_t sub,
                      const struct kv_record *record);

#endif
