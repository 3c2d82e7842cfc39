/*
 * Applies the entry with which a restored or rescued cluster begins (lib/proto/recovery.h).
 * restore/README.md gives the reasons.
 *
 * - The revision jumps above all that clients may have seen, and the history is compacted there.
 * - Sessions end: leases with a short TTL, or with a key that is named after them, as in etcd's locks
 *   and elections. Any of them may have ended in the lost history, and been succeeded by another.
 * - No lease is granted for as long as the longest of those sessions could have lasted, up to a limit.
 *   A holder from the lost history learns at its next keep-alive that its lease is gone, and nobody
 *   can take its lock before that. The pause is itself a lease, which no client can see or name.
 * - If the v2 API is in use, its index jumps likewise, its events are forgotten, and its short TTLs end.
 * - Logins that were on are switched on, and the v2 API is closed to guests with them.
 *
 * A further entry, from another restored member, can still lengthen the pause and switch logins on.
 */
#ifndef CONCLAVE_STORED_KV_APPLY_KV_RECOVERY_H
#define CONCLAVE_STORED_KV_APPLY_KV_RECOVERY_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "stored/lease_table/v2_lease.h"

struct kv;
struct kv_writer;
struct lease;

/* That of v2 index 0, at which no TTL is set. */
#define KV_PAUSE_LEASE ((int64_t)V2_LEASE_PREFIX)

/* Returns an outcome, or -EAGAIN with nothing changed. */
int kv_apply_recovery(struct kv *kv, struct kv_writer *w, struct bytes body);
bool kv_pauses_grants(const struct kv *kv);
/* The longest TTL of a session with keys, in seconds, or 0. */
int64_t kv_longest_session(const struct kv *kv);
/* The revision at which a cluster continues, if `known` is the highest that it knows of. */
int64_t kv_recovered_revision(int64_t known, int64_t unix_us);

/* In kv_lease.c. Deletes the lease with its keys, and gives `w` the next revision. */
void kv_lease_expire(struct kv *kv, struct kv_writer *w, struct lease *l);

#endif
