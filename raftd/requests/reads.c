/* Connects read_rounds.c to stored's link, the clock, and the state of this member. */
#include "raftd/requests/reads.h"

#include <stdlib.h>
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/links/stored_link.h"
#include "raftd/members/membership.h"
#include "raftd/requests/read_rounds.h"
#include "raftd/self.h"

struct reads {
    struct reads_args args;
    struct read_rounds *rounds;
    bool flush_due;
};

static void respond(void *user, uint64_t barrier_id, const struct proto_barrier_index *m)
{
    struct reads *q = user;
    struct buf *b = stored_link_begin(q->args.stored, PROTO_BARRIER_INDEX, barrier_id);
    struct proto_barrier_index told = *m;

    if (b == NULL)
        return;
    /* The index stays valid, because stored still serves the reads that an operator needs. */
    if (m->outcome == OUT_OK && hashes_forbid_reads(q->args.hashes))
        told.outcome = OUT_CORRUPT;
    told.auth_index = m->term != 0 ? feed_auth_index(q->args.feed, m->index) : m->index;
    proto_barrier_index_encode(b, &told);
    stored_link_end(q->args.stored);
}

struct reads *reads_new(const struct reads_args *args)
{
    struct reads *q = xcalloc(1, sizeof(*q));

    q->args = *args;
    q->rounds = read_rounds_new(&(struct read_rounds_args){.respond = respond, .user = q});
    return q;
}

void reads_free(struct reads *q)
{
    if (q == NULL)
        return;
    read_rounds_free(q->rounds);
    free(q);
}

static struct read_context context(const struct reads *q)
{
    return (struct read_context){.raft = consensus_raft(q->args.consensus),
                                 .now_ms = self_now_ms(q->args.self),
                                 .timeout_ms = q->args.self->request_timeout_ms,
                                 .held = !membership_is_named(q->args.membership)};
}

static void arm_if_asked(struct reads *q)
{
    if (raft_has_ready(consensus_raft(q->args.consensus)))
        consensus_arm(q->args.consensus);
}

void reads_clear(struct reads *q)
{
    read_rounds_clear(q->rounds);
}

void reads_add(struct reads *q, uint64_t barrier_id)
{
    read_rounds_add(q->rounds, barrier_id);
    q->flush_due = true;
    consensus_arm(q->args.consensus);
}

uint64_t reads_start_index(struct reads *q)
{
    struct read_context c = context(q);
    uint64_t index = read_rounds_start_index(q->rounds, &c);

    if (index == 0)
        arm_if_asked(q);
    return index;
}

void reads_flush(struct reads *q)
{
    struct read_context c;

    if (!q->flush_due)
        return;
    q->flush_due = false;
    c = context(q);
    read_rounds_flush(q->rounds, &c);
}

void reads_on_state(struct reads *q, const struct raft_read_state *s)
{
    struct read_context c = context(q);

    read_rounds_on_state(q->rounds, &c, s);
}

void reads_retry(struct reads *q, bool now)
{
    struct read_context c = context(q);

    if (c.raft == NULL)
        return;
    read_rounds_poll(q->rounds, &c);
    if (now)
        arm_if_asked(q);
}

uint64_t reads_failed_count(const struct reads *q)
{
    return read_rounds_failed_count(q->rounds);
}

uint64_t reads_slow_count(const struct reads *q)
{
    return read_rounds_slow_count(q->rounds);
}
