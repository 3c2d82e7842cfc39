/*
 * The probe is an empty entry, and the response is the applied index in PEER_HASH. Members of every
 * release understand both, and a response proves that the member has done all the work on which the
 * leader may be stuck. README.md, "A stalled stored", has the rules.
 */
#include "raftd/upkeep/succession.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"
#include "raftd/upkeep/stall.h"

enum {
    GRACE_TIMEOUTS_MAX = 3, /* for the leader to finish what the successor has finished */
    PROBE_TIMEOUTS = 10,    /* within which a new term is attributed to a probe */
    FORGET_TIMEOUTS = 60,   /* after which handovers no longer raise the limit */
    BLOCKED_DOUBLINGS_MAX = 3,
    SILENT_DOUBLINGS_MAX = 1,
};

/* The leader's search for a successor. All zero: there is none. */
struct search {
    uint64_t probe_index;
    uint64_t successor;       /* the first voter that applied the probe */
    uint64_t successor_ticks; /* the duration of the stall at that moment */
};

struct succession {
    struct succession_args args;
    struct search search;
    uint64_t refused_by;   /* was offered leadership during this stall, and did not take it */
    uint64_t answer_index; /* of a probe that stored has not applied yet; 0: none */
    uint64_t entry_term;   /* of the last committed entry */
    bool term_was_probed;  /* a probe was committed in that term, at probed_ms */
    uint64_t probed_ms, handover_ms;
    unsigned int recent_handovers; /* by any member */
    uint64_t handover_count;
};

struct succession *succession_new(const struct succession_args *args)
{
    struct succession *s = xcalloc(1, sizeof(*s));

    s->args = *args;
    return s;
}

void succession_free(struct succession *s)
{
    free(s);
}

/* ---- every member ---- */

/* A term that ends soon after a probe ends by a handover. Every member counts those, because the
 * next leader has to know of them. */
static void note_new_term(struct succession *s, uint64_t term)
{
    uint64_t now = self_now_ms(s->args.self);

    if (s->term_was_probed &&
        now - s->probed_ms < PROBE_TIMEOUTS * s->args.self->conf->election_ms) {
        s->recent_handovers++;
        s->handover_ms = now;
    }
    s->entry_term = term;
    s->term_was_probed = false;
}

void succession_on_committed(struct succession *s, struct raft_entry *const *entries, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const struct raft_entry *e = entries[i];

        if (e->term > s->entry_term) {
            note_new_term(s, e->term); /* The first entry of a term is empty, but no probe. */
        } else if (e->len == 0 && e->term == raft_get_term(consensus_raft(s->args.consensus))) {
            s->answer_index = e->index;
            s->term_was_probed = true;
            s->probed_ms = self_now_ms(s->args.self);
        } else if (e->type == RAFT_ENTRY_CONF) {
            s->term_was_probed = false; /* An empty entry also precedes a membership change. */
        }
    }
}

void succession_answer_probe(struct succession *s)
{
    if (s->answer_index == 0 || feed_applied_index(s->args.feed) < s->answer_index)
        return;
    s->answer_index = 0;
    hashes_announce(s->args.hashes);
}

/* ---- the leader ---- */

void succession_on_peer_applied(struct succession *s, uint64_t id, uint64_t applied_index)
{
    struct search *search = &s->search;

    if (search->probe_index == 0 || applied_index < search->probe_index ||
        (search->successor != 0 && search->successor != s->refused_by) ||
        !raft_conf_has_voter(raft_get_conf(consensus_raft(s->args.consensus)), id))
        return;
    search->successor = id;
    search->successor_ticks = stall_ticks(s->args.stall);
}

static void send_probe(struct succession *s)
{
    struct raft_proposed probe;

    if (raft_propose(consensus_raft(s->args.consensus), RAFT_ENTRY_NORMAL, BYTES_EMPTY, &probe) ==
        0)
        s->search.probe_index = probe.index;
}

/* The duration of the stall at which the successor takes over. */
static uint64_t due_ticks(const struct succession *s)
{
    const struct raftd_conf *conf = s->args.self->conf;
    enum stall_kind kind = stall_kind(s->args.stall);
    uint64_t limit = stall_limit_ticks(s->args.stall), took = s->search.successor_ticks;
    unsigned int doublings = kind == STALL_BLOCKED ? BLOCKED_DOUBLINGS_MAX : SILENT_DOUBLINGS_MAX;
    uint64_t grace = MIN(took, GRACE_TIMEOUTS_MAX * conf->election_ms / conf->heartbeat_ms);

    if (kind == STALL_MISSING)
        return limit;
    return MAX(limit << MIN(s->recent_handovers, doublings), took + grace);
}

static void hand_over(struct succession *s)
{
    static const char *const reasons[] = {[STALL_MISSING] = "is missing",
                                          [STALL_SILENT] = "does not respond",
                                          [STALL_BLOCKED] = "applies no entries"};
    uint64_t to = s->search.successor;

    /* If this member still leads after the attempt, a new probe finds a successor. */
    s->search = (struct search){0};
    s->refused_by = to;
    if (!peers_is_up(s->args.peers, to) ||
        raft_transfer_leader(consensus_raft(s->args.consensus), to) != 0)
        return;
    s->handover_count++;
    log_warn("stored %s, handing leadership to member %016" PRIx64,
             reasons[stall_kind(s->args.stall)], to);
}

void succession_tick(struct succession *s)
{
    uint64_t ticks = stall_ticks(s->args.stall);

    if (self_now_ms(s->args.self) - s->handover_ms >
        FORGET_TIMEOUTS * s->args.self->conf->election_ms)
        s->recent_handovers = 0;
    if (ticks == 0 || !consensus_is_leader(s->args.consensus) ||
        consensus_status(s->args.consensus)->sole_voter) {
        s->search = (struct search){0};
        s->refused_by = 0;
        return;
    }
    if (raft_transferee(consensus_raft(s->args.consensus)) != 0)
        return;
    if (s->search.probe_index == 0 && ticks >= stall_limit_ticks(s->args.stall) / 3)
        send_probe(s);
    else if (s->search.successor != 0 && ticks >= due_ticks(s))
        hand_over(s);
}

uint64_t succession_handover_count(const struct succession *s)
{
    return s->handover_count;
}
