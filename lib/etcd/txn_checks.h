/*
 * The permission checks of a txn that older etcd releases lack. A txn that is carried over from
 * etcd's log (proto_carried) must have the effect that it had there, so its request_id, which
 * nobody waits for, holds those that its etcd left out.
 */
#ifndef CONCLAVE_ETCD_TXN_CHECKS_H
#define CONCLAVE_ETCD_TXN_CHECKS_H

enum txn_check {
    TXN_CHECK_NESTED = 1,
    TXN_CHECK_PUT_OPTIONS = 2, /* a put's lease and prev_kv */
    /* No etcd denies an empty range as such, but entries do (gatewayd/v3/empty_ranges.h). */
    TXN_CHECK_EMPTY_RANGES = 4,
};

#endif
