/*
 * Rewrites a write that names an empty range, whose end is not above its key.
 *
 * As in etcd, such a range needs the permission for its key. But an entry with one is denied to all
 * users except root, because old entries must replay with that result. Each empty range is
 * therefore replaced by something that needs exactly that permission, and that changes nothing:
 *
 *   a compare     one of the key's version that is always true, or always false
 *   a range       a nested txn that counts the key, at the same revision
 *   a deletion    a txn without compares that deletes the key if they fail
 *
 * Only the member that was asked builds the response. The txns tell it what they stand for
 * (kv_txn_request.stands_for), in a field that etcd does not have.
 */
#ifndef CONCLAVE_GATEWAYD_V3_EMPTY_RANGES_H
#define CONCLAVE_GATEWAYD_V3_EMPTY_RANGES_H

#include <stdbool.h>
#include "lib/etcd/kv_check.h"
#include "lib/util/buf.h"

/* Both append a TxnRequest, or return false if the request has no empty range. */
bool empty_ranges_rewrite_delete(const struct kv_delete_request *m, struct buf *out);
bool empty_ranges_rewrite_txn(const struct kv_txn_request *m, struct buf *out);

/* Whether a client has set that field itself. It would hide from the response, and so from the audit
 * log, which branch its txn has taken. */
bool empty_ranges_is_forged(const struct kv_txn_request *m);

#endif
