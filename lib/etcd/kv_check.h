/*
 * The KV requests of etcd's rpc.proto as plain structs, their decoders, and the checks that need
 * no state. gatewayd refuses with them before it proposes; stored runs them again, because what is
 * executed must not depend on who sent it.
 *
 * The decoders allocate nothing (txn: from an arena) and borrow every `bytes` from the input.
 * Unknown fields are skipped, the last of a repeated scalar wins, as protobuf says.
 * Results: OUT_OK, OUT_MALFORMED or, from the checks, etcd's refusal in etcd's order
 * (api/v3rpc key.go).
 */
#ifndef CONCLAVE_ETCD_KV_CHECK_H
#define CONCLAVE_ETCD_KV_CHECK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct arena;

enum {
    KV_TXN_OPS_MAX = 128,   /* etcd's default of max-txn-ops */
    KV_TXN_DEPTH_MAX = 512, /* nesting the decoder follows; deeper is OUT_TOO_MANY_OPS */
};

enum kv_sort_order { KV_SORT_NONE, KV_SORT_ASCEND, KV_SORT_DESCEND };
enum kv_sort_target { KV_BY_KEY, KV_BY_VERSION, KV_BY_CREATE, KV_BY_MOD, KV_BY_VALUE };

struct kv_range_request {
    struct bytes key, range_end;
    int64_t limit, revision;
    int32_t sort_order, sort_target; /* enum kv_sort_*; unchecked until kv_check_range */
    bool serializable, keys_only, count_only;
    int64_t min_mod_revision, max_mod_revision, min_create_revision, max_create_revision;
    bool skips_count; /* the count may be too low; never set by kv_decode_range */
};

/* A bool that our readers add to a RangeRequest with a limit and a revision: sets skips_count. */
enum { KV_RANGE_FIELD_SKIP_COUNT = 1000 };

struct kv_put_request {
    struct bytes key, value;
    int64_t lease;
    bool prev_kv, ignore_value, ignore_lease;
};

struct kv_delete_request {
    struct bytes key, range_end;
    bool prev_kv;
};

struct kv_compact_request {
    int64_t revision;
    bool physical;
};

enum kv_compare_result { KV_EQUAL, KV_GREATER, KV_LESS, KV_NOT_EQUAL };
enum kv_compare_target {
    KV_TARGET_VERSION,
    KV_TARGET_CREATE,
    KV_TARGET_MOD,
    KV_TARGET_VALUE,
    KV_TARGET_LEASE,
};

struct kv_compare {
    int32_t result, target; /* enum kv_compare_*, or what the client made up */
    struct bytes key, range_end;
    int32_t union_target; /* which member of the oneof is set; -1: none */
    int64_t number;
    struct bytes value;
};

enum kv_op_type { KV_OP_NONE, KV_OP_RANGE, KV_OP_PUT, KV_OP_DELETE, KV_OP_TXN };

/* An op takes few bytes on the wire, so it takes few here: its request is decoded by whoever needs it. */
struct kv_txn_request;
struct kv_op {
    enum kv_op_type type;
    uint32_t key_number; /* of a put, for kv_check_overlap */
    union {
        struct bytes request; /* range, put, delete: kv_decode_* takes it */
        struct kv_txn_request *txn;
    };
};

struct kv_txn_request {
    struct bytes *compares; /* kv_decode_compare takes them */
    struct kv_op *success, *failure;
    size_t compare_count, success_count, failure_count;
    /* KV_OP_RANGE or KV_OP_DELETE: it gets the response of such a request that has found no key. */
    enum kv_op_type stands_for;
    /* for the executor */
    size_t compares_left;
    bool succeeded;  /* the branch that it takes */
    bool is_dropped; /* It is in a branch that is not taken. */

    bool failure_is_smaller; /* for kv_check_overlap */
};

/* Where gatewayd puts stands_for in a TxnRequest (gatewayd/v3/empty_ranges.h). */
enum { KV_TXN_FIELD_STANDS_FOR = 18052 };

/* Whether a request's range can have no key. A single zero byte as its end means that it has no end. */
static inline bool kv_range_is_empty(struct bytes key, struct bytes range_end)
{
    return range_end.len > 0 && !(range_end.len == 1 && range_end.data[0] == 0) &&
           bytes_cmp(key, range_end) >= 0;
}

/* `order` has the sign of the key's side minus the request's. */
bool kv_compare_holds(int order, int32_t result);

int kv_decode_range(struct bytes message, struct kv_range_request *ret);
int kv_decode_put(struct bytes message, struct kv_put_request *ret);
int kv_decode_delete(struct bytes message, struct kv_delete_request *ret);
int kv_decode_compact(struct bytes message, struct kv_compact_request *ret);
int kv_decode_compare(struct bytes message, struct kv_compare *ret);
/*
 * Also checks how many ops there are, and each op by itself. The arena owns the lists of *ret; from the
 * first refusal on nothing more goes there. ops_max: max-txn-ops; SIZE_MAX for no limit (stored: the
 * limit is gatewayd's setting).
 */
int kv_decode_txn(struct bytes message, size_t ops_max, struct arena *arena,
                  struct kv_txn_request *ret);

int kv_check_range(const struct kv_range_request *m);
int kv_check_put(const struct kv_put_request *m);
int kv_check_delete(const struct kv_delete_request *m);
/* The last check of a decoded txn: OUT_DUPLICATE_KEY when a key is put twice, or put and deleted. */
int kv_check_overlap(struct kv_txn_request *m);
/* The same; *ret_steps is how often an op went into or out of force, by which tests measure the work. */
int kv_check_overlap_steps(struct kv_txn_request *m, size_t *ret_steps);

/* Only ranges in both branches of the top level; an empty one too. Such a txn is a read. */
bool kv_txn_is_read_only(const struct kv_txn_request *m);
/* Read-only, and every range is serializable: no barrier is needed. */
bool kv_txn_is_serializable(const struct kv_txn_request *m);

/* Bytes the quota check counts for it (etcd server/storage/quota.go): 0 when it stores nothing. */
uint64_t kv_put_cost(const struct kv_put_request *m);
uint64_t kv_txn_cost(const struct kv_txn_request *m); /* the larger of the two branches */

#endif
