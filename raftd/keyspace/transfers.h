/*
 * The bookkeeping that outgoing and incoming snapshots share: their ids, and their figures per
 * member under the names of etcd's metrics.
 */
#ifndef CONCLAVE_RAFTD_KEYSPACE_TRANSFERS_H
#define CONCLAVE_RAFTD_KEYSPACE_TRANSFERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/metrics/metrics.h"

enum {
    TRANSFERS_PEERS_MAX = 80, /* further members are not counted */
    /* A transfer without progress for so long is given up. After the last chunk the receiver needs
     * about 35 fsyncs, and a slow disk takes 2 s for each. */
    TRANSFER_STALL_MS = 180000,
    /* A transfer continues after a broken connection, if the other member is back within this time. */
    TRANSFER_RESUME_MS = 30000,
};

enum transfer_count { TRANSFERS_INFLIGHT, TRANSFERS_SUCCEEDED, TRANSFERS_FAILED, TRANSFER_COUNTS };

struct transfer_figures {
    uint64_t counts[TRANSFER_COUNTS];
    struct metrics_histogram durations; /* of successful transfers */
};

struct transfers {
    struct peer_transfers {
        uint64_t peer_id;
        struct transfer_figures sent, received;
    } list[TRANSFERS_PEERS_MAX];
    size_t count;
    uint64_t last_id;
};

enum transfer_direction { TRANSFER_SEND, TRANSFER_RECEIVE };

/* Returns an id for the link to stored that no transfer in either direction has had. */
uint64_t transfers_new_id(struct transfers *t);
void transfers_begin(struct transfers *t, uint64_t peer_id, enum transfer_direction d);
void transfers_end(struct transfers *t, uint64_t peer_id, enum transfer_direction d, bool success,
                   uint64_t took_ms);
/* Appends the metric families of each direction that has had a transfer. */
void transfers_metrics(const struct transfers *t, struct buf *b);

#endif
