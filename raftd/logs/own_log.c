/*
 * Decides whether an accusing member is believed, and ends this member if so.
 *
 * The only voter is believed over its learners, because no other member could decide what was
 * promised. But an old copy of a log may date from before the other members joined, so an accuser
 * that the log has never heard of is believed in any case.
 */
#include "raftd/logs/own_log.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/url.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/disk.h"
#include "raftd/logs/known_logs.h"
#include "raftd/logs/log_notes.h"
#include "raftd/logs/repair_rules.h"
#include "raftd/members/table.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

enum {
    LAST_WORDS_MS = 1000,              /* gives the other members time to log the refusal too */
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
    bool learner_logged;
};

/* Judges the log by this member's own notes, which remember an earlier refusal. */
static void judge_at_start(struct own_log *o)
{
    const struct raftd_self *self = o->args.self;
    uint64_t durable = wal_durable_batch(disk_wal(o->args.disk));

    o->claim = (struct log_claim){.member = self->member_id,
                                  .log = log_number(disk_wal(o->args.disk)),
                                  .process = self->process,
                                  .from = self->conf->unsafe_no_fsync ? 0 : durable,
                                  .to = durable};
    o->verdict = known_logs_judge(log_notes_known(o->args.notes), &o->claim);
    o->end_at_ms = self_now_ms(self) + LAST_WORDS_MS;
    if (log_is_refused(o->verdict) && !self->conf->force_new_cluster)
        return;
    /* The right disk is back, or the operator insists on this one. */
    known_logs_forget(log_notes_known(o->args.notes), o->claim.member);
    o->verdict = LOG_IS_KNOWN;
}

struct own_log *own_log_new(const struct own_log_args *args)
{
    struct own_log *o = xcalloc(1, sizeof(*o));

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
    return claim;
}

bool own_log_is_refused(const struct own_log *o)
{
    return log_is_refused(o->verdict);
}

/* ---- accusations ---- */

static bool may_accuse(const struct own_log *o, uint64_t id)
{
    return !o->args.self->conf->force_new_cluster &&
           (!raftd_members_is_sole_voter(o->args.members, o->args.self->member_id) ||
            raftd_members_find(o->args.members, id) == NULL);
}

/* Without this note, enough restarts would make an older copy as long as the others remember it. */
static void note_older(struct own_log *o)
{
    struct log_claim own = o->accuser_knows;

    own.to = MAX(own.to, wal_newest_batch(disk_wal(o->args.disk)) + UNDER_WAY);
    known_logs_forget(log_notes_known(o->args.notes), own.member);
    known_logs_hear(log_notes_known(o->args.notes), &own);
    log_notes_save(o->args.notes);
}

static void believe(struct own_log *o)
{
    log_error("member %016" PRIx64 " knows another log of this member%s", o->accuser,
              o->verdict == LOG_IS_OTHER
                  ? " (if this one was restored from a snapshot, members of the "
                    "cluster before must not run any more)"
                  : "");
    o->end_at_ms = self_now_ms(o->args.self);
    /* A sole voter ends at once: it would go on executing writes that the others never see. */
    if (!raftd_members_is_sole_voter(o->args.members, o->args.self->member_id))
        o->end_at_ms += LAST_WORDS_MS;
    if (o->verdict == LOG_IS_OLDER)
        note_older(o);
    own_log_tick(o);
}

static void disbelieve(struct own_log *o)
{
    if (!o->learner_logged)
        log_warn("member %016" PRIx64 " has more than the log of this member, the only one that "
                 "votes, and cannot follow it: remove it and add it again (member remove %" PRIx64
                 ")",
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

void own_log_hear(struct own_log *o, const struct log_claim *known, uint64_t from)
{
    enum log_verdict verdict;

    o->claim.to = wal_newest_batch(disk_wal(o->args.disk));
    verdict = known_logs_judge_own(known, &o->claim);
    if (!log_is_refused(verdict) || log_is_refused(o->verdict))
        return;
    o->verdict = verdict;
    o->accuser = from;
    o->accuser_knows = *known;
    if (o->has_members)
        judge(o);
}

void own_log_on_members(struct own_log *o)
{
    o->has_members = true;
    if (log_is_refused(o->verdict) && o->accuser != 0)
        judge(o);
}

/* ---- ending ---- */

/* An older copy has lost promises just as a corrupt log has, and is repaired in the same way. The
 * directory of a sole voter may hold writes that no other member has. */
static bool is_repairable(const struct own_log *o)
{
    const struct log_claim *note = known_logs_find(log_notes_known(o->args.notes), o->claim.member);

    return o->verdict == LOG_IS_OLDER && note != NULL && rejoin_can_succeed(note) &&
           !raftd_members_is_sole_voter(o->args.members, o->claim.member);
}

void own_log_tick(struct own_log *o)
{
    if (!log_is_refused(o->verdict) || !o->has_members || log_notes_is_saving(o->args.notes))
        return;
    if (is_repairable(o))
        disk_report_corruption(o->args.disk,
                               "it is an older copy or has lost its end, as other members know "
                               "of writes that it lacks");
    if (self_now_ms(o->args.self) >= o->end_at_ms)
        own_log_end_member(o->args.self, o->args.members,
                           o->verdict == LOG_IS_OTHER ? "has lost its log"
                                                      : "has an older copy of its log");
}

/* Returns a client URL at which the operator can change the membership. */
static char *others_endpoint(const struct raftd_members *members, uint64_t self)
{
    for (size_t i = 0; i < members->count; i++) {
        const struct raftd_member *m = &members->list[i];

        if (m->id != self && !m->removed && m->client_urls[0] != '\0')
            return xstrndup(m->client_urls, strcspn(m->client_urls, ","));
    }
    return xstrdup("URL_OF_ANOTHER_MEMBER");
}

/* The supervisor recognises "may not vote" and lets the member end (supervisor/child.c). */
NORETURN void own_log_end_member(const struct raftd_self *self, const struct raftd_members *members,
                                 const char *what)
{
    uint64_t id = self->member_id;
    CLEANUP(freep) char *endpoint = others_endpoint(members, id);
    CLEANUP(freep) char *urls = url_list_join(&self->advertise_urls);

    daemon_fatal(self->daemon,
                 "member %" PRIx64 " %s, and may not vote without what it had. Type: conclavectl "
                 "--endpoints=%s member remove %" PRIx64 "; conclavectl --endpoints=%s member add "
                 "%s --peer-urls=%s; rm -r %s/member%s%s; then start it again with "
                 "initial-cluster-state existing",
                 id, what, endpoint, id, endpoint, self->name, urls, self->conf->data_dir,
                 *self->conf->wal_dir != '\0' ? " " : "", self->conf->wal_dir);
}
