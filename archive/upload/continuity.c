/* Every writer has compared or fenced what it found, so the last revision stands for all earlier ones. */
#include "archive/upload/continuity.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include "archive/format/base.h"
#include "archive/site/capture.h"
#include "archive/upload/feed.h"
#include "archive/reader/reader.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum {
    COMPARE_MS = 30000,
    SAME_TIME_MS = 5000,  /* twice as much as two members' times of a revision can differ */
    LATER_MS = 250,       /* the usual error of the time before which a revision was not made */
    LAG_MS = 1250,        /* and the further one of a follower that has heard of it late */
    UNKNOWN_PERIODS = 4,  /* between two looks for a witness */
    SUSPECT_PERIODS = 24, /* in which another member takes over, even from an idle uploader */
};

/* ALIKE: the revision has the same keys, but its provenance or its time speaks against the member. */
enum verdict { SAME, ALIKE, DIFFERENT, UNKNOWN, NO_RESPONSE, STORE_FAILED };

/* Returns 0 or -1. */
static int find_last(struct site *s, struct head *ret, struct io_error *e)
{
    const struct backup *b = timeline_newest_backup(&s->timeline);
    struct manifest m = {0};

    *ret = s->timeline.head;
    if (b == NULL || b->revision < ret->revision ||
        (b->revision == ret->revision && ret->tail != 0))
        return 0;
    if (manifest_get(s->store, b->name, &m, e) != 0 && e->code != IO_CORRUPT)
        return -1;
    *ret = (struct head){
        .revision = b->revision, .tail = m.tail, .made_ms = m.made_ms, .provenance = m.provenance};
    return 0;
}

/* Watches until the member has sent a whole revision from `first` on, or cannot. */
static struct feed_state read_from(struct site *s, const struct head *first)
{
    uint64_t deadline_ms = clock_monotonic_ms() + COMPARE_MS;
    struct feed *f = feed_new(&s->member, s->args->state, first);
    struct feed_state state;

    do {
        loop_run_once(s->member.loop, 100);
        state = feed_state(f);
    } while (state.is_watching && (!state.is_checked || state.tail == 0) &&
             clock_monotonic_ms() < deadline_ms);
    feed_free(f);
    return state;
}

bool continuity_is_foreign(const struct site *s, const struct provenance *p)
{
    return provenance_is_known(p) && !observation_descends_from(&s->member.seen, p);
}

static bool is_suspect(const struct site *s)
{
    return s->continuity.suspected_ms != 0 && clock_monotonic_ms() - s->continuity.suspected_ms <=
                                                  SUSPECT_PERIODS * s->args->period_ms + COMPARE_MS;
}

static bool is_made_at(const struct revision_times *own, int64_t made_ms)
{
    return own->earliest_ms <= made_ms + LATER_MS + (own->clock_count > 1 ? LAG_MS : 0) &&
           (own->latest_ms == 0 || llabs(own->latest_ms - made_ms) <= SAME_TIME_MS);
}

/* The revision may have been dated by one voter's clock then, and by another one's now. If the known
 * clocks disagree, that of an absent voter can have any time. */
static bool is_made_at_by_any_clock(const struct revision_times *own, int64_t made_ms)
{
    size_t known = 0;

    while (known < own->clock_count && own->clocks_ms[known] != 0)
        known++;
    for (size_t i = 0; i < known; i++) {
        for (size_t j = 0; j < known; j++) {
            int64_t distance_ms = own->clocks_ms[i] - own->clocks_ms[j];

            if (is_made_at(own, made_ms + distance_ms) ||
                (known < own->clock_count && distance_ms > LAG_MS))
                return true;
        }
    }
    return is_made_at(own, made_ms);
}

static bool take_time(void *ret_ms, const struct store_object *o)
{
    /* A bucket may leave out the fraction. */
    *(int64_t *)ret_ms = o->modified_ms + (o->modified_ms % 1000 == 0 ? 1000 : 0);
    return false;
}

/* A head of 0.3.0 has neither a provenance nor the revision's time. Its own time is too early if
 * the member was gone at the upload, so the time at which the head was stored must speak against it too. */
static enum verdict compare_earlier_head(struct site *s, const struct head *head)
{
    struct revision_times own;
    struct io_error ignored;
    int64_t stored_ms = 0;

    if (provenance_is_known(&head->provenance) || head->tail == 0 || head->until_ms == 0 ||
        !s->member.seen.is_current)
        return SAME;
    if (member_times_of(&s->member, head->revision, &own) != 0)
        return NO_RESPONSE;
    own.latest_ms = 0;
    own.earliest_ms += LATER_MS; /* Both times are late enough without that allowance. */
    if (is_made_at_by_any_clock(&own, head->until_ms))
        return SAME;
    if (store_list(s->store, name_of_head(&s->timeline.id).text, take_time, &stored_ms, &ignored) !=
        0)
        return NO_RESPONSE;
    return is_made_at_by_any_clock(&own, stored_ms) ? SAME : ALIKE;
}

/* A disk that was rolled back has made the revision after it had been recorded. But a lagging member
 * or clocks that disagree can also give it another time, so this never says DIFFERENT. No provenance
 * makes the time needless, because a machine can be restored with its memory. */
static enum verdict compare_time(struct site *s, const struct head *last)
{
    struct revision_times own;

    if (continuity_is_foreign(s, &last->provenance))
        return ALIKE;
    if (last->made_ms <= 0)
        return compare_earlier_head(s, last);
    if (!s->member.seen.is_current) /* The last member that runs uploads what it has. */
        return s->continuity.mistimed == last->revision ? NO_RESPONSE : SAME;
    if (member_times_of(&s->member, last->revision, &own) != 0)
        return NO_RESPONSE;
    s->continuity.mistimed = is_made_at_by_any_clock(&own, last->made_ms) ? 0 : last->revision;
    return s->continuity.mistimed == 0 ? SAME : ALIKE;
}

/* The fingerprint is in the clear, so it leaves out the values. A disk that has made the same changes
 * again with other values has made them at another time, or in another process. */
static enum verdict compare(struct site *s, const struct head *last)
{
    struct feed_state state;

    if (last->revision <= 1) /* No key has been written. */
        return SAME;
    if (last->tail == 0)
        return UNKNOWN;
    if (s->member.seen.revision < last->revision)
        return NO_RESPONSE;
    state = read_from(s, last);
    if (state.is_diverged)
        return DIFFERENT;
    if (!state.is_checked)
        return state.is_compacted ? UNKNOWN : NO_RESPONSE;
    return compare_time(s, last);
}

/* The revision of the observed process if it still has a quorum, or else 0. The callers' observation
 * stays as it is. */
static int64_t current_revision(struct member *m)
{
    struct observation before = m->seen;
    struct io_error ignored;
    bool is_current = member_observe(m, &ignored) == 0 && m->seen.is_current &&
                      m->seen.generation == before.generation;
    int64_t revision = is_current ? m->seen.revision : 0;

    m->seen = before;
    return revision;
}

/* The witness may be newer than the observation, but not than another one. */
static enum verdict compare_recent(struct site *s, const struct head *witness)
{
    int64_t revision;

    if (witness->revision <= s->member.seen.revision)
        return compare(s, witness);
    revision = current_revision(&s->member);
    return revision != 0 && revision < witness->revision ? DIFFERENT : NO_RESPONSE;
}

static enum verdict compare_witness(struct site *s, const struct head *last, struct io_error *e)
{
    const struct backup *b = timeline_newest_backup(&s->timeline);
    struct head witness;

    if (b == NULL)
        return UNKNOWN;
    if (witness_get(s->store, &s->timeline.id, b->name, &witness, e) != 0)
        return e->code == IO_NOT_FOUND || e->code == IO_CORRUPT ? UNKNOWN : STORE_FAILED;
    /* One without a later revision only names further processes. */
    if (witness.revision < last->revision ||
        (witness.revision == last->revision &&
         !observation_descends_from(&s->member.seen, &witness.provenance)))
        return UNKNOWN;
    return compare_recent(s, &witness);
}

struct sample {
    struct site *site;
    const struct backup *backup;
    uint64_t wanted, digest; /* of the backup, and of the member */
    int result;
    struct io_error error;
};

/* A manifest of 0.3.0 has no digest. */
static int digest_backup(struct sample *sample)
{
    struct reader reader = {.store = sample->site->store};
    CLEANUP(scratch_fini) struct scratch file = {.dir = sample->site->args->state};
    struct bytes content;
    struct base base;

    if (reader_download(&reader, sample->backup->name, &file, NULL, &sample->error) != STATUS_OK ||
        scratch_view(&file, &content, &sample->error) != 0 ||
        base_open(content, &base, &sample->error) != 0)
        return -1;
    sample->wanted = base_unversioned_digest(&base, false);
    return 0;
}

static void take_sample(void *arg)
{
    struct sample *sample = arg;
    const struct arguments *args = sample->site->args;
    CLEANUP(freep) char *dir = xasprintf("%s/" SITE_CHECK_DIR, args->state);
    CLEANUP(snapshot_file_close) struct snapshot_file file = {0};
    struct base base;

    if (sample->wanted == UNVERSIONED_UNKNOWN)
        sample->result = digest_backup(sample);
    if (sample->result != 0 || sample->wanted == UNVERSIONED_NONE) {
        sample->digest = UNVERSIONED_NONE;
        return;
    }
    sample->result = capture_snapshot(args->endpoint, dir, &file, &sample->error);
    if (sample->result == 0)
        sample->result = base_open(file.map, &base, &sample->error);
    if (sample->result == 0)
        sample->digest = base_unversioned_digest(&base, false);
}

/* Other users or v2 keys may be later changes as well as a rollback, so this never says DIFFERENT. */
static enum verdict compare_snapshot(struct site *s, const struct backup *b, uint64_t digest)
{
    struct continuity *c = &s->continuity;
    struct sample sample = {.site = s, .backup = b, .wanted = digest};

    if (c->unlike_generation == s->member.seen.generation &&
        strcmp(c->unlike_backup.text, b->name) == 0)
        return UNKNOWN;
    if (!s->member.seen.is_current)
        return NO_RESPONSE;
    member_await(&s->member, take_sample, &sample);
    if (current_revision(&s->member) == 0)
        return NO_RESPONSE;
    if (sample.result != 0)
        log_to_stderr(LOG_LEVEL_WARN, "cannot compare users and v2 keys with the newest backup: %s",
                      sample.error.text);
    else if (sample.digest == sample.wanted)
        return SAME;
    c->unlike_generation = s->member.seen.generation;
    snprintf(c->unlike_backup.text, sizeof(c->unlike_backup.text), "%s", b->name);
    return UNKNOWN;
}

/* The member has `last`. It has all of the newest backup too if that revision was made later. */
static enum verdict compare_unversioned(struct site *s, const struct head *last, struct io_error *e)
{
    const struct backup *b = timeline_newest_backup(&s->timeline);
    struct manifest m = {0};
    enum verdict verdict;

    if (b == NULL || b->revision < last->revision)
        return SAME;
    if (manifest_get(s->store, b->name, &m, e) != 0 && e->code != IO_CORRUPT)
        return STORE_FAILED;
    if (m.unversioned == UNVERSIONED_NONE ||
        observation_descends_from(&s->member.seen, &m.provenance))
        return SAME;
    verdict = compare_witness(s, last, e);
    if (verdict == SAME || verdict == STORE_FAILED)
        return verdict;
    if (m.unversioned == UNVERSIONED_UNKNOWN && name_is_encrypted(b->name))
        return UNKNOWN;
    return compare_snapshot(s, b, m.unversioned);
}

static int put_fence(struct site *s, int64_t revision, struct io_error *e)
{
    struct timeline *t = &s->timeline;
    struct fence fence = {.revision = revision};

    if (timeline_load_backups(s->store, t, e) != 0)
        return -1;
    for (size_t i = 0; i < t->backup_count; i++) {
        fence.number = MAX(fence.number, t->backups[i].number);
        fence.revision = MAX(fence.revision, t->backups[i].revision);
    }
    if (fence.number == 0 ||
        (fence.number <= t->fence.number && fence.revision <= t->fence.revision))
        return 0;
    if (layout_put_json(s->store, name_of_fence(&t->id, &fence).text, json_object(), e) != 0)
        return -1;
    t->fence = fence;
    log_to_stderr(
        LOG_LEVEL_WARN,
        "the state at revision %" PRId64
        " cannot be compared any more, so the member's disk may have "
        "been rolled back or cloned. The backups up to there are kept until you delete %s",
        revision, name_of_fence(&t->id, &fence).text);
    return 0;
}

static const char *mark_of(const struct site *s, const struct backup *b)
{
    return b != NULL ? b->name : s->timeline.id.text;
}

void continuity_note_backup(struct site *s, const struct backup *b)
{
    struct continuity *c = &s->continuity;

    snprintf(c->backup.text, sizeof(c->backup.text), "%s", mark_of(s, b));
    c->witnessed = b != NULL ? b->revision : 0;
    c->named.count = 0;
}

static bool is_accepted(const struct site *s)
{
    const struct continuity *c = &s->continuity;

    return c->generation != 0 && c->generation == s->member.seen.generation &&
           strcmp(mark_of(s, timeline_newest_backup(&s->timeline)), c->backup.text) == 0;
}

static void note_leader(struct site *s)
{
    s->continuity.leader = s->member.seen.leader_generation;
    s->continuity.term = s->member.seen.raft_term;
}

static void accept_member(struct site *s)
{
    note_leader(s);
    s->continuity.generation = s->member.seen.generation;
    s->continuity.suspected_ms = 0;
    continuity_note_backup(s, timeline_newest_backup(&s->timeline));
}

/* A member that was away or has lagged looks like a copy, once that leader has stopped. Another one
 * then recognizes the history, and names the present leader. */
static bool is_suspect_for_long(struct site *s)
{
    const struct observation *o = &s->member.seen;
    struct continuity *c = &s->continuity;
    uint64_t period = s->args->period_ms, now = clock_monotonic_ms();

    if (!o->is_current)
        return false;
    /* An outage counts for little, because the others cannot act in it either. */
    c->suspect_ms = is_suspect(s) ? c->suspect_ms + MIN(now - c->suspected_ms, 2 * period) : 0;
    c->suspected_ms = now;
    return o->wals.count == 1 || c->suspect_ms >= SUSPECT_PERIODS * period;
}

static enum verdict conclude(struct site *s, enum verdict verdict)
{
    if (verdict == ALIKE)
        verdict = is_suspect_for_long(s) ? DIFFERENT : NO_RESPONSE;
    if (verdict == DIFFERENT)
        s->continuity.suspected_ms = 0;
    s->continuity.is_broken = verdict == DIFFERENT;
    if (verdict == SAME)
        accept_member(s);
    return verdict;
}

/* A process that was accepted can receive another history, but only from another leader. Anything but
 * a time that agrees needs a full comparison. */
static enum verdict review(struct site *s, struct io_error *e)
{
    const struct backup *b = timeline_newest_backup(&s->timeline);
    const struct observation *o = &s->member.seen;
    struct head last = s->timeline.head, witness = {0};
    enum verdict verdict;

    if (s->settings.archive && continuity_is_foreign(s, &last.provenance))
        return UNKNOWN;
    if (!o->is_current ||
        (o->leader_generation == s->continuity.leader && o->raft_term == s->continuity.term))
        return SAME;
    if (!s->settings.archive && b != NULL &&
        (find_last(s, &last, e) != 0 ||
         (witness_poll(&s->witnesses, s->store, &s->timeline.id, b->name, &witness, e) != 0 &&
          !layout_is_absent(e))))
        return STORE_FAILED;
    verdict = compare_time(s, witness.revision > last.revision ? &witness : &last);
    if (verdict == SAME)
        note_leader(s);
    return verdict;
}

/* Sets *ret_last unless the member is known to continue. */
static enum verdict judge(struct site *s, struct head *ret_last, struct io_error *e)
{
    enum verdict verdict = is_accepted(s) ? review(s, e) : UNKNOWN;

    if (verdict != UNKNOWN && verdict != ALIKE)
        return verdict;
    if (find_last(s, ret_last, e) != 0)
        return STORE_FAILED;
    verdict = compare(s, ret_last);
    /* A disk that was copied after the last backup has that backup, but not the witness. */
    if (verdict == UNKNOWN || verdict == ALIKE || (verdict == SAME && !s->settings.archive)) {
        enum verdict by_witness = compare_witness(s, ret_last, e);

        if (by_witness != UNKNOWN)
            return conclude(s, by_witness);
    }
    if (verdict == SAME)
        verdict = compare_unversioned(s, ret_last, e);
    return conclude(s, verdict);
}

static int fail_unproven(const struct site *s, int64_t revision, struct io_error *e)
{
    return io_fail(e, IO_TRANSIENT,
                   "the member has not shown that it has revision %" PRId64 " of timeline %s",
                   revision, s->timeline.id.text);
}

int continuity_ensure(struct site *s, struct io_error *e)
{
    struct head last = s->timeline.head;
    enum verdict verdict = judge(s, &last, e);

    if (verdict == DIFFERENT || verdict == NO_RESPONSE)
        return fail_unproven(s, last.revision, e);
    if (verdict != UNKNOWN)
        return verdict == SAME ? 0 : -1;
    if (put_fence(s, last.revision, e) != 0)
        return -1;
    accept_member(s);
    return 0;
}

/* A machine that is restored with its memory finds a record that its archiver has forgotten. */
static int check_remembered(struct site *s, const struct head *record, struct io_error *e)
{
    const struct member *m = &s->member;

    if (!provenance_is_known(&record->provenance) ||
        record->provenance.processes.list[0] != m->seen.generation || m->first_revision == 0 ||
        record->revision <= MAX(m->first_revision, m->recorded))
        return 0;
    s->continuity.is_broken = true;
    return fail_unproven(s, record->revision, e);
}

/* A process that was accepted earlier may have received another history since. */
int continuity_ensure_head(struct site *s, bool *ret_is_suspect, struct io_error *e)
{
    enum verdict verdict = compare_time(s, &s->timeline.head);

    if (check_remembered(s, &s->timeline.head, e) != 0)
        return -1;
    if (verdict == NO_RESPONSE)
        return fail_unproven(s, s->timeline.head.revision, e);
    *ret_is_suspect = verdict != SAME;
    if (*ret_is_suspect)
        s->continuity.generation = 0;
    return continuity_ensure(s, e);
}

/* Only the head has a fingerprint, so segments beyond it cannot be compared. */
static int protect_unpublished(struct site *s, struct io_error *e)
{
    CLEANUP(timeline_fini) struct timeline listed = {.id = s->timeline.id};
    const struct observation *o = &s->member.seen;
    struct head compared;
    int64_t last = 0;

    if (find_last(s, &compared, e) != 0 ||
        timeline_load_segments(s->store, &listed, INT64_MAX, e) != 0)
        return -1;
    for (size_t i = 0; i < listed.segment_count; i++)
        last = MAX(last, listed.segments[i].last);
    if (last <= compared.revision)
        return 0;
    if (member_observe(&s->member, e) != 0)
        return -1;
    if (o->revision >= last)
        return put_fence(s, last, e);
    s->continuity.is_broken = o->is_current;
    return fail_unproven(s, last, e);
}

/* Without an archive, only the witness shows a clone that runs too, or that this machine was restored
 * with its memory. The member then has to compare again. */
static int look_for_clone(struct site *s, struct io_error *e)
{
    const struct backup *b = timeline_newest_backup(&s->timeline);
    struct io_error failure;
    struct head witness;
    enum verdict verdict;

    if (s->settings.archive || b == NULL)
        return 0;
    if (witness_poll(&s->witnesses, s->store, &s->timeline.id, b->name, &witness, &failure) != 0)
        return layout_is_absent(&failure) ? 0 : io_fail(e, failure.code, "%s", failure.text);
    if (check_remembered(s, &witness, e) != 0)
        return -1;
    if (witness.revision <= MAX(b->revision, s->timeline.head.revision) ||
        (witness.revision <= s->continuity.witnessed &&
         !continuity_is_foreign(s, &witness.provenance)))
        return 0;
    verdict = continuity_is_foreign(s, &witness.provenance) ? ALIKE : compare_recent(s, &witness);
    if (verdict == ALIKE || verdict == DIFFERENT)
        s->continuity.generation = 0;
    return verdict == NO_RESPONSE && witness.revision <= s->member.seen.revision
               ? fail_unproven(s, witness.revision, e)
               : 0;
}

int continuity_ensure_backup(struct site *s, struct io_error *e)
{
    if (look_for_clone(s, e) != 0 || continuity_ensure(s, e) != 0)
        return -1;
    return s->settings.archive && s->continuity.is_archive_stuck ? protect_unpublished(s, e) : 0;
}

int continuity_test(struct site *s, struct io_error *e)
{
    enum verdict verdict = judge(s, &(struct head){0}, e);

    if (verdict == NO_RESPONSE)
        return io_fail(e, IO_TRANSIENT, "the member has not shown its history");
    return verdict == STORE_FAILED ? -1 : verdict == SAME;
}

static int renew_witness(struct site *s, struct io_error *e)
{
    struct continuity *c = &s->continuity;
    struct feed_state state = read_from(s, &(struct head){.revision = s->member.seen.revision});
    struct head witness = {.revision = state.last, .tail = state.tail};

    if (state.tail == 0) /* A compaction has overtaken the watch. */
        return 0;
    witness.made_ms = member_time_of(&s->member, witness.revision);
    if (member_observe(&s->member, e) != 0 || look_for_clone(s, e) != 0)
        return -1;
    if (s->member.seen.generation != c->generation || !s->member.seen.is_current)
        return 0;
    witness.provenance =
        (struct provenance){s->member.seen.processes, (uint64_t)s->member.seen.raft_index};
    s->member.recorded = MAX(s->member.recorded, witness.revision);
    if (witness_put(&s->witnesses, s->store, &s->timeline.id, c->backup.text, &witness, e) != 0)
        return -1;
    c->witnessed = witness.revision;
    c->named = witness.provenance.processes;
    c->due_ms = clock_monotonic_ms() + (1 + s->member.seen.rank) * s->args->period_ms;
    return 0;
}

/* Without writes, the witness is renewed only for processes that the last backup does not name. */
static int name_processes(struct site *s, struct io_error *e)
{
    const struct processes *present = &s->member.seen.processes;
    struct head last;

    if (processes_have_all(&s->continuity.named, present))
        return 0;
    if (find_last(s, &last, e) != 0)
        return -1;
    if (last.tail != 0 && !processes_have_all(&last.provenance.processes, present))
        return renew_witness(s, e);
    s->continuity.named = *present;
    return 0;
}

int continuity_step(struct site *s, struct io_error *e)
{
    const struct observation *o = &s->member.seen;
    struct continuity *c = &s->continuity;
    bool has_news = is_accepted(s) && !processes_have_all(&c->named, &o->processes);
    struct head last;
    enum verdict verdict;

    if (!o->is_current || (clock_monotonic_ms() < c->due_ms && !has_news) ||
        timeline_newest_backup(&s->timeline) == NULL)
        return 0;
    verdict = judge(s, &last, e);
    if (verdict == UNKNOWN) /* Another member may renew the witness before a backup is due here. */
        c->due_ms = clock_monotonic_ms() + UNKNOWN_PERIODS * s->args->period_ms;
    if (verdict == NO_RESPONSE && is_suspect(s))
        c->due_ms = clock_monotonic_ms() + s->args->period_ms;
    if (verdict == SAME)
        return o->revision > c->witnessed ? renew_witness(s, e) : name_processes(s, e);
    return verdict == STORE_FAILED ? -1 : 0;
}
