/*
 * Exchanges claims about logs with the other members.
 *
 * On every new main connection a member sends its own claim and its notes on the others. It sends the
 * number of its newest durable batch ahead of Raft messages, on their lane, and once a second. The
 * claim on the main lane also holds for the entries lane of the same process. A member's Raft
 * messages do not count until its log has been noted durably. A member with the wrong log is muted and is
 * sent only the notes, which make it end. A process that is not the one that answers at the
 * member's URLs runs on a copy of the data directory, and is muted too.
 */
#include "raftd/logs/peer_logs.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/identity/identity.h"
#include "raftd/logs/forks.h"
#include "raftd/logs/known_logs.h"
#include "raftd/logs/log_notes.h"
#include "raftd/logs/own_log.h"
#include "raftd/advice.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

enum { TELL_MS = 1000, OTHER_HISTORY_LOG_MS = 60000 };

struct other {
    uint64_t id;
    uint64_t connection; /* the newest one on which the member made a claim */
    uint64_t needs;      /* the notes must be durable up to here before it counts */
    uint64_t mark;       /* the first in its notes, even if they were not taken; or 0 */
    struct log_claim claim;
    enum log_verdict verdict; /* on that claim */
    bool is_overruled;        /* It is refused for what it says of this member. */
    bool refusal_logged;      /* since the member last counted */
    uint64_t told_to[PEER_LANE_COUNT], told_changes; /* as last sent to the member */
};

struct peer_logs {
    struct peer_logs_args args;
    struct log_notes *notes;  /* these three are NULL until this member's log is open */
    struct known_logs *known; /* borrowed from notes */
    struct own_log *own;
    struct other others[PEERS_MAX];
    size_t count;
    uint64_t tell_at_ms;
    struct log_pace other_history_pace;
    bool quorum_loss_logged;
    bool met;                /* some peer has been connected since the log was opened */
    struct log_claim former; /* the best note on this member heard before its log was opened */
    struct log_claim early[PEERS_MAX]; /* the newest claim of each member from that time */
};

struct peer_logs *peer_logs_new(const struct peer_logs_args *args)
{
    struct peer_logs *l = xcalloc(1, sizeof(*l));

    l->args = *args;
    return l;
}

void peer_logs_free(struct peer_logs *l)
{
    if (l == NULL)
        return;
    own_log_free(l->own);
    log_notes_free(l->notes);
    free(l);
}

static void on_saved(void *user)
{
    struct peer_logs *l = user;

    own_log_tick(l->own);
}

/* A bootstrap writes the entries of term 1 itself. */
static bool is_written_by_leader(const struct peer_logs *l)
{
    struct wal *wal = disk_wal(l->args.disk);
    uint64_t last = wal_info(wal)->last_index, term = 0;

    (void)wal_entry_term(wal, last, &term);
    return last != 0 && term != 1;
}

void peer_logs_start(struct peer_logs *l)
{
    assert(l->own == NULL); /* A process makes claims about one log. */
    l->notes = log_notes_new(&(struct log_notes_args){
        .self = l->args.self,
        .disk = l->args.disk,
        .on_saved = on_saved,
        .user = l,
    });
    l->known = log_notes_known(l->notes);
    if (!is_written_by_leader(l))
        known_logs_forget_marks(l->known); /* The file may have outlived an earlier log. */
    l->own = own_log_new(&(struct own_log_args){
        .self = l->args.self,
        .consensus = l->args.consensus,
        .disk = l->args.disk,
        .members = l->args.members,
        .notes = l->notes,
        .forks = l->args.forks,
    });
    log_notes_skip_moves(l->notes);
}

void peer_logs_on_members(struct peer_logs *l)
{
    own_log_on_members(l->own);
}

static struct other *find_other(const struct peer_logs *l, uint64_t id)
{
    for (size_t i = 0; i < l->count; i++) {
        if (l->others[i].id == id)
            return (struct other *)&l->others[i];
    }
    return NULL;
}

/* ---- marks ---- */

static uint64_t leader_of(const struct peer_logs *l)
{
    const struct raft *raft = consensus_raft(l->args.consensus);

    return raft != NULL ? raft_leader(raft) : 0;
}

static void add_mark(struct peer_logs *l, uint64_t mark)
{
    known_logs_hear(l->known, &(struct log_claim){.member = mark, .log = mark});
}

/* A leader knows the logs of a majority, and a follower that of its leader. So members that do this
 * without knowing of each other still have marks in common. */
static void mark_known_logs(struct peer_logs *l)
{
    for (size_t i = 0, count = l->known->count; i < count; i++)
        add_mark(l, identity_log_digest(l->known->list[i].log));
    add_mark(l, identity_log_digest(own_log_claim(l->own).log));
}

/* A follower that has not heard its leader's claim cannot tell whether the cluster has marks. */
void peer_logs_make_marks(struct peer_logs *l)
{
    uint64_t id = leader_of(l);
    const struct other *leader;

    if (l->known == NULL || id == 0 || known_logs_count_marks(l->known) != 0)
        return;
    leader = find_other(l, id);
    if (id != l->args.self->member_id && (leader == NULL || leader->claim.member == 0))
        return;
    if (leader != NULL && leader->mark != 0)
        add_mark(l, leader->mark);
    else
        mark_known_logs(l);
    log_notes_save(l->notes);
}

void peer_logs_get_marks(const struct peer_logs *l, uint64_t *ret, size_t count)
{
    memset(ret, 0, count * sizeof(*ret));
    if (l->known == NULL || (leader_of(l) == 0 && !is_written_by_leader(l)))
        return;
    for (size_t i = 0, n = 0; i < l->known->count && n < count; i++)
        if (log_claim_is_mark(&l->known->list[i]))
            ret[n++] = l->known->list[i].log;
}

/* ---- telling ---- */

/* Returns NULL for a member that is not dialled. */
static struct other *get_other(struct peer_logs *l, uint64_t id)
{
    struct other *o = find_other(l, id);

    if (o != NULL || !peers_has(l->args.peers, id) || l->count == ARRAY_LEN(l->others))
        return o;
    o = &l->others[l->count++];
    *o = (struct other){.id = id};
    return o;
}

static bool is_refused(const struct other *o)
{
    return o != NULL && log_is_refused(o->verdict);
}

static void tell_all(struct peer_logs *l, struct other *o)
{
    struct buf *b = peers_begin(l->args.peers, o->id, PEER_LANE_MAIN, PEER_LOGS);
    struct log_claim own;

    if (b == NULL)
        return;
    own = own_log_claim(l->own);
    log_claim_encode(b, &own);
    for (size_t i = 0; i < MIN(l->known->count, (size_t)KNOWN_LOGS_MAX - 1); i++)
        if (l->known->list[i].member != own.member)
            log_claim_encode(b, &l->known->list[i]);
    peers_end(l->args.peers);
    o->told_to[PEER_LANE_MAIN] = own.to;
    o->told_to[PEER_LANE_ENTRIES] = 0; /* The member may have dropped what came before the claim. */
    o->told_changes = l->known->changes;
}

/* Whether another process than the claiming one answers at the member's URLs. */
static bool is_beside(const struct peer_logs *l, const struct log_claim *c)
{
    uint64_t there = peers_process(l->args.peers, c->member);

    return there != 0 && there != c->process;
}

void peer_logs_on_up(struct peer_logs *l, uint64_t id)
{
    struct other *o = l->own != NULL ? get_other(l, id) : NULL;

    if (l->own != NULL)
        l->met = true;
    /* A copy that claimed while the member was out of reach may have the newer connection. */
    if (o != NULL && is_beside(l, &o->claim)) {
        peers_mute(l->args.peers, o->connection, true);
        o->connection = 0;
    }
    if (o != NULL && peers_is_up(l->args.peers, id))
        tell_all(l, o);
}

void peer_logs_tell(struct peer_logs *l, uint64_t id, enum peer_lane lane)
{
    struct other *o = find_other(l, id);
    uint64_t to = wal_durable_batch(disk_wal(l->args.disk));
    struct buf *b;

    forks_tell(l->args.forks, id, lane);
    if (o == NULL || o->told_to[lane] >= to || !peers_is_up(l->args.peers, id))
        return;
    b = peers_begin(l->args.peers, id, lane, PEER_DURABLE);
    if (b == NULL)
        return;
    wire_put_u64(b, to);
    peers_end(l->args.peers);
    o->told_to[lane] = to;
}

/* ---- hearing ---- */

/* A refusal is logged once, however often the member is started. */
static void log_refusal(const struct peer_logs *l, struct other *o)
{
    const struct raftd_member *m = raftd_members_find(l->args.members, o->id);
    const char *name = m != NULL ? m->name : "";

    if (o->refusal_logged)
        return;
    o->refusal_logged = true;
    if (!log_is_refused(o->verdict)) {
        log_error("two processes claim to be member %016" PRIx64 " (%s); ignoring the later one. "
                  "Was a copy of its data directory started?",
                  o->id, name);
        return;
    }
    if (raftd_members_is_sole_voter(l->args.members, o->id)) {
        CLEANUP(freep) char *join = raftd_advice_join(l->args.self, l->args.members);

        log_error(
            "member %016" PRIx64 " (%s), the only voter, has lost writes of which this member "
            "may have the last copy. To keep them, and lose what the voter has accepted since, "
            "stop the voter and restart this member with --force-new-cluster. Otherwise stop all learners that log this, and remove this one (member remove %" PRIx64
            "). %s",
            o->id, name, l->args.self->member_id, join);
        return;
    }
    log_error(
        "member %016" PRIx64 " (%s) came back with %s: it does not vote, and its "
        "acknowledgements do not count. Unless it repairs itself, follow the advice in its log",
        o->id, name,
        o->verdict == LOG_IS_OTHER ? "another log than it had" : "an older copy of its log");
}

/* Returns false if the sender does not count. Its notes on other members are then ignored too. */
static bool take_claim(struct peer_logs *l, const struct peer_frame *f, const struct log_claim *c)
{
    struct other *o = get_other(l, c->member);
    bool is_first, counts;

    if (o == NULL || f->connection < o->connection)
        return false; /* a stranger, or the last words of an earlier process */
    if (is_beside(l, c)) {
        log_refusal(l, o);
        peers_mute(l->args.peers, f->connection, true);
        return false;
    }
    is_first = f->connection > o->connection;
    o->connection = f->connection;
    o->claim = *c;
    o->is_overruled = false;
    o->verdict = known_logs_take(l->known, c);
    counts = !is_refused(o);
    if (o->verdict == LOG_IS_NEW) {
        o->needs = l->known->changes;
        assert(!log_notes_are_durable(l->notes, o->needs)); /* Its promises wait for the note. */
    }
    if (counts)
        o->refusal_logged = false;
    else
        log_refusal(l, o);
    peers_mute(l->args.peers, f->connection, !counts);
    /* The member may have had no log yet when our connection was made. A refused member needs
     * the notes to find out that it has to end. */
    if ((is_first || !counts) && peers_is_up(l->args.peers, o->id))
        tell_all(l, o);
    return counts;
}

/* The member's claim and notes are of another history, so none of them is noted. */
static void overrule(struct peer_logs *l, const struct peer_frame *f, const struct log_claim *c)
{
    struct other *o = get_other(l, c->member);

    peers_mute(l->args.peers, f->connection, true);
    if (o == NULL || f->connection < o->connection || is_beside(l, c))
        return;
    o->connection = f->connection;
    o->verdict = LOG_IS_OTHER; /* until its next claim */
    o->is_overruled = true;
}

/* A member that both sides have met is refused by its log, but one that only the other side has met
 * would bring its entries. A log that no leader has written to may still go either way. */
static bool is_of_second_bootstrap(struct peer_logs *l, const struct log_claim *claims,
                                   size_t count)
{
    const struct log_claim own = own_log_claim(l->own);

    if (!is_written_by_leader(l) || identity_is_in_later_incarnation(disk_identity(l->args.disk)) ||
        !known_logs_are_of_other_history(l->known, &own, claims, count))
        return false;
    if (log_pace_every(&l->other_history_pace, OTHER_HISTORY_LOG_MS, self_now_ms(l->args.self),
                       NULL))
        log_error(
            "member %016" PRIx64 " has another history than this member: hosts without data "
            "have bootstrapped a second cluster with the same IDs. They ignore each other. "
            "Keep the side that has the right data, and replace the members of the other side",
            claims[0].member);
    return true;
}

static void keep_early(struct peer_logs *l, const struct log_claim *c)
{
    for (size_t i = 0; i < ARRAY_LEN(l->early); i++) {
        if (l->early[i].member == 0 || l->early[i].member == c->member) {
            l->early[i] = *c;
            return;
        }
    }
}

/* Two restores of one snapshot have the same incarnation, and a member that joins one of them talks
 * to both. So notes that may be of the other are taken only from the leader, or from the member that
 * this one has joined through. */
static bool takes_notes(const struct peer_logs *l, const struct log_claim *claims, size_t count)
{
    const struct identity *identity = disk_identity(l->args.disk);
    uint64_t from = claims[0].member, sponsor = identity_sponsor(identity);

    if (!identity_is_in_later_incarnation(identity) || from == sponsor || leader_of(l) == from)
        return true;
    for (size_t i = 1; i < count; i++)
        if (known_logs_judge(l->known, &claims[i]) == LOG_IS_OTHER)
            return false;
    return sponsor == 0 || consensus_leader_changes(l->args.consensus) != 0;
}

/* Other marks may be of another bootstrap, unless they are the leader's. A leader therefore repeats its
 * own to a member that has others. */
static bool takes_marks(struct peer_logs *l, const struct log_claim *claims, size_t count)
{
    if (leader_of(l) == claims[0].member || !known_logs_have_other_marks(l->known, claims, count))
        return true;
    if (leader_of(l) == l->args.self->member_id)
        find_other(l, claims[0].member)->told_changes = UINT64_MAX;
    return false;
}

static uint64_t first_mark(const struct log_claim *claims, size_t count)
{
    for (size_t i = 1; i < count; i++)
        if (log_claim_is_mark(&claims[i]))
            return claims[i].log;
    return 0;
}

int peer_logs_on_logs(struct peer_logs *l, const struct peer_header *h, const struct peer_frame *f)
{
    struct log_claim claims[KNOWN_LOGS_MAX];
    size_t count;
    bool with_marks;

    if (log_claims_decode(f->body, claims, &count) != 0 || count == 0 ||
        claims[0].member != h->from)
        return -EBADMSG;
    for (size_t i = 1; i < count; i++) {
        if (claims[i].member != l->args.self->member_id)
            continue;
        if (l->own != NULL && !own_log_hear(l->own, &claims[i], h->from)) {
            overrule(l, f, &claims[0]);
            return 0;
        }
        if (l->own == NULL && claims[i].to >= l->former.to)
            l->former = claims[i]; /* birth/birth.c ends the member when it has the member list. */
    }
    if (l->own == NULL) {
        keep_early(l, &claims[0]);
    } else if (is_of_second_bootstrap(l, claims, count)) {
        overrule(l, f, &claims[0]);
        return 0;
    }
    if (l->own == NULL || !take_claim(l, f, &claims[0]))
        return 0;
    find_other(l, h->from)->mark = first_mark(claims, count);
    with_marks = takes_marks(l, claims, count);
    if (!takes_notes(l, claims, count))
        count = 1;
    for (size_t i = 1; i < count; i++) {
        const struct raftd_member *m = raftd_members_find(l->args.members, claims[i].member);

        if (claims[i].member != l->args.self->member_id && claims[i].member != h->from &&
            (m == NULL || !m->removed) && (with_marks || !log_claim_is_mark(&claims[i])))
            known_logs_hear(l->known, &claims[i]);
    }
    log_notes_save(l->notes);
    return 0;
}

/* Whether a frame of the main or the entries lane is from the process that made the claim. */
static bool is_of_claimant(const struct other *o, const struct peer_header *h,
                           const struct peer_frame *f)
{
    if (h->lane == PEER_LANE_ENTRIES)
        return o->connection != 0 && h->generation == o->claim.process;
    return f->connection == o->connection;
}

int peer_logs_on_durable(struct peer_logs *l, const struct peer_header *h,
                         const struct peer_frame *f)
{
    struct other *o = find_other(l, h->from);
    struct wire_reader reader = wire_reader(f->body);
    uint64_t to = wire_get_u64(&reader);

    if (wire_reader_done(&reader) != 0)
        return -EBADMSG;
    if (o == NULL || !is_of_claimant(o, h, f) || is_refused(o) || to <= o->claim.to)
        return 0;
    assert(o->claim.member == o->id); /* Only a claim makes a member count. */
    o->claim.to = to;
    o->verdict = known_logs_take(l->known, &o->claim);
    return 0;
}

/* ---- verdicts ---- */

bool peer_logs_is_out(const struct peer_logs *l)
{
    return l->own != NULL && own_log_is_refused(l->own);
}

bool peer_logs_had_log(const struct peer_logs *l)
{
    return l->former.log != 0;
}

const struct log_claim *peer_logs_former(const struct peer_logs *l)
{
    return &l->former;
}

const struct log_claim *peer_logs_early_claim(const struct peer_logs *l, uint64_t id)
{
    for (size_t i = 0; i < ARRAY_LEN(l->early); i++)
        if (l->early[i].member == id)
            return &l->early[i];
    return NULL;
}

bool peer_logs_on_lost(struct peer_logs *l, uint64_t id, uint64_t process, uint64_t connection)
{
    struct other *o = l->own != NULL ? get_other(l, id) : NULL;

    if (o == NULL || connection < o->connection || peers_process(l->args.peers, id) != process)
        return false;
    o->verdict = LOG_IS_OLDER; /* until its next claim */
    o->is_overruled = false;
    tell_all(l, o);
    return true;
}

uint64_t peer_logs_known_log(const struct peer_logs *l, uint64_t id)
{
    const struct log_claim *note = l->known != NULL ? known_logs_find(l->known, id) : NULL;

    return note != NULL ? note->log : 0;
}

bool peer_logs_counts(const struct peer_logs *l, const struct peer_header *h,
                      const struct peer_frame *f)
{
    const struct other *o = find_other(l, h->from);

    if (peer_logs_is_out(l) || forks_refuses(l->args.forks, h->from))
        return false;
    if (h->lane == PEER_LANE_ENTRIES && (o == NULL || !is_of_claimant(o, h, f)))
        return false;
    if (o == NULL || (h->lane == PEER_LANE_MAIN && f->connection > o->connection))
        return !peers_is_up(l->args.peers, h->from); /* Its claim follows otherwise. */
    if (h->lane == PEER_LANE_MAIN && f->connection < o->connection)
        return false;
    /* Only Raft messages carry promises, and Raft repeats them. A proposal is sent once, and must
     * not be lost while a slow disk writes the notes. */
    return !is_refused(o) && (f->type != PEER_RAFT || log_notes_are_durable(l->notes, o->needs));
}

bool peer_logs_refuses(const struct peer_logs *l, uint64_t id)
{
    return peer_logs_is_out(l) || is_refused(find_other(l, id)) || forks_refuses(l->args.forks, id);
}

uint64_t peer_logs_refused_count(const struct peer_logs *l)
{
    uint64_t count = 0;

    for (size_t i = 0; i < l->count; i++)
        count += is_refused(&l->others[i]);
    return count;
}

bool peer_logs_knows_none(const struct peer_logs *l)
{
    return l->known == NULL || l->known->count == known_logs_count_marks(l->known);
}

bool peer_logs_may_campaign(const struct peer_logs *l)
{
    return (l->args.self->conf->pre_vote || l->met) && !peer_logs_is_out(l);
}

/* ---- once a second ---- */

static void forget_removed(struct peer_logs *l)
{
    for (size_t i = l->known->count; i > 0; i--) {
        const struct raftd_member *m =
            raftd_members_find(l->args.members, l->known->list[i - 1].member);

        if (m != NULL && m->removed)
            known_logs_forget(l->known, m->id);
    }
}

/* A repair and a replacement both need a quorum. None is left after all disks were rolled back to
 * snapshots of different ages. */
static void advise_without_quorum(struct peer_logs *l)
{
    uint64_t last = wal_info(disk_wal(l->args.disk))->last_index, term = 0;
    size_t refused = 0;
    struct raft_conf conf;
    bool is_lost;

    raftd_members_conf(l->args.members, &conf);
    for (uint32_t i = 0; i < conf.voter_count; i++) {
        const struct other *o = find_other(l, conf.voters[i]);

        refused += is_refused(o) && !o->is_overruled;
    }
    is_lost = conf.voter_count > 1 && 2 * refused >= conf.voter_count && !peer_logs_is_out(l);
    (void)wal_entry_term(disk_wal(l->args.disk), last, &term); /* An empty log has term 0. */
    if (is_lost && !l->quorum_loss_logged)
        log_error(
            "%zu of %" PRIu32 " voters do not have the WAL that this member knows them by, so "
            "it can be part of no quorum. %s. " RAFTD_ADVICE_SURVIVOR,
            refused, conf.voter_count,
            host_or_pod(
                "If they have a leader among themselves, this member may hold "
                "the only copy of some writes: keep its files when you replace it. If not, restart one member with "
                "--force-new-cluster and add the others to it again",
                "If they have a leader among themselves, this member may hold the only copy of some writes: copy its volume before you replace it. If not, " RAFTD_ADVICE_POD_RESCUE),
            term, last);
    l->quorum_loss_logged = is_lost;
}

void peer_logs_tick(struct peer_logs *l)
{
    uint64_t now = self_now_ms(l->args.self);

    if (now < l->tell_at_ms)
        return;
    l->tell_at_ms = now + TELL_MS;
    own_log_tick(l->own);
    forget_removed(l);
    advise_without_quorum(l);
    for (size_t i = l->count; i > 0; i--) {
        struct other *o = &l->others[i - 1];

        if (!peers_has(l->args.peers, o->id))
            *o = l->others[--l->count];
        else if (peers_is_up(l->args.peers, o->id) &&
                 (o->told_changes != l->known->changes || is_refused(o)))
            tell_all(l, o);
        else
            peer_logs_tell(l, o->id, PEER_LANE_MAIN);
    }
    log_notes_save(l->notes);
}
