/* Answers the reads that ask about stored itself: its status and its metrics. */
#ifndef CONCLAVE_STORED_SERVE_STATUS_H
#define CONCLAVE_STORED_SERVE_STATUS_H

#include <stdint.h>

struct buf;
struct stored_apply;
struct stored_compact;
struct stored_conf;
struct stored_defragment;
struct stored_leases;
struct stored_reclaim;
struct stored_scrub;
struct stored_space;
struct stored_state;
struct stored_status;
struct stored_transfer;
struct stored_v2;
struct stored_watch;

/* Everything here is borrowed and outlives the object. */
struct stored_status_args {
    const struct stored_conf *conf;
    struct stored_state *state;
    struct stored_leases *leases;
    struct stored_watch *watch;
    struct stored_v2 *v2;
    struct stored_space *space;
    struct stored_compact *compact;
    struct stored_reclaim *reclaim;
    struct stored_scrub *scrub;
    struct stored_defragment *defragment;
    struct stored_transfer *transfer;
    struct stored_apply *apply;
};

struct stored_status *stored_status_new(const struct stored_status_args *args);
void stored_status_free(struct stored_status *status);

/* Appends a proto_store_status. */
void stored_status_encode(struct stored_status *status, struct buf *out);
/* Appends all metric families. `open_reads` is the number of answers being sent in parts.
 * `jwt_key` is from stored_auth_jwt_key. */
void stored_status_metrics(struct stored_status *status, uint64_t open_reads, const char *jwt_key,
                           struct buf *b);

#endif
