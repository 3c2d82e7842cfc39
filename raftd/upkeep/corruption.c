/* Proposes CONTENTS entries one at a time, and alarms for the members that are found odd. */
#include "raftd/upkeep/corruption.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/proto/entry.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/requests/proposer.h"
#include "raftd/self.h"
#include "raftd/upkeep/contents.h"

struct corruption {
    struct corruption_args args;
    uint64_t contents_judged; /* the index of the newest comparison that is over */
    uint64_t corrupt_checked_ms;
};

struct corruption *corruption_new(const struct corruption_args *args)
{
    struct corruption *c = xcalloc(1, sizeof(*c));

    c->args = *args;
    return c;
}

void corruption_free(struct corruption *c)
{
    free(c);
}

void corruption_raise_alarm(struct corruption *c, uint64_t member_id)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT; /* etcdserverpb.AlarmRequest */

    log_error("raising the CORRUPT alarm for member %016" PRIx64, member_id);
    pb_put_u64(&body, 1, 1); /* ACTIVATE */
    pb_put_u64(&body, 2, member_id);
    pb_put_u64(&body, 3, 2); /* CORRUPT */
    proposer_propose_own(c->args.proposer, PROTO_KIND_ALARM, buf_bytes(&body));
}

static void answer_of(const struct corruption *c, uint64_t id, struct contents_answer *ret)
{
    *ret = (struct contents_answer){
        .member_id = id,
        .told = hashes_contents_of(c->args.hashes, id),
        .is_up = id == c->args.self->member_id || peers_is_up(c->args.peers, id),
    };
}

/* Returns false while a comparison is under way. */
static bool compare_contents(struct corruption *c, bool late)
{
    struct contents_answer list[RAFT_MEMBERS_MAX];
    uint64_t index = hashes_contents_of(c->args.hashes, c->args.self->member_id).index;
    size_t count = 0, answered = 0, odd = 0;

    if (index <= c->contents_judged)
        return true;
    for (size_t i = 0; i < c->args.members->count; i++) {
        if (c->args.members->list[i].removed)
            continue;
        assert(count < ARRAY_LEN(list));
        answer_of(c, c->args.members->list[i].id, &list[count++]);
    }
    if (!contents_judge(list, count, index, late))
        return false;
    c->contents_judged = index;
    for (size_t i = 0; i < count; i++) {
        answered += contents_answered(&list[i], index);
        odd += list[i].is_odd;
        if (list[i].is_odd)
            corruption_raise_alarm(c, list[i].member_id);
    }
    log_info("compared what %zu of %zu members hold as of entry %" PRIu64 ": %zu differ", answered,
             count, index, odd);
    return true;
}

static void raise_for_chains(struct corruption *c)
{
    uint64_t ids[RAFT_MEMBERS_MAX];
    size_t count = hashes_list_different(c->args.hashes, ids);

    if (hashes_diverged(c->args.hashes)) {
        corruption_raise_alarm(c, c->args.self->member_id);
        return;
    }
    for (size_t i = 0; i < count; i++)
        corruption_raise_alarm(c, ids[i]);
}

void corruption_on_contents(struct corruption *c, const struct proto_contents *m)
{
    /* Every member notes when a check begins, so that a new leader keeps the interval. */
    if (m->index != 0 && m->hash == 0)
        c->corrupt_checked_ms = self_now_ms(c->args.self);
    hashes_note_contents(c->args.hashes, m);
}

void corruption_tick(struct corruption *c)
{
    const struct raftd_self *self = c->args.self;
    uint64_t now = self_now_ms(self);
    bool due = now - c->corrupt_checked_ms >= self->conf->corrupt_check_ns / 1000000;

    if (self->conf->corrupt_check_ns == 0 || !consensus_is_leader(c->args.consensus) ||
        !compare_contents(c, due) || !due)
        return;
    c->corrupt_checked_ms = now;
    raise_for_chains(c);
    if (raftd_members_count_others(c->args.members, self->member_id) > 0)
        proposer_propose_own(c->args.proposer, PROTO_KIND_CONTENTS, BYTES_EMPTY);
}
