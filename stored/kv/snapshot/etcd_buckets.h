/*
 * What etcd 3.4 and 3.5 keep in their database, bucket by bucket (as read from their own files),
 * and one of our own, which they leave alone:
 *
 *   alarm            AlarmMember message -> empty
 *   auth             "authEnabled" -> 0 or 1; "authRevision" -> u64
 *   authRoles        name -> authpb.Role        authUsers: name -> authpb.User
 *   cluster          "clusterVersion" -> text
 *   conclave_v2      the store of API 2 (stored/v2/v2_backup.h), once anything was written there
 *   key              revision -> KeyValue; revision 't' -> KeyValue with the deleted key alone
 *   lease            id (u64) -> leasepb.Lease {1: id, 2: TTL, 3: remaining TTL}, and our fields below
 *   members          id in hex -> JSON          members_removed: id in hex -> "removed"
 *   meta             "consistent_index", "term" -> u64; "confState" -> JSON;
 *                    "scheduledCompactRev", "finishedCompactRev" -> revision
 *
 * A revision is {u64 main, '_', u64 sub}. Integers are big-endian.
 */
#ifndef CONCLAVE_STORED_ETCD_BUCKETS_H
#define CONCLAVE_STORED_ETCD_BUCKETS_H

#include <stdint.h>
#include "lib/wire/wire.h"

/* In the order of their names, which is the order of the file. */
enum etcd_bucket {
    ETCD_ALARM,
    ETCD_AUTH,
    ETCD_AUTH_ROLES,
    ETCD_AUTH_USERS,
    ETCD_CLUSTER,
    ETCD_CONCLAVE_V2,
    ETCD_KEY,
    ETCD_LEASE,
    ETCD_MEMBERS,
    ETCD_MEMBERS_REMOVED,
    ETCD_META,
    ETCD_BUCKET_COUNT
};

static const char *const etcd_bucket_names[ETCD_BUCKET_COUNT] = {
    "alarm", "auth",  "authRoles", "authUsers",       "cluster", "conclave_v2",
    "key",   "lease", "members",   "members_removed", "meta",
};

/*
 * Without lease checkpoints, etcd never clears a lease's remaining TTL, and every keep-alive then renews
 * it by that much only. So ours is in a field that etcd skips. An etcd that was restored from the file
 * keeps the record for the lease's life, so the field holds only as of that consistent_index.
 */
enum { ETCD_LEASE_OWN_REMAINING_TTL = 1001, ETCD_LEASE_OWN_INDEX = 1002 };

/* In meta, the u64 1 if the cluster expects off-host backups. etcd ignores it. */
#define ETCD_META_OWN_OFFSITE "conclave_offsite"

enum { ETCD_REVISION_BYTES = 17, ETCD_TOMBSTONE_BYTES = 18 };
#define ETCD_TOMBSTONE_MARK 't'

/* The mark of a deletion is put behind in any case. */
static inline void etcd_revision_key(uint8_t out[ETCD_TOMBSTONE_BYTES], int64_t main, uint64_t sub)
{
    wire_store_be64(out, (uint64_t)main);
    out[8] = '_';
    wire_store_be64(out + 9, sub);
    out[17] = ETCD_TOMBSTONE_MARK;
}

#endif
