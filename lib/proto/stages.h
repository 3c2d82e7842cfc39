/*
 * The body of STAGES: when a proposal passed its stages in raftd, or a read in stored. The times are
 * of the monotonic clock, which the daemons of a member share, and 0 for a stage that was not
 * reached. An empty body means that the daemon does not remember the request.
 */
#ifndef CONCLAVE_PROTO_STAGES_H
#define CONCLAVE_PROTO_STAGES_H

#include "lib/wire/wire.h"

struct proto_stages {
    uint64_t taken_ns;    /* first appended or forwarded to the leader; a read: seen by stored */
    uint64_t appended_ns; /* in this member's log */
    uint64_t durable_ns;  /* in this member's WAL */
    uint64_t ready_ns;    /* committed; a read: its read index is applied, if it needs one */
};

static inline void proto_stages_encode(struct buf *b, const struct proto_stages *m)
{
    wire_put_u64(b, m->taken_ns);
    wire_put_u64(b, m->appended_ns);
    wire_put_u64(b, m->durable_ns);
    wire_put_u64(b, m->ready_ns);
}

static inline int proto_stages_decode(struct bytes body, struct proto_stages *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->taken_ns = wire_get_u64(&r);
    ret->appended_ns = wire_get_u64(&r);
    ret->durable_ns = wire_get_u64(&r);
    ret->ready_ns = wire_get_u64(&r);
    return wire_reader_done(&r);
}

#endif
