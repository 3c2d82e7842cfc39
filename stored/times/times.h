/* The times of revisions: records them, shares them with the other members, and serves them. */
#ifndef CONCLAVE_STORED_TIMES_TIMES_H
#define CONCLAVE_STORED_TIMES_TIMES_H

#include <stdbool.h>
#include <stdint.h>

#include "lib/util/bytes.h"

struct loop;
struct proto_forwarded;
struct stored_conf;
struct stored_gateway;
struct stored_raftd;
struct stored_state;
struct stored_times;
struct stored_turn;

/* Everything here is borrowed and outlives the object. */
struct stored_times_args {
    struct loop *loop;
    const struct stored_conf *conf;
    uint64_t generation;
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_raftd *raftd;
};

struct stored_times *stored_times_new(const struct stored_times_args *args);
void stored_times_free(struct stored_times *t);
/* Starting needs an open keyspace. Both block for the file. */
void stored_times_start(struct stored_times *t);
void stored_times_stop(struct stored_times *t);

/* Takes the ID and the body of COMMITTED. */
void stored_times_committed(struct stored_times *t, uint64_t not_before_ms, struct bytes entries);
/* Runs in each turn, after the entries were applied and before reads are served. */
void stored_times_work(struct stored_times *t);

/* The newest revision that is certainly so old, or 0. No wall clock has a part in it. While
 * newer ones wait, it saves the uptime, so that a crash does not postpone them. */
int64_t stored_times_revision_aged(struct stored_times *t, uint64_t age_ms);

/* Takes a TimesRequest. Returns an outcome, or -EINPROGRESS if it sends the response itself. */
int stored_times_request(struct stored_times *t, struct stored_gateway *gw, uint64_t id,
                         struct bytes request);
/* Forgets one request of that gatewayd, or all if `id` is NULL. */
void stored_times_cancel(struct stored_times *t, const struct stored_gateway *gw,
                         const uint64_t *id);

/* FORWARDED and FORWARD_RESULT. Both return 0 or -EBADMSG. */
int stored_times_forwarded(struct stored_times *t, uint64_t id, const struct proto_forwarded *m);
bool stored_times_awaits(const struct stored_times *t, uint64_t id);
int stored_times_forward_result(struct stored_times *t, uint64_t id, struct bytes body);

#endif
