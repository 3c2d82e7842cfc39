/*
 * All requests of one event-loop iteration become one round, which asks the core once.
 *
 * The core repeats lost messages itself and always responds, so a round that the core has is never
 * asked again, however long it takes. A round that fails for lack of a leader is asked again when
 * there is one, until it times out. Asking late is safe, because a later index is a stricter one.
 */
#include "raftd/requests/read_rounds.h"

#include <assert.h>
#include <stdlib.h>
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/containers/list.h"
#include "lib/util/sim_bug.h"
#include "lib/util/xmalloc.h"
#include "raftd/core/raft.h"

enum { SLOW_MS = 500 }; /* as for etcd's slow_read_indexes_total */

struct round {
    struct list node;
    uint64_t core_id; /* 0: the core does not have it */
    uint64_t deadline_ms, slow_ms;
    size_t count; /* 0: the round of read_rounds_start_index, which never expires */
    uint64_t *requests;
};

struct read_rounds {
    struct read_rounds_args args;
    struct list rounds; /* oldest first */
    uint64_t last_core_id;
    uint64_t *gathering; /* the requests of the next round */
    size_t gathered, cap;
    uint64_t failed_count, slow_count;
    uint64_t start_index; /* 0: not known yet */
};

struct read_rounds *read_rounds_new(const struct read_rounds_args *args)
{
    struct read_rounds *q = xcalloc(1, sizeof(*q));

    q->args = *args;
    list_init(&q->rounds);
    return q;
}

void read_rounds_free(struct read_rounds *q)
{
    if (q == NULL)
        return;
    read_rounds_clear(q);
    free(q->gathering);
    free(q);
}

static struct round *round_new(struct read_rounds *q, const struct read_context *c)
{
    struct round *round = xcalloc(1, sizeof(*round));

    round->deadline_ms = c->now_ms + c->timeout_ms;
    round->slow_ms = c->now_ms + SLOW_MS;
    list_push_back(&q->rounds, &round->node);
    return round;
}

static void round_free(struct round *round)
{
    list_remove(&round->node);
    free(round->requests);
    free(round);
}

void read_rounds_clear(struct read_rounds *q)
{
    while (!list_empty(&q->rounds))
        round_free(LIST_ENTRY(q->rounds.next, struct round, node));
    q->gathered = 0;
}

void read_rounds_add(struct read_rounds *q, uint64_t request_id)
{
    if (q->gathered == q->cap) {
        q->cap = q->cap == 0 ? 16 : 2 * q->cap;
        q->gathering = xreallocarray(q->gathering, q->cap, sizeof(*q->gathering));
    }
    q->gathering[q->gathered++] = request_id;
}

static void respond(struct read_rounds *q, const struct read_context *c, struct round *round,
                    int outcome, uint64_t index)
{
    struct proto_barrier_index m = {
        .outcome = (uint16_t)outcome,
        .index = index,
        .term = raft_get_state(c->raft) == RAFT_LEADER ? raft_get_term(c->raft) : 0};

    if (outcome != OUT_OK)
        q->failed_count += round->count;
    else if (q->start_index == 0)
        q->start_index = index;
    for (size_t i = 0; i < round->count; i++)
        q->args.respond(q->args.user, round->requests[i], &m);
    round_free(round);
}

static void ask(struct read_rounds *q, const struct read_context *c, struct round *round)
{
    assert(round->core_id == 0);
    if ((c->held && round->count != 0) || raft_leader(c->raft) == 0)
        return;
    round->core_id = ++q->last_core_id;
    raft_read_index(c->raft, round->core_id);
}

uint64_t read_rounds_start_index(struct read_rounds *q, const struct read_context *c)
{
    if (q->start_index != 0)
        return q->start_index;
    /* The other rounds may be held until this index is known. */
    LIST_FOREACH(it, &q->rounds) {
        if (LIST_ENTRY(it, struct round, node)->count == 0)
            return 0;
    }
    ask(q, c, round_new(q, c));
    return 0;
}

void read_rounds_flush(struct read_rounds *q, const struct read_context *c)
{
    struct round *round;

    if (q->gathered == 0)
        return;
    round = round_new(q, c);
    round->count = q->gathered;
    round->requests = xmemdup(q->gathering, q->gathered * sizeof(*q->gathering));
    q->gathered = 0;
    ask(q, c, round);
}

void read_rounds_on_state(struct read_rounds *q, const struct read_context *c,
                          const struct raft_read_state *s)
{
    assert(s->id != 0);
    LIST_FOREACH(it, &q->rounds) {
        struct round *round = LIST_ENTRY(it, struct round, node);

        if (round->core_id != s->id)
            continue;
        if (s->outcome == OUT_OK)
            respond(q, c, round, OUT_OK, s->index);
        else
            round->core_id = 0;
        return;
    }
}

void read_rounds_poll(struct read_rounds *q, const struct read_context *c)
{
    LIST_FOREACH_SAFE(it, tmp, &q->rounds) {
        struct round *round = LIST_ENTRY(it, struct round, node);

        if (round->count != 0 && c->now_ms >= round->slow_ms) {
            q->slow_count++;
            round->slow_ms = c->now_ms + SLOW_MS;
            if (SIM_BUG(RETRY_DISCARDS))
                round->core_id = 0;
        }
        if (round->count != 0 && c->now_ms >= round->deadline_ms)
            respond(q, c, round, OUT_TIMEOUT, 0);
        else if (round->core_id == 0)
            ask(q, c, round);
    }
}

uint64_t read_rounds_failed_count(const struct read_rounds *q)
{
    return q->failed_count;
}

uint64_t read_rounds_slow_count(const struct read_rounds *q)
{
    return q->slow_count;
}
