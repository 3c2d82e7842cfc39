/*
 * Exchanges claims about logs with the other members.
 *
 * On every new connection a member sends its own claim and its notes on the others. It sends the
 * number of its newest durable batch ahead of Raft messages, and once a second. A member's messages
 * do not count until its log has been noted durably. A member with the wrong log is muted and is
 * sent only the notes, which make it end. A process that is not the one that answers at the
 * member's URLs runs on a copy of the data directory, and is muted too.
 */
#include "raftd/logs/peer_logs.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/disk.h"
#include "raftd/logs/known_logs.h"
#include "raftd/logs/log_notes.h"
#include "raftd/logs/own_log.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

enum { TELL_MS = 1000 };

struct other {
    uint64_t id;
    uint64_t connection; /* the newest one on which the member made a claim */
    uint64_t needs;      /* the notes must be durable up to here before it counts */
    struct log_claim claim;
    enum log_verdict verdict;       /* on that claim */
    bool refusal_logged;            /* since the member last counted */
    uint64_t told_to, told_changes; /* as last sent to the member */
};

struct peer_logs {
    struct peer_logs_args args;
    struct log_notes *notes;  /* these three are NULL until this member's log is open */
    struct known_logs *known; /* borrowed from notes */
    struct own_log *own;
    struct other others[PEERS_MAX];
    size_t count;
    uint64_t tell_at_ms;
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

void peer_logs_start(struct peer_logs *l)
{
    l->notes = log_notes_new(&(struct log_notes_args){
        .self = l->args.self,
        .disk = l->args.disk,
        .on_saved = on_saved,
        .user = l,
    });
    l->known = log_notes_known(l->notes);
    l->own = own_log_new(&(struct own_log_args){
        .self = l->args.self,
        .disk = l->args.disk,
        .members = l->args.members,
        .notes = l->notes,
    });
    log_notes_skip_moves(l->notes);
}

void peer_logs_on_members(struct peer_logs *l)
{
    own_log_on_members(l->own);
}

/* ---- telling ---- */

static struct other *find_other(const struct peer_logs *l, uint64_t id)
{
    for (size_t i = 0; i < l->count; i++) {
        if (l->others[i].id == id)
            return (struct other *)&l->others[i];
    }
    return NULL;
}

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
    o->told_to = own.to;
    o->told_changes = l->known->changes;
}

void peer_logs_on_up(struct peer_logs *l, uint64_t id)
{
    struct other *o = l->own != NULL ? get_other(l, id) : NULL;

    if (l->own != NULL)
        l->met = true;
    if (o != NULL && peers_knows_logs(l->args.peers, id))
        tell_all(l, o);
}

void peer_logs_tell(struct peer_logs *l, uint64_t id)
{
    struct other *o = find_other(l, id);
    uint64_t to = wal_durable_batch(disk_wal(l->args.disk));
    struct buf *b;

    if (o == NULL || o->told_to >= to || !peers_knows_logs(l->args.peers, id))
        return;
    b = peers_begin(l->args.peers, id, PEER_LANE_MAIN, PEER_DURABLE);
    if (b == NULL)
        return;
    wire_put_u64(b, to);
    peers_end(l->args.peers);
    o->told_to = to;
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
        log_error("two processes call themselves member %016" PRIx64 " (%s), and the one that was "
                  "there first counts: was a copy of its data directory started?",
                  o->id, name);
        return;
    }
    if (raftd_members_is_sole_voter(l->args.members, o->id)) {
        log_error("member %016" PRIx64 " (%s), the only one that votes, has lost a part of what "
                  "this member has, which cannot follow it any more. Remove this one and add it "
                  "again (member remove %" PRIx64 ")",
                  o->id, name, l->args.self->member_id);
        return;
    }
    log_error("member %016" PRIx64 " (%s) came back with %s: it does not vote, and its "
              "acknowledgements do not count. Unless it repairs itself, remove it and add it again "
              "(member remove %" PRIx64 ")",
              o->id, name,
              o->verdict == LOG_IS_OTHER ? "another log than it had" : "an older copy of its log",
              o->id);
}

/* Whether another process than the claiming one answers at the member's URLs. */
static bool is_beside(const struct peer_logs *l, const struct log_claim *c)
{
    uint64_t there = peers_process(l->args.peers, c->member);

    return there != 0 && there != c->process;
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
    o->verdict = known_logs_take(l->known, c);
    counts = !is_refused(o);
    if (o->verdict == LOG_IS_NEW)
        o->needs = l->known->changes;
    if (counts)
        o->refusal_logged = false;
    else
        log_refusal(l, o);
    peers_mute(l->args.peers, f->connection, !counts);
    /* The member may have had no log yet when our connection was made. A refused member needs
     * the notes to find out that it has to end. */
    if ((is_first || !counts) && peers_knows_logs(l->args.peers, o->id))
        tell_all(l, o);
    return counts;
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

int peer_logs_on_logs(struct peer_logs *l, const struct peer_header *h, const struct peer_frame *f)
{
    struct log_claim claims[KNOWN_LOGS_MAX];
    size_t count;

    if (log_claims_decode(f->body, claims, &count) != 0 || count == 0 ||
        claims[0].member != h->from)
        return -EBADMSG;
    for (size_t i = 1; i < count; i++) {
        if (claims[i].member != l->args.self->member_id)
            continue;
        if (l->own != NULL)
            own_log_hear(l->own, &claims[i], h->from);
        else if (claims[i].to >= l->former.to)
            l->former = claims[i]; /* birth/birth.c ends the member when it has the member list. */
    }
    if (l->own == NULL)
        keep_early(l, &claims[0]);
    if (l->own == NULL || !take_claim(l, f, &claims[0]))
        return 0;
    for (size_t i = 1; i < count; i++) {
        const struct raftd_member *m = raftd_members_find(l->args.members, claims[i].member);

        if (claims[i].member != l->args.self->member_id && claims[i].member != h->from &&
            (m == NULL || !m->removed))
            known_logs_hear(l->known, &claims[i]);
    }
    log_notes_save(l->notes);
    return 0;
}

int peer_logs_on_durable(struct peer_logs *l, const struct peer_header *h,
                         const struct peer_frame *f)
{
    struct other *o = find_other(l, h->from);
    struct wire_reader reader = wire_reader(f->body);
    uint64_t to = wire_get_u64(&reader);

    if (wire_reader_done(&reader) != 0)
        return -EBADMSG;
    if (o == NULL || o->connection != f->connection || is_refused(o) || to <= o->claim.to)
        return 0;
    o->claim.to = to;
    o->verdict = known_logs_take(l->known, &o->claim);
    return 0;
}

/* ---- verdicts ---- */

bool peer_logs_is_out(const struct peer_logs *l)
{
    return own_log_is_refused(l->own);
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
    tell_all(l, o);
    return true;
}

bool peer_logs_counts(const struct peer_logs *l, const struct peer_header *h,
                      const struct peer_frame *f)
{
    const struct other *o = find_other(l, h->from);

    if (l->own != NULL && peer_logs_is_out(l))
        return false;
    if (o == NULL || (h->lane == PEER_LANE_MAIN && f->connection > o->connection))
        return !peers_knows_logs(l->args.peers, h->from); /* Its claim follows otherwise. */
    if (h->lane == PEER_LANE_MAIN && f->connection < o->connection)
        return false;
    return !is_refused(o) && log_notes_are_durable(l->notes, o->needs);
}

bool peer_logs_refuses(const struct peer_logs *l, uint64_t id)
{
    return peer_logs_is_out(l) || is_refused(find_other(l, id));
}

uint64_t peer_logs_refused_count(const struct peer_logs *l)
{
    uint64_t count = 0;

    for (size_t i = 0; i < l->count; i++)
        count += is_refused(&l->others[i]);
    return count;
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

void peer_logs_tick(struct peer_logs *l)
{
    uint64_t now = self_now_ms(l->args.self);

    if (now < l->tell_at_ms)
        return;
    l->tell_at_ms = now + TELL_MS;
    own_log_tick(l->own);
    forget_removed(l);
    for (size_t i = l->count; i > 0; i--) {
        struct other *o = &l->others[i - 1];

        if (!peers_has(l->args.peers, o->id))
            *o = l->others[--l->count];
        else if (peers_knows_logs(l->args.peers, o->id) &&
                 (o->told_changes != l->known->changes || is_refused(o)))
            tell_all(l, o);
        else
            peer_logs_tell(l, o->id);
    }
    log_notes_save(l->notes);
}
