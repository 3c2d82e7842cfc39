/*
 * Decides whether an accusing member is believed, and ends this member if so.
 *
 * The only voter is believed over its learners, because no other member could decide what was
 * promised. But an old copy of a log may date from before the other members joined, so an accuser
 * that the log has never heard of is believed in any case.
 */
#include "raftd/logs/own_log.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/identity/identity.h"
#include "raftd/logs/forks.h"
#include "raftd/logs/known_logs.h"
#include "raftd/logs/log_notes.h"
#include "raftd/logs/repair_rules.h"
#include "raftd/advice.h"
#include "raftd/members/table.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

enum {
    LAST_WORDS_MS = 1000, /* gives the other members time to log the refusal too */
    OVERRULED_LOG_MS = 60000,
    UNDER_WAY = 2 * RAFTD_READIES_MAX, /* more batches than the core may still have written */
};

struct own_log {
    struct own_log_args args;
    struct log_claim claim;
    bool has_members;         /* the member table is loaded */
    enum log_verdict verdict; /* on `claim`, by the notes of others */
    uint64_t accuser; /* the first member to refuse it; 0: an earlier process noted the refusal */
    struct log_claim accuser_knows;
    uint64_t end_at_ms;
    uint64_t noted_changes; /* of the notes, when the refusal was added to them */
    bool learner_logged;
    struct log_pace overruled_pace;
};

static bool is_forcing(const struct own_log *o)
{
    return identity_is_forcing(disk_identity(o->args.disk));
}

/* Judges the log by this member's own notes, which remember an earlier refusal. */
static void judge_at_start(struct own_log *o)
{
    const struct raftd_self *self = o->args.self;
    uint64_t durable = wal_durable_batch(disk_wal(o->args.disk));

    o->claim = (struct log_claim){.member = self->member_id,
                                  .log = wal_number(disk_wal(o->args.disk)),
                                  .process = self->process,
                                  .from = self->conf->unsafe_no_fsync ? 0 : durable,
                                  .to = durable};
    o->verdict = known_logs_judge(log_notes_known(o->args.notes), &o->claim);
    o->end_at_ms = self_now_ms(self) + LAST_WORDS_MS;
    if (log_is_refused(o->verdict) && !is_forcing(o))
        return;
    /* The right disk is back, or the operator insists on this one. */
    known_logs_forget(log_notes_known(o->args.notes), o->claim.member);
    o->verdict = LOG_IS_KNOWN;
}

struct own_log *own_log_new(const struct own_log_args *args)
{
    struct own_log *o = xcalloc(1, sizeof(*o));

    assert(disk_wal(args->disk) != NULL);
    o->args = *args;
    judge_at_start(o);
    return o;
}

void own_log_free(struct own_log *o)
{
    free(o);
}

struct log_claim own_log_claim(const struct own_log *o)
{
    struct log_claim claim = o->claim;

    claim.to = wal_durable_batch(disk_wal(o->args.disk));
    assert(claim.to >= claim.from); /* A durable batch is never taken back. */
    return claim;
}

bool own_log_is_refused(const struct own_log *o)
{
    return o != NULL && log_is_refused(o->verdict);
}

/* ---- accusations ---- */

static bool is_sole_voter(const struct own_log *o)
{
    return raftd_members_is_sole_voter(o->args.members, o->args.self->member_id);
}

static bool may_accuse(const struct own_log *o, uint64_t id)
{
    return !is_sole_voter(o) || raftd_members_find(o->args.members, id) == NULL;
}

/* Returns why an accuser is the one that does not belong, or NULL. A member that a quorum refuses
 * loses its leader, and believes the accusation when it is repeated. */
static const char *why_overruled(const struct own_log *o, enum log_verdict verdict, uint64_t from)
{
    const struct raft *raft = consensus_raft(o->args.consensus);
    uint64_t leader = raft != NULL ? raft_leader(raft) : 0;

    if (verdict == LOG_IS_OTHER && identity_is_restored(disk_identity(o->args.disk)))
        return "this member was restored and that one was not, or not at the same time";
    if (leader != 0 && leader != from && !is_sole_voter(o))
        return "a quorum works with this member";
    return NULL;
}

/* An election may be under way. A start with an older copy does not wait for it, because that
 * leads to a repair and not to an exit, and the copy must not win. */
static bool may_find_leader(const struct own_log *o, enum log_verdict verdict)
{
    const struct consensus *c = o->args.consensus;
    const struct raft *raft = consensus_raft(c);

    return o->args.members->count != 0 && !is_sole_voter(o) &&
           (raft == NULL || raft_leader(raft) == 0) && !consensus_lacks_quorum(c) &&
           (verdict == LOG_IS_OTHER || consensus_leader_changes(c) != 0);
}

/* Without this note, enough restarts would make an older copy as long as the others remember it. */
static void note_older(struct own_log *o)
{
    struct log_claim own = o->accuser_knows;

    own.to = MAX(own.to, wal_newest_batch(disk_wal(o->args.disk)) + UNDER_WAY);
    known_logs_forget(log_notes_known(o->args.notes), own.member);
    known_logs_hear(log_notes_known(o->args.notes), &own);
    o->noted_changes = log_notes_known(o->args.notes)->changes;
    log_notes_save(o->args.notes);
}

static void believe(struct own_log *o)
{
    assert(log_is_refused(o->verdict));
    assert(o->has_members);
    assert(!is_forcing(o));
    log_error(
        "member %016" PRIx64 " knows another log of this member%s", o->accuser,
        o->verdict == LOG_IS_OTHER && is_sole_voter(o)
            ? ". If this member was restored on purpose, that one is from before the restore: "
              "stop it, start this one again, and ignore the advice below"
            : "");
    o->end_at_ms = self_now_ms(o->args.self);
    /* A sole voter ends at once: it would go on executing writes that the others never see. */
    if (!is_sole_voter(o))
        o->end_at_ms += LAST_WORDS_MS;
    if (o->verdict == LOG_IS_OLDER)
        note_older(o);
    own_log_tick(o);
}

static void disbelieve(struct own_log *o)
{
    assert(is_sole_voter(o));
    if (!o->learner_logged)
        log_warn("member %016" PRIx64 " has writes that this member, the only voter, has lost, and "
                 "cannot follow it. Its log says how to keep them, and how to replace it (member "
                 "remove %" PRIx64 ")",
                 o->accuser, o->accuser);
    o->learner_logged = true;
    o->verdict = LOG_IS_KNOWN;
}

static void judge(struct own_log *o)
{
    if (may_accuse(o, o->accuser))
        believe(o);
    else
        disbelieve(o);
}

bool own_log_hear(struct own_log *o, const struct log_claim *known, uint64_t from)
{
    const struct raftd_member *accuser = raftd_members_find(o->args.members, from);
    enum log_verdict verdict;
    const char *why;

    assert(known->member == o->claim.member);
    o->claim.to = wal_newest_batch(disk_wal(o->args.disk));
    verdict = known_logs_judge_own(known, &o->claim);
    if (!log_is_refused(verdict) ||
        (log_is_refused(o->verdict) && (o->has_members || o->accuser == 0)))
        return true;
    if (is_forcing(o) || (accuser != NULL && accuser->removed))
        return false;
    why = why_overruled(o, verdict, from);
    if (why != NULL) {
        if (log_pace_every(&o->overruled_pace, OVERRULED_LOG_MS, self_now_ms(o->args.self), NULL))
            log_error("member %016" PRIx64 " knows another log of this member, but %s. They ignore "
                      "each other. Keep the side that has the right data, and replace the members "
                      "of the other side. Copy their data first",
                      from, why);
        return false;
    }
    if (o->has_members && may_find_leader(o, verdict))
        return false;
    o->verdict = verdict;
    o->accuser = from;
    o->accuser_knows = *known;
    if (o->has_members)
        judge(o);
    return o->has_members;
}

void own_log_on_members(struct own_log *o)
{
    o->has_members = true;
    if (log_is_refused(o->verdict) && o->accuser != 0) {
        const struct log_claim known = o->accuser_knows;

        o->verdict = LOG_IS_KNOWN;
        own_log_hear(o, &known, o->accuser);
    }
}

/* ---- ending ---- */

/* An older copy has lost promises just as a corrupt log has, and is repaired in the same way. The
 * directory of a sole voter may hold writes that no other member has. */
static bool is_repairable(const struct own_log *o)
{
    const struct log_claim *note = known_logs_find(log_notes_known(o->args.notes), o->claim.member);

    return o->verdict == LOG_IS_OLDER && note != NULL && rejoin_can_succeed(note) &&
           !is_sole_voter(o);
}

static void begin_repair(struct own_log *o)
{
    forks_save_claim(o->args.forks); /* The copy may have acknowledged writes in a fork. */
    disk_report_corruption(o->args.disk, "it is an older copy or has lost its end, as other "
                                         "members know of writes that it lacks");
}

void own_log_tick(struct own_log *o)
{
    if (!log_is_refused(o->verdict) || !o->has_members || log_notes_is_saving(o->args.notes))
        return;
    /* The next process must know of the refusal. */
    assert(log_notes_are_durable(o->args.notes, o->noted_changes));
    if (is_repairable(o))
        begin_repair(o);
    else if (self_now_ms(o->args.self) >= o->end_at_ms)
        own_log_end_member(o->args.self, o->args.members,
                           o->verdict == LOG_IS_OTHER ? "has lost its log"
                                                      : "has an older copy of its log");
}

NORETURN void own_log_end_member(const struct raftd_self *self, const struct raftd_members *members,
                                 const char *what)
{
    CLEANUP(freep) char *advice = raftd_advice_replace(self, members);

    daemon_exit(self->daemon, DAEMON_EXIT_NO_VOTE,
                "member %" PRIx64 " %s, and may not vote without what it had. %s", self->member_id,
                what, advice);
}

/* Terms only grow along a log, so no leader has a later term at or below the commit index, unless a
 * majority has forgotten what it acknowledged. */
static bool contradicts(const struct raft_msg *m, raft_index commit, raft_term committed)
{
    raft_term theirs;
    size_t count;

    if (m->type == RAFT_MSG_READ_INDEX_RESP)
        return m->term > committed; /* A read index is an entry of the leader's own term. */
    count = MIN(m->entry_count, commit - m->log_index);
    theirs = count != 0 ? m->entries[count - 1]->term : m->log_term;
    return m->log_index + count == commit ? theirs != committed : theirs > committed;
}

/* The core would take such an append for a repeated one, and this member would serve reads from a
 * history that the others do not have. */
void own_log_check_leader(const struct raftd_self *self, const struct raftd_members *members,
                          const struct raft *raft, const struct raft_msg *m)
{
    const struct raftd_member *sender;
    struct raft_status status;
    raft_term committed;
    char *advice;

    if ((m->type != RAFT_MSG_APPEND && m->type != RAFT_MSG_READ_INDEX_RESP) ||
        m->term < raft_get_term(raft))
        return;
    raft_get_status(raft, &status);
    if (status.commit_index == 0 || m->log_index > status.commit_index ||
        raft_log_term(raft, status.commit_index, &committed) != 0 ||
        !contradicts(m, status.commit_index, committed))
        return;
    sender = raftd_members_find(members, m->from);
    if (sender == NULL || sender->removed)
        return;
    advice = raftd_advice_replace(self, members);
    daemon_exit(
        self->daemon, DAEMON_EXIT_CORRUPT,
        "the leader %" PRIx64 " lacks entries up to %" PRIu64 " that were committed here, as "
        "after a rollback of the other members' disks, or of this one's. This member may have the last copy "
        "of those writes. To keep them, and lose what the others have accepted since, stop "
        "the others and start this member with --force-new-cluster%s. %s",
        m->from, status.commit_index, RAFTD_ADVICE_POD_FORCE, advice);
}
