/*
 * Orphans: live keys that name a lease to which they are not attached. Only an import makes them,
 * from a file that lacks the lease.
 *
 * A start attaches every key to the lease that it names, and a grant attaches none. While orphans
 * name an existing lease, members therefore differ by whether they have restarted. Neither rule can
 * change, because old log entries must replay with the same result. Instead the orphans of an ID
 * lose their lease field before that ID is granted, by ordinary puts (stored/upkeep/orphans.h).
 * Such a key then outlives the new lease, as it does in a running etcd.
 */
#ifndef CONCLAVE_STORED_KV_ORPHANS_H
#define CONCLAVE_STORED_KV_ORPHANS_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"

struct kv;

/* Whether no key is an orphan, now or later. A store that is still empty may yet receive some. */
bool kv_orphans_are_ruled_out(const struct kv *kv);
/* Whether keys name this ID without being attached. If so, and unless `txn` is NULL, it gets a
 * TxnRequest that clears the lease of some. Applying that late or twice does no harm. */
bool kv_orphans_of(struct kv *kv, int64_t lease, struct buf *txn);
/* After such a txn has made a revision: tells the lease observer which keys it has put. */
void kv_lease_observe_detached(struct kv *kv, struct bytes txn);
/* A lease that has been granted although it has orphans, or 0. */
int64_t kv_orphans_granted(struct kv *kv);
/* OUT_OK, or the outcome with which such a txn and a grant would both be refused now. */
int kv_orphans_check_writable(const struct kv *kv);

#endif
