/* The part of a lock's or an election's transactions that members and proxies share. */
#ifndef CONCLAVE_ETCD_LOCK_QUEUE_H
#define CONCLAVE_ETCD_LOCK_QUEUE_H

#include "lib/etcd/fields.h"
#include "lib/etcd/kv_check.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"

/* Wraps `txn`, so that it runs only while a key below `prefix`, which ends with '/', is older than
 * `create_revision`. A call that has adopted its key withdraws it this way: the call that made the key
 * may still be waiting, and is told that it has won as soon as the key is the first. */
static inline void lock_queue_spare_first(struct buf *txn, struct bytes prefix,
                                          int64_t create_revision)
{
    CLEANUP(buf_fini) struct buf end = BUF_INIT;
    CLEANUP(buf_fini) struct buf compare = BUF_INIT;
    CLEANUP(buf_fini) struct buf op = BUF_INIT;

    buf_append_bytes(&end, prefix);
    end.data[end.len - 1]++;
    pb_put_u64(&compare, PB_COMPARE__RESULT, KV_GREATER);
    pb_put_u64(&compare, PB_COMPARE__TARGET, KV_TARGET_CREATE);
    pb_put_bytes(&compare, PB_COMPARE__KEY, prefix);
    pb_put_i64(&compare, PB_COMPARE__CREATE_REVISION, create_revision - 1);
    pb_put_bytes(&compare, PB_COMPARE__RANGE_END, buf_bytes(&end));
    pb_put_message(&op, PB_REQUEST_OP__REQUEST_TXN, buf_bytes(txn));
    buf_clear(txn);
    pb_put_message(txn, PB_TXN_REQUEST__COMPARE, buf_bytes(&compare));
    pb_put_message(txn, PB_TXN_REQUEST__FAILURE, buf_bytes(&op));
}

#endif
