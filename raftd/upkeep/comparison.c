/* Proposes CONTENTS entries with a growing pause, and counts the members that report each hash. */
#include "raftd/upkeep/comparison.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/datadir/member_files.h"
#include "lib/datadir/uncompared.h"
#include "lib/log/log.h"
#include "lib/proto/cluster_version.h"
#include "lib/proto/entry.h"
#include "lib/proto/recovery.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/macros.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"
#include "raftd/advice.h"
#include "raftd/keyspace/differences.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/links/stored_link.h"
#include "raftd/members/table.h"
#include "raftd/peer/peer_msg.h"
#include "raftd/peer/peers.h"
#include "raftd/requests/proposer.h"
#include "raftd/self.h"
#include "raftd/upkeep/corruption.h"

enum { BACKGROUND_PAUSE_MS = 5000, DOUBLINGS_MAX = 8 };

struct comparison {
    struct comparison_args args;
    char *path; /* of DATA_UNCOMPARED */
    bool is_due, is_awaited;
    bool
        is_original; /* The keyspace at the start had served, and was neither confirmed nor a copy. */
    bool is_restored;               /* The awaited comparison is that of the chain hashes. */
    struct proto_recovery recovery; /* is proposed before that, unless its revision is 0 */
    uint64_t recovered_ms;          /* when that was applied */
    uint64_t replaced_index; /* Those up to this one may be of a keyspace that was replaced. */
    uint64_t reported_index; /* of the last comparison without a majority */
    uint64_t backed_index;   /* of the last one in which this member had a majority */
    size_t up_count;         /* of the members that were up when a proposal was last considered */
    uint64_t agreed_ms;      /* since when a majority with the copies has agreed; 0: none has */
    uint64_t paused_ms;      /* when the pause before the next proposal began */
    unsigned int attempts;
    uint64_t unsettled_ms;  /* since when the contents have had a difference; 0: they have none */
    uint64_t dispute_ms;    /* since when the fingerprints have been disputed; 0: they are not */
    uint64_t dispute_index; /* The dispute is reported if it lasts up to this entry. */
    bool is_dispute_reported;
};

/* What the members have reported about one entry. */
struct tally {
    size_t members, voters;
    size_t up, reading, answered; /* Only members that are up count. */
    size_t same, same_voters;     /* with the hash in question */
    size_t copies, copy_voters;   /* among those */
    size_t different, different_voters;
    size_t learner_copies;     /* with any hash */
    size_t missing, unstarted; /* Both are down. The latter are learners that have never started. */
};

struct comparison *comparison_new(const struct comparison_args *args)
{
    struct comparison *c = xcalloc(1, sizeof(*c));
    CLEANUP(freep) char *text = finding_read(args->member_dir, DATA_UNCOMPARED);
    CLEANUP(freep) char *copied = finding_read(args->member_dir, DATA_COPIED);

    c->args = *args;
    c->path = xasprintf("%s/" DATA_UNCOMPARED, args->member_dir);
    hashes_note_copy(args->hashes, copied != NULL);
    c->is_due = text != NULL || copied != NULL;
    c->is_restored = text != NULL && starts_with(text, UNCOMPARED_RESTORE);
    c->recovery = uncompared_parse_recovery(text);
    hashes_withhold(args->hashes, c->recovery.revision != 0);
    c->is_awaited = c->is_restored || (text != NULL && strcmp(text, UNCOMPARED_MIGRATION) == 0);
    c->is_original = text != NULL && copied == NULL && !c->is_awaited;
    if (c->is_awaited)
        log_info("this member was %s, and serves once a majority has the same contents",
                 c->is_restored ? "restored" : "migrated");
    return c;
}

void comparison_free(struct comparison *c)
{
    if (c == NULL)
        return;
    free(c->path);
    free(c);
}

/* ---- counting ---- */

static bool is_up(const struct comparison *c, uint64_t id)
{
    return id == c->args.self->member_id || peers_is_up(c->args.peers, id);
}

static bool is_copy(const struct comparison *c)
{
    return hashes_is_copy(c->args.hashes, c->args.self->member_id);
}

static void add_member(const struct comparison *c, struct tally *t, const struct raftd_member *m,
                       bool has_answered, bool is_same)
{
    bool is_same_copy = is_same && hashes_is_copy(c->args.hashes, m->id);
    bool is_unstarted = m->is_learner && !has_answered && (m->name == NULL || m->name[0] == '\0');

    t->members++;
    t->voters += !m->is_learner;
    t->same += is_same;
    t->same_voters += is_same && !m->is_learner;
    t->copies += is_same_copy;
    t->copy_voters += is_same_copy && !m->is_learner;
    t->learner_copies += m->is_learner && hashes_is_copy(c->args.hashes, m->id);
    t->different += has_answered && !is_same;
    t->different_voters += has_answered && !is_same && !m->is_learner;
    t->up += is_up(c, m->id);
    t->missing += !is_up(c, m->id) && !is_unstarted;
    t->unstarted += !is_up(c, m->id) && is_unstarted;
    t->answered += has_answered && is_up(c, m->id);
}

/* This member counts for its own hash even before it has one, since it may need no other. */
static struct tally count(const struct comparison *c, struct proto_contents wanted)
{
    struct tally t = {0};

    for (size_t i = 0; i < c->args.members->count; i++) {
        const struct raftd_member *m = &c->args.members->list[i];
        struct proto_contents told = hashes_contents_of(c->args.hashes, m->id);
        bool is_self = m->id == c->args.self->member_id;
        bool is_same =
            told.index == wanted.index && told.hash == wanted.hash && (is_self || told.hash != 0);

        if (m->removed)
            continue;
        add_member(c, &t, m, told.index == wanted.index && told.hash != 0, is_same);
        t.reading += is_up(c, m->id) && told.index != 0 && told.hash == 0;
    }
    return t;
}

static struct tally count_chains(const struct comparison *c)
{
    struct tally t = {0};

    for (size_t i = 0; i < c->args.members->count; i++) {
        const struct raftd_member *m = &c->args.members->list[i];
        bool is_same = m->id == c->args.self->member_id ||
                       hashes_chain_agrees(c->args.hashes, m->id, c->replaced_index);

        if (!m->removed)
            add_member(c, &t, m, is_same || hashes_differs_since(c->args.hashes, m->id) != 0,
                       is_same);
    }
    return t;
}

/* The voters break a tie, so that an absent learner stops no migration. */
static bool is_majority(const struct comparison *c, struct tally t)
{
    return t.same * 2 > t.members ||
           (c->is_due && t.same * 2 == t.members && t.same_voters * 2 > t.voters);
}

static struct tally without_copies(struct tally t)
{
    t.members -= t.learner_copies;
    t.same -= t.copies;
    t.same_voters -= t.copy_voters;
    return t;
}

static bool is_confirmed_by(const struct comparison *c, struct tally t)
{
    return t.same + t.unstarted == t.members || is_majority(c, without_copies(t));
}

bool comparison_is_lost(const struct comparison *c)
{
    struct proto_contents own = hashes_contents_of(c->args.hashes, c->args.self->member_id);

    for (size_t i = 0; own.hash != 0 && i < c->args.members->count; i++) {
        struct proto_contents told =
            hashes_contents_of(c->args.hashes, c->args.members->list[i].id);

        if (told.index == own.index && told.hash != 0 && told.hash != own.hash &&
            is_majority(c, without_copies(count(c, told))))
            return true;
    }
    return false;
}

bool comparison_is_awaited(const struct comparison *c)
{
    return c->is_awaited;
}

bool comparison_began_with_original(const struct comparison *c)
{
    return c->is_original;
}

enum peer_comparison comparison_progress(const struct comparison *c)
{
    if (c->is_awaited)
        return c->is_restored ? PEER_COMPARISON_RESTORED : PEER_COMPARISON_MIGRATED;
    return c->is_due ? PEER_COMPARISON_DUE : PEER_COMPARISON_DONE;
}

/* ---- acting ---- */

/* A copy serves only when its source would, and when this member would have. */
int comparison_on_copy(struct comparison *c, enum peer_comparison senders, uint64_t index)
{
    bool is_restored = c->is_awaited ? c->is_restored : senders == PEER_COMPARISON_RESTORED;
    bool is_awaited = c->is_awaited || is_restored || senders == PEER_COMPARISON_MIGRATED;
    const char *text = is_restored ? UNCOMPARED_RESTORE : UNCOMPARED_MIGRATION;
    bool sync = !c->args.self->conf->unsafe_no_fsync;
    int r;

    c->replaced_index = index - 1;
    r = finding_write(c->args.member_dir, DATA_COPIED, "", sync);
    if (r == 0 && is_awaited && !c->is_awaited)
        r = atomic_file_write(c->path, bytes_str(text), 0600, sync);
    if (r != 0) {
        log_error("cannot write to %s: %s", c->args.member_dir, strerror(-r));
        return r;
    }
    log_info("the received keyspace has yet to be compared, so it counts for no majority");
    hashes_note_copy(c->args.hashes, true);
    c->is_due = true;
    c->is_awaited = is_awaited;
    c->is_restored = is_restored;
    c->attempts = 0;
    c->agreed_ms = c->reported_index = 0;
    return 0;
}

static void postpone(struct comparison *c)
{
    c->paused_ms = self_now_ms(c->args.self);
    c->attempts = 0;
}

/* If a crash of the host brings the text back, the members only compare again. */
static void begin_serving(struct comparison *c, struct tally t)
{
    log_info("%zu of %zu members have the contents of this one, %zu of them as copies; the "
             "comparison continues in the background",
             t.same, t.members, t.copies);
    c->is_awaited = c->is_restored = false;
    if (truncate(c->path, 0) != 0)
        log_warn("cannot empty %s: %s", c->path, strerror(errno));
    postpone(c);
}

/* Likewise if it brings the files back. */
static void finish(struct comparison *c, struct tally t)
{
    if (t.members > 1)
        log_info("%zu of %zu members have the contents of this one", t.same, t.members);
    c->is_due = c->is_awaited = c->is_restored = c->is_original = false;
    hashes_note_copy(c->args.hashes, false);
    finding_remove(c->args.member_dir, DATA_COPIED);
    finding_remove(c->args.member_dir, DATA_UNCOMPARED);
}

/* Whether only copies stand between this member and a majority, and nobody has contradicted it. Members
 * that are up get an election timeout to begin reading, since they may never respond. */
static bool is_undisputed(struct comparison *c, struct tally t)
{
    uint64_t now = self_now_ms(c->args.self);

    if (!is_majority(c, t) || t.different > 0 || c->reported_index != 0) {
        c->agreed_ms = 0;
        return false;
    }
    if (c->agreed_ms == 0 || t.reading > 0)
        c->agreed_ms = now;
    return t.answered == t.up || now - c->agreed_ms >= c->args.self->conf->election_ms;
}

/* Returns whether the contents are confirmed. A copy remains one until its fingerprint is too, or it
 * could decide between the fingerprints of others. Chain hashes confirm no copy. */
static bool conclude(struct comparison *c, struct tally t)
{
    bool is_confirmed = is_confirmed_by(c, t);

    if (is_confirmed && (!is_copy(c) || t.voters == 1 ||
                         (!c->is_restored && hashes_fingerprint_is_confirmed(c->args.hashes))))
        finish(c, t);
    else if (c->is_awaited && (is_confirmed || is_undisputed(c, t)))
        begin_serving(c, t);
    return is_confirmed;
}

static void report_no_majority(struct comparison *c, struct tally t, uint64_t index)
{
    c->reported_index = index;
    log_error(
        "as of entry %" PRIu64 ", only %zu of %zu members have the contents of this one, and "
        "no majority has others; unconfirmed copies do not count. %s start the "
        "member whose data is right with force-new-cluster, disarm any CORRUPT alarm, and replace the others%s",
        index, t.same - t.copies, t.members,
        t.up < t.members ? "Start the missing members, or" : "Stop all members,",
        RAFTD_ADVICE_POD_CHOOSE);
    if (!c->is_awaited && t.different_voters > 0 &&
        raftd_member_is_voter(raftd_members_find(c->args.members, c->args.self->member_id)))
        corruption_raise_alarm(c->args.corruption, c->args.self->member_id);
}

/* A member that has just been migrated may yet publish its client URLs, so the dispute has to last. */
static void report_dispute(struct comparison *c)
{
    uint64_t index = hashes_disputed_index(c->args.hashes), now = self_now_ms(c->args.self);
    struct tally t;

    if (index == 0 || c->is_awaited) {
        c->dispute_ms = 0;
        c->is_dispute_reported = false;
        return;
    }
    t = count(c, (struct proto_contents){0});
    if (c->dispute_ms == 0 || t.reading > 0)
        c->dispute_ms = now;
    if (now - c->dispute_ms < BACKGROUND_PAUSE_MS)
        c->dispute_index = MAX(index, feed_applied_index(c->args.feed));
    if (now - c->dispute_ms < BACKGROUND_PAUSE_MS || index < c->dispute_index ||
        c->is_dispute_reported)
        return;
    c->is_dispute_reported = true;
    differences_note(c->args.differences, DIFFERENCE_FINGERPRINT, index);
    differences_refuse(c->args.differences, DIFFERENCE_FINGERPRINT);
    log_error("as of entry %" PRIu64 ", the voters differ in their permissions, leases or other "
              "metadata, and no majority agrees; unconfirmed copies do not count. Stop "
              "all members, start the member whose data is right with force-new-cluster, disarm "
              "the alarm, and replace the others%s",
              index, RAFTD_ADVICE_POD_CHOOSE);
    corruption_raise_alarm(c->args.corruption, c->args.self->member_id);
}

static bool is_unsettled(const struct comparison *c)
{
    return differences_index(c->args.differences, DIFFERENCE_CONTENTS) != 0;
}

/* Learners cannot stop voters that agree. Nor does another member's comparison stop a confirmed one while
 * an absent voter may decide, unless the operator has asked for checks: it is that member which then
 * does not serve. A member that is connected may be under repair, and is not awaited for long. */
static void judge_difference(struct comparison *c, struct proto_contents own)
{
    uint64_t now = self_now_ms(c->args.self);
    struct tally t;

    if (!is_unsettled(c))
        c->unsettled_ms = 0;
    if (own.hash == 0 || own.index <= MAX(c->replaced_index, c->backed_index))
        return;
    t = count(c, own);
    if (is_confirmed_by(c, t) || t.same_voters == t.voters ||
        without_copies(t).same_voters * 2 > t.voters) {
        c->backed_index = own.index;
        differences_settle(c->args.differences, DIFFERENCE_CONTENTS, own.index);
        return;
    }
    if (t.different_voters > 0 && !is_unsettled(c) &&
        (c->is_due || c->args.self->conf->corrupt_check_ns != 0 ||
         t.same_voters + t.different_voters == t.voters))
        differences_note(c->args.differences, DIFFERENCE_CONTENTS, own.index);
    if (!is_unsettled(c) || comparison_is_lost(c))
        return;
    if (c->unsettled_ms == 0)
        c->unsettled_ms = now;
    if (t.answered == t.up || (t.reading == 0 && now - c->unsettled_ms >= BACKGROUND_PAUSE_MS))
        differences_refuse(c->args.differences, DIFFERENCE_CONTENTS);
}

/* Another entry would make the members that are reading start over. Any member proposes, because the
 * leader may need no comparison. */
static void propose(struct comparison *c, struct tally t, bool has_hash)
{
    uint64_t now = self_now_ms(c->args.self);
    uint64_t pause_ms = c->is_awaited ? c->args.self->conf->election_ms : BACKGROUND_PAUSE_MS;
    bool is_first = c->is_awaited && !has_hash && c->attempts == 0;

    /* After a migration by 0.1.0 a majority may be wrong, so the fingerprints decide first. A difference
     * waits for nobody, and any member that comes may decide it, so the pauses then begin anew. */
    if (!c->is_awaited && (is_unsettled(c) ? t.up != c->up_count
                                           : t.missing > 0 || !hashes_counts_agree(c->args.hashes)))
        postpone(c);
    c->up_count = t.up;
    if (t.reading > 0) {
        c->paused_ms = now;
    } else if ((is_first || now - c->paused_ms >= pause_ms << c->attempts) &&
               proposer_propose_own(c->args.proposer, PROTO_KIND_CONTENTS, BYTES_EMPTY) == 0) {
        c->paused_ms = now;
        c->attempts = MIN(c->attempts + 1, (unsigned int)DOUBLINGS_MAX);
    }
}

static void propose_if_unsettled(struct comparison *c, struct proto_contents own)
{
    if (is_unsettled(c) && !c->is_awaited && stored_link_is_up(c->args.stored))
        propose(c, count(c, own), true);
    else
        postpone(c);
}

/* Hosts that are restored separately differ in their clocks and in what they know, so only the log
 * can give them one revision. Returns whether this member's entry is applied, or none is needed. */
static bool recover(struct comparison *c)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    uint64_t now = self_now_ms(c->args.self), index = feed_recovery_index(c->args.feed);

    if (c->recovery.revision == 0 || index != 0)
        return feed_applied_index(c->args.feed) >= index;
    peers_require_version(c->args.peers, CLUSTER_VERSION_MAX); /* The leader may lack it. */
    proto_recovery_encode(&body, &c->recovery);
    if ((c->paused_ms == 0 || now - c->paused_ms >= c->args.self->conf->election_ms) &&
        proposer_propose_own(c->args.proposer, PROTO_KIND_RECOVERY, buf_bytes(&body)) == 0)
        c->paused_ms = now;
    return false;
}

/* One host alone may know that logins were on. A member tells its hash only after its own entry, so
 * whoever agrees with it has applied that. Those that run get some time beyond the majority. */
static void compare_restored(struct comparison *c)
{
    enum { GRACE_ELECTIONS = 10 };
    uint64_t now = self_now_ms(c->args.self);
    struct tally t = count_chains(c);

    hashes_withhold(c->args.hashes, false);
    if (c->recovered_ms == 0)
        c->recovered_ms = now;
    if (c->recovery.revision == 0 || t.answered == t.up ||
        now - c->recovered_ms >= GRACE_ELECTIONS * c->args.self->conf->election_ms)
        conclude(c, t);
}

void comparison_run(struct comparison *c, uint64_t start_index)
{
    struct proto_contents own = hashes_contents_of(c->args.hashes, c->args.self->member_id);
    bool has_hash;
    struct tally t;

    if (c->replaced_index != 0 && feed_applied_index(c->args.feed) <= c->replaced_index)
        return;
    report_dispute(c);
    judge_difference(c, own);
    if (c->is_restored) {
        if (recover(c))
            compare_restored(c);
        return;
    }
    /* The member table is current only once the member has caught up. */
    if (!c->is_due || !stored_link_is_up(c->args.stored) || start_index == 0 ||
        feed_applied_index(c->args.feed) < start_index) {
        propose_if_unsettled(c, own);
        return;
    }
    has_hash = own.hash != 0 && own.index > c->replaced_index &&
               (c->is_awaited || own.index > start_index);
    t = count(c, own);
    if ((has_hash || t.same == 1) && conclude(c, t))
        return;
    if (has_hash && own.index > c->reported_index && t.answered == t.up && t.answered > t.same &&
        (c->is_awaited || t.missing == 0) && !comparison_is_lost(c))
        report_no_majority(c, t, own.index);
    propose(c, t, has_hash);
}
