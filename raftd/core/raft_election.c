/*
 * Roles and elections.
 *
 *   follower <------------------------------------------------------------+
 *      | election timeout                                                 |
 *      v                                                                  |
 *   pre-candidate --- a leader, a newer term, or a majority says no ------+
 *      | a majority would vote                                            |
 *      v                                                                  |
 *   candidate ------- a leader, a newer term, or a majority says no ------+
 *      | a majority has voted, and the own vote is durable                |
 *      v                                                                  |
 *   leader ---------- a newer term, or no majority for a whole timeout ---+
 *
 * A pre-candidate changes nothing that is kept (Raft thesis 9.6): a member that was cut off comes
 * back without having raised its term. A leader that hears from no majority for an election
 * timeout steps down (6.2), so its clients learn it, and followers refuse to vote while they hear a
 * leader (4.2.3).
 *
 * A follower that doubts its leader asks for pre-votes before the timeout, and becomes a candidate
 * directly if it gets them (README.md, "A leader that is gone").
 *
 * An election needs two fsyncs in sequence, which may take many timeouts. It is not given up
 * meanwhile (README.md, "Slow disks and links").
 *
 * Configurations count from the moment they are *applied* here, not from the moment they are in the
 * log as the thesis has it. It keeps the configuration equal to what the state machine and
 * its snapshots say, and needs no way back when an entry is dropped. It is safe if nobody campaigns
 * with a configuration two changes old. So the leader begins a change only when the former is
 * applied; an append carries a commit index that covers it; and a member with a committed change
 * it has not applied does not campaign (raft_promotable). Then two candidates of one term differ
 * by one change at most, and their majorities meet.
 */
#include "raftd/core/raft_internal.h"

enum { BACKOFF_MAX = 3 }; /* 8 to 16 election timeouts */

void raft_randomize_timeout(struct raft *r)
{
    uint32_t n = r->config.election_ticks;

    r->election_timeout = n + (uint32_t)prng_below(&r->prng, n);
}

/* Such a member could neither request nor give a vote in a later term any sooner. */
bool raft_is_writing_vote(const struct raft *r)
{
    if (SIM_BUG(HASTY_ELECTION) || r->leader != 0)
        return false;
    return r->durable_term != r->term || (r->durable_vote != r->vote && !SIM_BUG(FORGET_VOTE));
}

/* A vote, or a request for one, in a term that is over shows that elections take longer than this
 * member waits. A failed round alone does not: a member that was cut off must not be slow to
 * campaign afterwards. */
void raft_on_late_vote(struct raft *r)
{
    if (r->leader == 0 && r->backoff < BACKOFF_MAX && !SIM_BUG(HASTY_ELECTION))
        r->backoff++;
}

bool raft_promotable(const struct raft *r)
{
    const struct raft_log *l = &r->log;

    if (!raft_conf_has_voter(&r->conf, r->id) || r->snapshot_pending != 0)
        return false;
    if (l->applied < r->campaign_block || r->held_back)
        return false;
    return l->conf_count == 0 || l->confs[0] > l->commit;
}

void raft_set_leader(struct raft *r, raft_id leader)
{
    if (r->leader == leader)
        return;
    if (leader != 0) {
        r->counters.leader_changes++;
        r->backoff = 0;
    }
    raft_reads_drop(r, OUT_LEADER_CHANGED);
    r->leader = leader;
    r->leader_gone = false;
}

static void reset(struct raft *r, raft_term term, raft_id leader)
{
    assert(term >= r->term);
    if (term > r->term) {
        r->term = term;
        r->vote = 0;
    }
    raft_reads_drop(r, OUT_LEADER_CHANGED);
    raft_set_leader(r, leader);
    r->election_elapsed = 0;
    r->heartbeat_elapsed = 0;
    r->transfer_campaign = false;
    r->leader_gone = false;
    raft_randomize_timeout(r);
    r->votes.count = r->pre_votes.count = 0;
    r->transferee = r->leaving = 0;
    r->uncommitted_bytes = 0;
    r->send_due = false;
}

/* A follower that merely learns of a newer term goes on waiting where it was: only a leader or a
 * vote it gives make it wait anew (Raft thesis 3.4). Else members whose logs are too short to win,
 * but whose clocks are fast, keep those from campaigning that could. */
void raft_become_follower(struct raft *r, raft_term term, raft_id leader)
{
    bool goes_on_waiting = r->state == RAFT_FOLLOWER && leader == 0;
    uint32_t elapsed = r->election_elapsed, timeout = r->election_timeout;

    assert(leader != r->id);
    reset(r, term, leader);
    r->state = RAFT_FOLLOWER;
    if (goes_on_waiting) {
        r->election_elapsed = elapsed;
        r->election_timeout = timeout;
    }
}

static void become_leader(struct raft *r)
{
    struct raft_log *l = &r->log;

    assert(r->state == RAFT_CANDIDATE);
    assert(r->durable_term == r->term);
    assert(r->durable_vote == r->id || SIM_BUG(FORGET_VOTE));
    reset(r, r->term, r->id);
    r->state = RAFT_LEADER;
    r->read_round = 0;
    r->leaving = raft_find_leaving(r);
    raft_peers_reset(r);
    for (raft_index i = l->commit + 1; i <= l->last; i++)
        r->uncommitted_bytes += log_entry(l, i)->len;
    /* Entries of older terms become committed through one of this term (Raft thesis 3.6.2). */
    r->term_start = l->last + 1;
    raft_append_own(r, RAFT_ENTRY_NORMAL, BYTES_EMPTY);
}

/* ---- candidates ---- */
static void record_vote(const struct raft *r, struct ballot *b, raft_id id, bool granted)
{
    for (size_t i = 0; i < b->count; i++)
        if (b->votes[i].id == id)
            return;
    if (!raft_conf_has_voter(&r->conf, id) || b->count == RAFT_MEMBERS_MAX)
        return;
    b->votes[b->count++] = (struct vote){.id = id, .granted = granted};
}

static uint32_t count_votes(const struct raft *r, const struct ballot *b, bool granted)
{
    uint32_t count = 0;

    for (size_t i = 0; i < b->count; i++)
        count += b->votes[i].granted == granted && raft_conf_has_voter(&r->conf, b->votes[i].id);
    return count;
}

/* A leader that could not commit a removal in its log would only keep the others from electing one
 * that can. */
static bool is_won(const struct raft *r, const struct ballot *b)
{
    raft_id leaving = raft_find_leaving(r);
    uint32_t granted = count_votes(r, b, true), remaining = granted;

    for (size_t i = 0; i < b->count; i++)
        remaining -= b->votes[i].granted && b->votes[i].id == leaving;
    return granted >= conf_quorum(&r->conf) &&
           (leaving == 0 || remaining >= conf_quorum_after_removal(&r->conf));
}

static bool is_lost(const struct raft *r, const struct ballot *b)
{
    return count_votes(r, b, false) > r->conf.voter_count - conf_quorum(&r->conf);
}

static void request_vote(struct raft *r, enum raft_msg_type type, raft_id id)
{
    /* a vote is asked for only when our own is durable; a pre-vote binds nobody */
    struct raft_msg *m =
        type == RAFT_MSG_VOTE ? raft_send_after(r, type, id) : raft_send_now(r, type, id);

    m->log_index = r->log.last;
    m->log_term = log_last_term(&r->log);
    m->transfer = r->transfer_campaign && type == RAFT_MSG_VOTE;
    if (type == RAFT_MSG_PRE_VOTE) {
        m->term = r->term + 1;
        m->context = (uint64_t)r->rank + 1;
    }
}

static void request_votes(struct raft *r, enum raft_msg_type type)
{
    for (uint32_t i = 0; i < r->conf.voter_count; i++)
        if (r->conf.voters[i] != r->id)
            request_vote(r, type, r->conf.voters[i]);
}

static void become_candidate(struct raft *r, bool transfer)
{
    r->counters.campaigns++;
    reset(r, r->term + 1, 0);
    r->state = RAFT_CANDIDATE;
    r->transfer_campaign = transfer;
    r->vote = r->id;
    /* our own vote counts in raft_own_vote_durable */
    request_votes(r, RAFT_MSG_VOTE);
}

static void tally_votes(struct raft *r)
{
    assert(r->state == RAFT_CANDIDATE);
    if (is_lost(r, &r->votes))
        raft_become_follower(r, r->term, 0); /* wait for the next timeout; the term stays */
    else if (is_won(r, &r->votes) && r->durable_term == r->term)
        become_leader(r); /* else: raft_own_vote_durable comes */
}

static void tally_pre_votes(struct raft *r)
{
    assert(r->state != RAFT_LEADER);
    if (is_won(r, &r->pre_votes)) {
        r->counters.early_campaigns +=
            r->state == RAFT_FOLLOWER &&
            r->election_elapsed < raft_patience(r->config.election_ticks);
        become_candidate(r, false);
    } else if (r->state == RAFT_PRE_CANDIDATE && is_lost(r, &r->pre_votes)) {
        raft_become_follower(r, r->term, 0);
    }
}

/* A candidate remains one, because the votes that it has requested may still come. */
static void collect_pre_votes(struct raft *r)
{
    if (r->state == RAFT_CANDIDATE && !SIM_BUG(HASTY_ELECTION)) {
        r->pre_votes.count = 0;
        raft_randomize_timeout(r);
    } else {
        reset(r, r->term, 0);
        r->state = RAFT_PRE_CANDIDATE;
    }
    request_votes(r, RAFT_MSG_PRE_VOTE);
    record_vote(r, &r->pre_votes, r->id, true);
    tally_pre_votes(r);
}

void raft_hup(struct raft *r, bool transfer)
{
    if (r->state == RAFT_LEADER || !raft_promotable(r))
        return;
    if (transfer || r->config.no_pre_vote)
        become_candidate(r, transfer);
    else
        collect_pre_votes(r);
}

void raft_hold_back(struct raft *r, bool hold_back)
{
    r->held_back = hold_back;
}

void raft_set_rank(struct raft *r, uint32_t rank)
{
    r->rank = rank;
}

void raft_campaign(struct raft *r)
{
    raft_hup(r, false);
}

void raft_own_vote_durable(struct raft *r)
{
    if (r->state != RAFT_CANDIDATE || r->durable_term != r->term)
        return;
    if (r->durable_vote != r->id && !SIM_BUG(FORGET_VOTE))
        return;
    record_vote(r, &r->votes, r->id, true);
    tally_votes(r);
}

/* ---- a leader that seems to be gone ---- */

/* A doubt ends with the election timeout, so it never changes the rules of an ordinary election. */
bool raft_doubts_leader(const struct raft *r)
{
    return r->leader_gone && r->election_elapsed < r->config.election_ticks;
}

/* Whether this follower is collecting pre-votes. */
static bool is_polling(const struct raft *r)
{
    return raft_doubts_leader(r) && r->pre_votes.count != 0 && raft_promotable(r);
}

void raft_report_gone(struct raft *r, raft_id peer)
{
    assert(peer != 0);
    if (r->state != RAFT_FOLLOWER || r->leader != peer || r->config.no_pre_vote)
        return;
    r->leader_gone = true;
    r->pre_votes.count = 0;
    record_vote(r, &r->pre_votes, r->id, true);
    if (!is_polling(r))
        return;
    if (SIM_BUG(BELIEVE_GONE))
        become_candidate(r, false);
    else
        request_votes(r, RAFT_MSG_PRE_VOTE);
}

/* All followers notice a death at the same moment, and would split the vote without an order.
 * Both sides must arrive at the same one, so ranks count only if the asker knows of them. */
static bool outranks(const struct raft *r, const struct raft_msg *m)
{
    raft_term term = log_last_term(&r->log);

    if (term != m->log_term)
        return term > m->log_term;
    if (r->log.last != m->log_index)
        return r->log.last > m->log_index;
    if (m->context != 0 && r->rank != m->context - 1)
        return r->rank > m->context - 1;
    return r->id < m->from;
}

/* ---- voters ---- */
static bool is_up_to_date(const struct raft *r, const struct raft_msg *m)
{
    raft_term term = log_last_term(&r->log);

    return m->log_term > term || (m->log_term == term && m->log_index >= r->log.last);
}

/* A member of a higher rank and with an equal log withholds its pre-vote and campaigns itself, at
 * one of its next ticks so that two such members do not collide. It may be unable to win, so it
 * does this once per term. */
static bool claim_term(struct raft *r, const struct raft_msg *m)
{
    if (m->context == 0 || r->rank <= m->context - 1 || m->term <= MAX(r->claimed_term, r->term))
        return false;
    if (r->leader != 0 || r->state == RAFT_CANDIDATE || !raft_promotable(r) || !outranks(r, m))
        return false;
    r->claimed_term = m->term;
    r->election_elapsed =
        (r->election_timeout << r->backoff) - 1 - (uint32_t)prng_below(&r->prng, 2);
    return true;
}

void raft_on_vote_request(struct raft *r, const struct raft_msg *m)
{
    bool pre = m->type == RAFT_MSG_PRE_VOTE;
    enum raft_msg_type type = pre ? RAFT_MSG_PRE_VOTE_RESP : RAFT_MSG_VOTE_RESP;
    struct raft_msg *answer;
    bool free_to_vote =
        r->vote == m->from || (r->vote == 0 && r->leader == 0) || (pre && m->term > r->term);

    if (pre && m->term > r->term && is_polling(r)) {
        if (outranks(r, m)) {
            /* The asker may have ignored our request before it had doubts of its own. */
            request_vote(r, RAFT_MSG_PRE_VOTE, m->from);
            return;
        }
        r->pre_votes.count = 0; /* This member gives way. */
    }
    /* A member that learns, or that is not in the configuration it knows, votes too: it may be one
     * of the majority in a newer configuration it has not heard of. */
    if (!free_to_vote || !is_up_to_date(r, m)) {
        raft_send_now(r, type, m->from)->reject = true;
        return;
    }
    if (pre) {
        if (!claim_term(r, m))
            raft_send_now(r, type, m->from)->term = m->term;
        return;
    }
    assert(m->term == r->term);
    r->vote = m->from;
    r->election_elapsed = 0;
    answer = raft_send_after(r, type, m->from); /* a vote is a promise: durable first */
    assert(!answer->reject);
}

static bool wants_pre_votes(const struct raft *r)
{
    return r->state == RAFT_FOLLOWER ? is_polling(r) : r->pre_votes.count != 0;
}

void raft_on_vote_response(struct raft *r, const struct raft_msg *m)
{
    bool pre = m->type == RAFT_MSG_PRE_VOTE_RESP;

    if (pre ? !wants_pre_votes(r) || (!m->reject && m->term != r->term + 1)
            : r->state != RAFT_CANDIDATE) {
        r->counters.stale_messages++;
        return;
    }
    if (!raft_conf_has_voter(&r->conf, m->from)) {
        r->counters.unknown_sender++;
        return;
    }
    record_vote(r, pre ? &r->pre_votes : &r->votes, m->from, !m->reject);
    if (pre)
        tally_pre_votes(r);
    else
        tally_votes(r);
}

/* ---- the clock ---- */
static uint64_t activity_of(const struct progress *p)
{
    return p->recently_active;
}

static void check_quorum(struct raft *r)
{
    bool has_quorum = raft_quorum_value(r, 1, activity_of) != 0;

    assert(raft_conf_has_voter(&r->conf, r->id));
    for (size_t i = 0; i < r->peer_count; i++) {
        r->peers[i].was_active = r->peers[i].recently_active;
        r->peers[i].recently_active = false;
    }
    if (!has_quorum)
        raft_become_follower(r, r->term, 0);
}

static void tick_leader(struct raft *r)
{
    r->election_elapsed++;
    if (r->election_elapsed >= r->config.election_ticks) {
        r->election_elapsed = 0;
        r->transferee = 0; /* it did not take over in time: go on as before (thesis 3.10) */
        check_quorum(r);
        if (r->state != RAFT_LEADER)
            return;
    }
    r->heartbeat_elapsed++;
    if (r->heartbeat_elapsed >= r->config.heartbeat_ticks) {
        r->heartbeat_elapsed = 0;
        raft_send_heartbeats(r, true);
    }
}

/* A follower asks at each tick, because the others may have heard the leader later. One that has
 * given way does not, or it would split the vote. */
static void doubt_if_silent(struct raft *r)
{
    bool gave_way = r->leader_gone && r->pre_votes.count == 0;

    if (r->leader != 0 && !gave_way && r->election_elapsed < r->config.election_ticks &&
        r->election_elapsed >= raft_patience(r->config.election_ticks))
        raft_report_gone(r, r->leader);
}

void raft_tick(struct raft *r)
{
    if (r->state == RAFT_LEADER) {
        tick_leader(r);
        return;
    }
    raft_reads_tick(r);
    /* A newer term alone does not stop the clock, for the reason at raft_become_follower. */
    if (r->vote != 0 && raft_is_writing_vote(r))
        return;
    r->election_elapsed++;
    doubt_if_silent(r);
    if (raft_promotable(r)) {
        if (r->election_elapsed >> r->backoff >= r->election_timeout) {
            r->election_elapsed = 0;
            raft_hup(r, false);
        }
    } else if (r->election_elapsed >= r->config.election_ticks && r->leader != 0) {
        /* cannot campaign, but must not believe in a silent leader for ever */
        raft_set_leader(r, 0);
    }
}

int raft_transfer_leader(struct raft *r, raft_id to)
{
    const struct progress *p;

    if (r->state != RAFT_LEADER)
        return OUT_NOT_LEADER;
    if (to == r->id) {
        r->transferee = 0;
        return 0;
    }
    p = raft_peer(r, to);
    if (p == NULL || p->is_learner)
        return OUT_BAD_LEADER_TRANSFEREE;
    r->election_elapsed = 0; /* it has one election timeout to take over */
    r->transferee = to;
    if (p->match == r->log.last)
        raft_send_timeout_now(r, to);
    else
        r->send_due = true; /* raft_on_append_resp sends it when the log is equal */
    return 0;
}
