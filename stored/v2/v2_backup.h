/*
 * The store of API 2 in a backup (Maintenance.Snapshot): the items of a bucket beside those of etcd,
 * which does not look at it.
 *
 *   "head"         u64 index and term of the entry that the backup is as of; then that of v2_state.h
 *   "part" BE32    its parts, from 0 on
 *   "ttl" BE64     a lease that ends a node: i64 its TTL, i64 what was left of that; seconds
 *
 * Index and term are those of etcd's own buckets as long as the file is what Conclave wrote. An etcd that
 * was started from it goes on without this bucket, and has it in its backups for good.
 */
#ifndef CONCLAVE_STORED_V2_BACKUP_H
#define CONCLAVE_STORED_V2_BACKUP_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "lib/wire/wire.h"
#include "stored/v2/v2_state.h"

struct lease_table;

#define V2_BACKUP_HEAD "head"
#define V2_BACKUP_PART "part"

/* ---- writing ---- */

struct v2_backup {
    struct v2_state state;
    uint64_t index, term;
    bool has_head;
    uint32_t next_part;
    uint8_t key[16];
    struct buf value;
};
/* The store as of now; what goes on is as with v2_state_begin. */
void v2_backup_begin(struct v2_backup *b, struct v2_store *s, uint64_t index, uint64_t term);
void v2_backup_fini(struct v2_backup *b); /* also when it is all zero */
void v2_backup_rewind(struct v2_backup *b);
/* The next item, borrowed until the next call. False: there are no more but the leases. */
bool v2_backup_next(struct v2_backup *b, struct bytes *ret_key, struct bytes *ret_value);
/* The item of a lease. After the others, in ascending order of ids (unsigned). */
void v2_backup_lease(struct v2_backup *b, int64_t id, int64_t ttl, int64_t left,
                     struct bytes *ret_key, struct bytes *ret_value);

/* ---- reading ---- */

/* What the value of "head" says about the store's content, so not the phase, in which members may
 * differ. It is empty if the store has no keys and never had users. */
static inline struct bytes v2_backup_content_head(struct bytes head)
{
    const size_t skipped = 3 * sizeof(uint64_t) + 1; /* the entry, the index and the phase */
    struct wire_reader r;
    struct bytes auth;
    uint64_t node_count;

    if (head.len <= skipped)
        return BYTES_EMPTY;
    head = bytes_of(head.data + skipped, head.len - skipped);
    r = wire_reader(head); /* v2_state_head */
    node_count = wire_get_u64(&r);
    (void)wire_get_u32(&r);
    auth = wire_get_bytes(&r); /* It begins with flags, which are 0 until it is used. */
    return node_count > 0 || auth.len == 0 || auth.data[0] != 0 ? head : BYTES_EMPTY;
}

/* Fills a store that is new, and grants the leases of its nodes in a table. */
struct v2_backup_reader {
    struct v2_store *store;
    struct lease_table *leases;
    struct v2_loader *loader; /* once the head was read */
    uint32_t next_part;
    uint64_t lease_count;
};
/* The value of "head" says that it is as of this entry. */
bool v2_backup_is_of(struct bytes head, uint64_t index, uint64_t term);
void v2_backup_reader_fini(struct v2_backup_reader *r);
/* An item, in ascending order of keys. NULL, or what is wrong with it. */
const char *v2_backup_take(struct v2_backup_reader *r, struct bytes key, struct bytes value);
/* After the last one. */
const char *v2_backup_finish(struct v2_backup_reader *r);

#endif
