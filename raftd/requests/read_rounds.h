/*
 * The ReadIndex requests that wait for the core. There is no clock and no link here, so that the
 * simulator runs this code too; reads.c connects it to raftd.
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_READ_ROUNDS_H
#define CONCLAVE_RAFTD_REQUESTS_READ_ROUNDS_H

#include <stdbool.h>
#include <stdint.h>

struct proto_barrier_index;
struct raft;
struct raft_read_state;
struct read_rounds;

struct read_rounds_args {
    /* Called once for each request. It must not call back into this object. */
    void (*respond)(void *user, uint64_t request_id, const struct proto_barrier_index *m);
    void *user;
};

/* The member at the time of a call. */
struct read_context {
    struct raft *raft;
    uint64_t now_ms, timeout_ms;
    bool held; /* Requests wait, except the one of read_rounds_start_index. */
};

struct read_rounds *read_rounds_new(const struct read_rounds_args *args);
void read_rounds_free(struct read_rounds *q); /* accepts NULL */
/* Forgets all requests without a response. */
void read_rounds_clear(struct read_rounds *q);
void read_rounds_add(struct read_rounds *q, uint64_t request_id);
/* Makes one round of the requests that were added since the last call. */
void read_rounds_flush(struct read_rounds *q, const struct read_context *c);
/* Returns the first read index that a quorum confirmed. Until there is one, it requests one and
 * returns 0. */
uint64_t read_rounds_start_index(struct read_rounds *q, const struct read_context *c);
void read_rounds_on_state(struct read_rounds *q, const struct read_context *c,
                          const struct raft_read_state *s);
/* Fails the expired rounds, and passes those to the core that were held or had no leader. */
void read_rounds_poll(struct read_rounds *q, const struct read_context *c);
uint64_t read_rounds_failed_count(const struct read_rounds *q);
uint64_t read_rounds_slow_count(const struct read_rounds *q);

#endif
