/* Keeps the newest notice, and who has lately sent one. */
#include "raftd/members/notices.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/proto/removal.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/members/membership.h"
#include "raftd/members/table.h"
#include "raftd/members/wanted.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

enum {
    /* A follower forgets a silent leader within two election timeouts. */
    NOTICE_TIMEOUTS = 3,
    REPEAT_MS = 5000, /* longer than a peer takes to repeat its notice */
};

struct sender {
    uint64_t id, until_ms;
};

struct notices {
    struct notices_args args;
    struct raftd_members table; /* of the newest notice */
    uint64_t from;              /* its sender; 0: none is pending */
    uint64_t due_ms;            /* 0: no tick has seen the last new sender yet */
    struct sender senders[PEERS_MAX];
    bool is_wait_logged, is_overruling_logged;
};

struct notices *notices_new(const struct notices_args *args)
{
    struct notices *n = xcalloc(1, sizeof(*n));

    n->args = *args;
    return n;
}

void notices_free(struct notices *n)
{
    if (n != NULL)
        raftd_members_fini(&n->table);
    free(n);
}

void notices_hear(struct notices *n, uint64_t from, struct bytes list)
{
    const struct raftd_self *self = n->args.self;
    struct sender *row = n->senders;

    if (raftd_members_is_removed(membership_members(n->args.membership), from) ||
        raftd_members_load(&n->table, list) != 0)
        return;
    n->from = from;
    if (!notices_have_sender(n, from))
        n->due_ms = 0; /* This one's log has to be compared too. */
    for (struct sender *s = n->senders; s != n->senders + PEERS_MAX && row->id != from; s++)
        if (s->id == from || s->until_ms < row->until_ms)
            row = s;
    *row = (struct sender){from, self_now_ms(self) + self_scaled_ms(self, REPEAT_MS) +
                                     NOTICE_TIMEOUTS * self->conf->election_ms};
}

bool notices_have_sender(const struct notices *n, uint64_t id)
{
    for (const struct sender *s = n->senders; s != n->senders + PEERS_MAX && s->id != 0; s++)
        if (s->id == id)
            return self_now_ms(n->args.self) < s->until_ms;
    return false;
}

bool notices_are_pending(const struct notices *n)
{
    return n->from != 0;
}

/* The member whose removal this one has stored but not applied, or 0. It may be committed. */
static uint64_t find_leaving(const struct notices *n)
{
    const struct raft *raft = consensus_raft(n->args.consensus);
    const struct raft_entry *e;
    struct raft_status status;

    if (raft == NULL)
        return 0;
    raft_get_status(raft, &status);
    e = status.pending_conf_index > status.conf_index
            ? raft_log_entry(raft, status.pending_conf_index)
            : NULL;
    return e != NULL ? proto_removal_target(raft_entry_bytes(e)) : 0;
}

/* A caller can give any ID, and a voter may have a successor at its URLs. So a sender counts by where it
 * responds. */
static bool responds_as_voter(const struct notices *n, const struct raft_conf *conf, uint64_t id)
{
    for (uint32_t i = 0; i < conf->voter_count; i++)
        if (peers_responder(n->args.peers, conf->voters[i]) == id)
            return true;
    return false;
}

static bool responds_as_listed(const struct notices *n, uint64_t id)
{
    const struct boot_cluster *listed = &n->args.wanted->list;

    for (size_t i = 0; i < listed->count; i++)
        if (peers_responds_at(n->args.peers, id, &listed->list[i].urls))
            return true;
    return false;
}

/* Whether enough members have lately sent a notice. */
static bool are_confirmed(const struct notices *n)
{
    const struct raftd_members *members = membership_members(n->args.membership);
    uint64_t leaving = find_leaving(n);
    bool is_listed = !wanted_omits_self(n->args.wanted, n->args.self);
    struct raft_conf conf;
    size_t voters = 0, listed = 0;

    if (n->from == 0 || !membership_is_loaded(n->args.membership))
        return false;
    /* It has not come as far as its own addition, and the voters that it knows may be long gone. */
    if (raftd_members_find(members, n->args.self->member_id) == NULL)
        return true;
    raftd_members_conf(members, &conf);
    for (const struct sender *s = n->senders; s != n->senders + PEERS_MAX; s++) {
        if (!notices_have_sender(n, s->id) || s->id == leaving ||
            raftd_members_is_removed(members, s->id))
            continue;
        voters += responds_as_voter(n, &conf, s->id);
        listed += responds_as_listed(n, s->id);
    }
    return (voters != 0 && voters + 1 > conf.voter_count / 2) ||
           (listed != 0 && listed + is_listed > n->args.wanted->list.count / 2);
}

static void drop(struct notices *n)
{
    n->from = n->due_ms = 0;
    n->is_wait_logged = false;
}

static void log_wait(struct notices *n)
{
    if (!n->is_wait_logged)
        log_warn("member %016" PRIx64 " lists this member as removed, but too few others confirm "
                 "that. This member keeps its data, and serves no clients until it reaches the "
                 "cluster. If you have removed it, stop it",
                 n->from);
    n->is_wait_logged = true;
}

static void overrule(struct notices *n)
{
    if (!n->is_overruling_logged)
        log_warn("member %016" PRIx64 " lists this member as removed, but a quorum does not: was "
                 "it started with force-new-cluster? It is ignored",
                 n->from);
    n->is_overruling_logged = true;
    drop(n);
}

/* A removed member gets no heartbeats, and is told again for as long as it calls. So a member that
 * still has a leader can drop the notice, unless the leader has sent one. */
bool notices_judge(struct notices *n)
{
    uint64_t now = self_now_ms(n->args.self);
    const struct raft *raft = consensus_raft(n->args.consensus);
    uint64_t leader = raft != NULL ? raft_leader(raft) : 0;

    /* The notice of a fork may have arrived before the table that exposes it. */
    if (n->from != 0 &&
        raftd_members_has_further_removal(membership_members(n->args.membership), &n->table))
        drop(n);
    if (n->from == 0)
        return false;
    if (n->due_ms == 0)
        n->due_ms = now + NOTICE_TIMEOUTS * n->args.self->conf->election_ms;
    if (notices_have_sender(n, leader))
        return are_confirmed(n);
    /* Meanwhile they compare their logs, which may show a fork. */
    if (now < n->due_ms)
        return false;
    if (leader != 0) {
        overrule(n);
    } else if (raft == NULL || consensus_lacks_quorum(n->args.consensus)) {
        if (are_confirmed(n))
            return true;
        log_wait(n);
    }
    return false;
}

NORETURN void notices_end_member(struct notices *n)
{
    membership_end_removed(n->args.membership, &n->table);
}
