/*
 * Counts the appends between members for /v2/stats. One append per follower is timed at a time,
 * from its sending to its acknowledgement.
 */
#ifndef CONCLAVE_RAFTD_REPLICATION_APPENDS_H
#define CONCLAVE_RAFTD_REPLICATION_APPENDS_H

#include <stddef.h>
#include <stdint.h>
#include "lib/proto/append_stats.h"
#include "raftd/core/raft.h"

enum { APPENDS_FLOW_MAX = 200 }; /* requests that a rate is made of, as etcd has it */

struct append_flow {
    uint64_t total;
    struct {
        uint64_t ns;
        size_t bytes;
    } newest[APPENDS_FLOW_MAX]; /* a ring: request n is at n modulo its size */
};

struct append_follower {
    uint64_t member_id;
    uint64_t last_use; /* the use_count at that time */
    uint64_t succeeded, failed;
    uint64_t timed, current_ns, minimum_ns, maximum_ns;
    double sum_ns, square_sum;
    uint64_t awaited_index, sent_ns; /* the request whose time is taken; 0: none */
};

struct appends {
    struct append_flow received, sent;
    struct append_follower followers[RAFT_MEMBERS_MAX];
    size_t follower_count;
    uint64_t use_count;
};

/* last_index is that of the append's last entry or, in an empty append, of the entry before it.
 * Any monotonic clock will do. */
void appends_sent(struct appends *a, uint64_t to, uint64_t last_index, size_t bytes,
                  uint64_t now_ns);
void appends_failed(struct appends *a, uint64_t to); /* not sent, or rejected */
void appends_acknowledged(struct appends *a, uint64_t from, uint64_t index, uint64_t now_ns);
void appends_received(struct appends *a, size_t bytes, uint64_t now_ns);

void appends_tell_flow(const struct append_flow *f, uint64_t now_ns, struct proto_append_flow *ret);
void appends_tell_follower(const struct appends *a, uint64_t member_id,
                           struct proto_append_follower *ret);

#endif
