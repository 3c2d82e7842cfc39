/* The state of the reads, shared by the files reads*.c. */
#ifndef CONCLAVE_STORED_SERVE_READS_INTERNAL_H
#define CONCLAVE_STORED_SERVE_READS_INTERNAL_H

#include <stddef.h>
#include <stdint.h>

#include "lib/flow/credit.h"
#include "lib/flow/round_robin.h"
#include "lib/log/log_pace.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/id_notes.h"
#include "lib/util/containers/list.h"
#include "stored/serve/reads.h"
#include "stored/state/state.h"

struct kv;
struct kv_hash;
struct kv_range;
struct kv_response;
struct loop_timer;
struct proto_read;
struct stored_export;
struct stored_gateway;
struct v2_list;

/* The reads of one gatewayd. */
struct reads_lane {
    struct stored_reads *reads;
    struct stored_gateway *gw;
    struct hmap by_id;   /* every struct stored_read, waiting or active */
    struct list blocked; /* reads that wait only for room on the link, or for our ids */
    uint64_t waiting_bytes;
    uint64_t write_bytes; /* that the responses of writes hold */
    struct hmap clients;  /* struct reads_client */
};

/* A connection that has active reads. The responses of writes count as those of one. */
struct reads_client {
    struct rr_queue reads; /* stored_read.in_client */
    struct list by_age;    /* stored_read.age, the oldest first */
    uint32_t id;
    bool oldest_is_next;
};

struct stored_read {
    struct list node; /* in a barrier, in lane->blocked, or in one of the lists of `reads` */
    struct reads_lane *lane;
    uint64_t id;
    uint32_t client_id;
    struct reads_client *client; /* of an active read */
    struct list in_client, age;
    /* An active read has one of these sources. */
    struct kv_range *range;
    struct kv_response *response;
    struct kv_hash *hash;
    struct buf hash_message;
    struct stored_export *export;
    struct v2_list *list;
    struct credit credit; /* in bytes */
    bool is_of_write, is_announced, is_acked, is_hashing;
    int64_t held_revision; /* a compaction above it has to wait for this read */
    uint64_t debt_ms, paid_bytes, blocking_ms, idle_ms; /* reads_stall.c */
    /* A waiting read keeps its request. */
    enum proto_read_kind kind;
    uint64_t read_index;         /* 0: it has none, or not yet */
    uint64_t taken_ns, ready_ns; /* as in proto_stages */
    size_t stamp_len, body_len;
    uint8_t bytes[]; /* stamp, body */
};

struct stored_reads {
    struct stored_reads_args args;
    struct reads_lane *lanes;
    struct list barriers;             /* oldest first */
    struct loop_timer *barrier_timer; /* runs while the next barrier waits for a leader */
    struct list keyless;              /* reads that wait for the key for stamps */
    struct list postponed;            /* snapshots that wait until keys have been deleted */
    struct list active;               /* answers in parts */
    struct round_robin clients;       /* of those */
    unsigned int hashing_count;
    struct loop_timer *stall_timer; /* runs while there are active reads */
    struct log_pace stall_log_pace;
    uint64_t stalled_total;
    /* The times of reads that wait no longer. Those whose answers take a while are kept apart, so
     * that the many others do not displace them. */
    struct id_notes brief, lasting;
};

static inline struct kv *kv_of(const struct stored_reads *reads)
{
    return stored_state_kv(reads->args.state);
}

/* Answers a read now, or begins its answer and returns false. */
bool stored_read_serve(struct reads_lane *lane, uint64_t id, const struct proto_read *m);
/* Makes an active read, which owns the source that is not NULL. */
struct stored_read *stored_read_start_parts(struct reads_lane *lane, uint64_t id, uint32_t client,
                                            struct kv_range *range, struct kv_hash *hash,
                                            struct stored_export *export);
struct stored_read *stored_read_start_response(struct reads_lane *lane, uint64_t id,
                                               uint32_t client, struct kv_response *response);

void stored_reads_send_parts(struct stored_reads *reads);

/* Whether the link and the client's window have room for another part. */
bool stored_read_may_send(const struct stored_read *read);
/* From now on the active read is ended if its client is too slow. */
void stored_read_watch_pace(struct stored_read *read);
void stored_reads_on_stall_timer(void *user);

void stored_read_forget_secret(const struct proto_read *m);
void stored_read_free(struct stored_read *read);

#endif
