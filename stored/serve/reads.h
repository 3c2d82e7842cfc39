/* Takes the READ messages of the gatewayds, and answers each as soon as it may be answered. */
#ifndef CONCLAVE_STORED_SERVE_READS_H
#define CONCLAVE_STORED_SERVE_READS_H

#include <stdint.h>

#include "lib/util/bytes.h"

struct buf;
struct kv_range;
struct kv_response;
struct loop;
struct proto_barrier_index;
struct stored_auth;
struct stored_conf;
struct stored_defragment;
struct stored_gateway;
struct stored_gateways;
struct stored_leases;
struct stored_orphans;
struct stored_raftd;
struct stored_reads;
struct stored_space;
struct stored_state;
struct stored_status;
struct stored_times;
struct stored_transfer;
struct stored_turn;
struct stored_usage;
struct stored_v2;

/* Everything here is borrowed and outlives the object. */
struct stored_reads_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct buf *scratch; /* shared; its content lasts for one call */
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_raftd *raftd;
    struct stored_gateways *gateways;
    struct stored_auth *auth;
    struct stored_leases *leases;
    struct stored_v2 *v2;
    struct stored_space *space;
    struct stored_orphans *orphans;
    struct stored_defragment *defragment;
    struct stored_transfer *transfer;
    struct stored_status *status;
    struct stored_usage *usage;
    struct stored_times *times;
};

struct stored_reads *stored_reads_new(const struct stored_reads_args *args);
void stored_reads_free(struct stored_reads *reads);

/* READ, CANCEL and READ_ACK from a gatewayd, and the end of its connection. */
void stored_reads_request(struct stored_reads *reads, struct stored_gateway *gw, uint64_t id,
                          struct bytes body);
void stored_reads_cancel(struct stored_reads *reads, struct stored_gateway *gw, uint64_t id);
/* Responds to STAGES_GET. */
void stored_reads_explain(struct stored_reads *reads, struct stored_gateway *gw, uint64_t id);
void stored_reads_ack(struct stored_reads *reads, struct stored_gateway *gw, uint64_t id,
                      uint64_t bytes);
void stored_reads_gateway_down(struct stored_reads *reads, struct stored_gateway *gw);

/* Takes the large response of a write, and sends it like that of a read. */
void stored_reads_respond_to_write(struct stored_reads *reads, struct stored_gateway *gw,
                                   uint64_t id, struct kv_response *response);
/* The same for the keys of a large lease. */
void stored_reads_respond_with_keys(struct stored_reads *reads, struct stored_gateway *gw,
                                    uint64_t id, struct kv_range *keys);

/* BARRIER_INDEX from raftd, and the end of its connection. */
void stored_reads_barrier_index(struct stored_reads *reads, uint64_t id,
                                const struct proto_barrier_index *m);
void stored_reads_raftd_down(struct stored_reads *reads);

/* Runs in each turn, after the entries were executed. */
void stored_reads_work(struct stored_reads *reads);
/* Fails the answers that are being sent in parts, because the state closes. Waiting reads stay. */
void stored_reads_end_active(struct stored_reads *reads);

#endif
