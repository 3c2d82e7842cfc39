/*
 * The messages by which one gatewayd asks all gatewayds of the cluster for a report
 * (gatewayd/backend/gather.h). raftd relays them without reading the bodies.
 *
 * A proto_report is the body of every hop, also between members, so its layout must not change.
 */
#ifndef CONCLAVE_PROTO_REPORT_H
#define CONCLAVE_PROTO_REPORT_H

#include "lib/proto/messages.h"
#include "lib/wire/wire.h"

enum {
    PROTO_REPORT_ARGUMENT_BYTES_MAX = 4 << 10,
    PROTO_REPORT_BYTES_MAX = 256 << 10,
    PROTO_REPORT_PARTS_MAX = 64, /* one from each gatewayd of a member */
};

/* A query, or one gatewayd's response, which repeats the query's fields. */
struct proto_report {
    /* Between gatewayd and raftd: the member at the other end. raftd ignores a peer's value. */
    uint64_t member;
    uint64_t generation, request_id; /* of the gatewayd that asks */
    uint8_t gateway;                 /* its index */
    uint8_t kind;
    uint8_t part, part_count; /* The raftd of the member that is asked numbers its gatewayds. */
    bool failed;
    struct bytes body; /* the argument, or the report */
};
void proto_report_encode(struct buf *b, const struct proto_report *m);
int proto_report_decode(struct bytes body, size_t body_bytes_max, struct proto_report *ret);

enum proto_report_reach {
    PROTO_REPORT_ASKED = 0,
    PROTO_REPORT_UNREACHABLE = 1,
};

/* REPORT_MEMBERS is a sequence of these. */
struct proto_report_member {
    uint64_t id;
    enum proto_report_reach reach;
    struct bytes name;
};
void proto_report_member_encode(struct buf *b, const struct proto_report_member *m);
bool proto_report_member_next(struct wire_reader *r, struct proto_report_member *ret);

#endif
