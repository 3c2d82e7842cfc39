/* Collects the facts for the decisions of uploader_role.h, and performs their actions. */
#include "archive/upload/uploader.h"

#include <inttypes.h>
#include "archive/upload/continuity.h"
#include "archive/format/lease_log.h"
#include "lib/log/log.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum {
    WANTED_PERIODS = 16, /* for which the head asks the other members for their leases */
    STUCK_PERIODS = 2,   /* of failures, after which backups do not wait for the archive */
};

/* Requests to the store, during which the watch is served. */
struct store_request {
    struct site *site;
    struct head head;
    struct name name;
    struct bytes content;
    struct flaws flaws;
    const char *receipt;
    bool is_found;
    int result;
    struct io_error *error;
};

static void get_head(void *arg)
{
    struct store_request *x = arg;

    x->result =
        head_poll(&x->site->heads, x->site->store, &x->site->timeline.id, &x->head, x->error);
}

static void put_head(void *arg)
{
    struct store_request *x = arg;

    x->result =
        head_put(&x->site->heads, x->site->store, &x->site->timeline.id, &x->head, x->error);
}

static void put_object(void *arg)
{
    struct store_request *x = arg;

    x->result = site_archive(x->site, x->name.text, x->content, x->flaws, x->receipt, x->error);
}

static void find_object(void *arg)
{
    struct store_request *x = arg;

    x->result = store_lists_any(x->site->store, x->name.text, &x->is_found, x->error);
}

static int perform(void (*run)(void *arg), struct store_request *x)
{
    member_await(&x->site->member, run, x);
    return x->result;
}

static int store_object(struct site *s, struct name name, struct bytes content, struct flaws flaws,
                        const char *receipt, struct io_error *e)
{
    return perform(put_object, &(struct store_request){.site = s,
                                                       .name = name,
                                                       .content = content,
                                                       .flaws = flaws,
                                                       .receipt = receipt,
                                                       .error = e});
}

static uint64_t leader_of(const struct observation *o)
{
    return o->leader_generation != 0 ? o->leader_generation : o->generation;
}

static int store_segment(struct site *s, const struct sealed *sealed, struct io_error *e)
{
    const struct observation *o = &s->member.seen;
    const struct head *head = &s->timeline.head;
    json_auto_t *content = provenance_add_to_json(
        &head->provenance, json_pack("{sI ss so}", "revision", (json_int_t)head->revision, "backup",
                                     s->continuity.backup.text, "ancestors",
                                     ancestors_to_json(o->generation, &o->predecessors)));
    CLEANUP(freep) char *receipt = json_dumps(content, JSON_COMPACT);

    return store_object(
        s, name_of_segment(&s->timeline.id, &sealed->object, pack_suffix(&s->packing)),
        sealed->content, (struct flaws){.undated_ms = sealed->undated_ms, .leader = leader_of(o)},
        receipt, e);
}

/* The leases are read after the revisions, so their index covers those. Its leader may be one that was
 * not observed yet, and the other members have the earlier one's log only up to the change. */
static struct provenance provenance_of_feed(const struct uploader *u)
{
    struct lease_feed_state leases = lease_feed_state(feed_leases(u->feed));
    struct provenance p = {u->source, leases.read_index};

    processes_add(&p.processes, leases.leader);
    return p;
}

void uploader_fini(struct uploader *u)
{
    feed_free(u->feed);
    *u = (struct uploader){0};
}

/* ---- the role ---- */

static void set_displaced(struct uploader *u, bool is_displaced)
{
    if (is_displaced)
        u->state.role = UPLOADER_DISPLACED;
    else
        u->state.role = u->feed != NULL ? UPLOADER_UPLOADING : UPLOADER_STANDBY;
}

static void stop_uploading(struct uploader *u)
{
    feed_free(TAKE(u->feed));
    if (u->state.role == UPLOADER_UPLOADING)
        u->state.role = UPLOADER_STANDBY;
}

static struct uploader_facts facts_of(const struct uploader *u, const struct site *s, bool is_final)
{
    const struct observation *o = &s->member.seen;
    const struct head *head = &s->timeline.head;
    struct uploader_facts facts = {
        .period_ms = s->args->period_ms,
        .is_final = is_final,
        .member = {o->revision, o->lease_index},
        .rank = o->rank,
        .has_quorum = o->is_current,
        .head = {head->revision, head->leases.index},
        .head_names_member = head->uploader == o->member_id,
        .head_has_time = head->until_ms != 0,
    };

    if (u->feed != NULL) {
        struct feed_state f = feed_state(u->feed);
        struct lease_feed_state l = lease_feed_state(feed_leases(u->feed));

        facts.has_feed = true;
        facts.has_sealed_segment = feed_sealed(u->feed) != NULL;
        facts.has_revisions = f.has_revisions;
        facts.is_segment_full = f.is_full;
        facts.has_lost_revisions = f.lost != 0;
        facts.is_feed_checked = f.is_checked;
        facts.has_lease_changes = l.changes.len > 0;
        facts.is_lease_log_full = l.is_full;
        facts.are_leases_read = l.is_up_to_date;
    }
    return facts;
}

static struct uploader_decision track_and_decide(struct uploader *u, const struct site *s,
                                                 bool is_final)
{
    struct uploader_facts facts = facts_of(u, s, is_final);
    uint64_t now = clock_monotonic_ms();

    u->state = uploader_track(u->state, &facts, now);
    return uploader_decide(&u->state, &facts, now);
}

/* ---- the head ---- */

/* A head goes back if a put arrives late, or if the location is replaced by an older copy. Only
 * that loses segments too, which have to be uploaded again. */
static int check_published(struct uploader *u, struct site *s, struct io_error *e)
{
    struct store_request x = {
        .site = s, .name = name_of_segment(&s->timeline.id, &u->published, ""), .error = e};

    if (perform(find_object, &x) != 0)
        return -1;
    if (!x.is_found) {
        log_to_stderr(LOG_LEVEL_WARN, "the location's archive has gone back from revision %" PRId64,
                      u->published.last);
        set_displaced(u, true);
    }
    return 0;
}

static bool is_own_head(const struct site *s, const struct head *found)
{
    const struct head *known = &s->timeline.head;

    return found->revision == known->revision && found->tail == known->tail &&
           found->uploader == s->member.seen.member_id &&
           (!continuity_is_foreign(s, &found->provenance) ||
            processes_have_all(&known->provenance.processes, &found->provenance.processes));
}

/* Displaces an uploader if the location has lost what it has published. */
static int check_rollback(struct uploader *u, struct site *s, const struct head *found,
                          struct io_error *e)
{
    if (found->revision < u->published.last)
        return check_published(u, s, e);
    /* Lease logs may be lost in the same way, and uploading them twice does no harm. */
    if (found->revision == u->published.last && found->uploader == s->member.seen.member_id &&
        found->leases.index < u->published_leases)
        set_displaced(u, true);
    return 0;
}

static void resign(struct uploader *u, const struct observation *o, uint64_t successor)
{
    log_to_stderr(LOG_LEVEL_INFO, "member %" PRIx64 " uploads the archive now", successor);
    stop_uploading(u);
    u->state.is_unpublished = false;
    u->state.awaited.revision = MAX(u->state.awaited.revision, o->revision);
    u->state.awaited.lease_index = MAX(u->state.awaited.lease_index, o->lease_index);
}

/* A standby takes the head as it finds it, and notes when it has changed. */
static void adopt_head(struct uploader_state *state, struct head *known, const struct head *found)
{
    if (found->uploader != known->uploader) {
        state->awaited_ms = state->read_ms;
        state->takeovers++;
    }
    if (state->changed_ms == 0 || found->revision != known->revision ||
        found->leases.index != known->leases.index || found->until_ms != known->until_ms ||
        found->uploader != known->uploader)
        state->changed_ms = state->read_ms;
    *known = *found;
}

/* Reads the head, and changes the role if the head calls for that. A head that this process has not
 * written may still have its member's ID, if a clone wrote it. The next takeover compares the two. */
static int read_head(struct uploader *u, struct site *s, struct io_error *e)
{
    struct store_request x = {.site = s, .error = e};
    struct head *known = &s->timeline.head;

    if (perform(get_head, &x) != 0) {
        if (!layout_is_absent(e))
            return -1;
        set_displaced(u, known->revision != 0 && !u->state.is_unpublished);
        x.head = *known;
    }
    if (u->feed != NULL && check_rollback(u, s, &x.head, e) != 0)
        return -1;
    u->state.read_ms = clock_monotonic_ms();
    if (u->feed != NULL) {
        switch (uploader_judge_head(known->revision, x.head.revision, is_own_head(s, &x.head))) {
        case HEAD_IS_OWN:
            return 0;
        case HEAD_IS_BEHIND:
            u->state.is_unpublished = true;
            return 0;
        case HEAD_IS_TAKEN:
            resign(u, &s->member.seen, x.head.uploader);
            break;
        }
    }
    adopt_head(&u->state, known, &x.head);
    return 0;
}

static bool has_newer_users(const struct site *s)
{
    const struct observation *o = &s->member.seen;
    const struct head *head = &s->timeline.head;

    return o->is_current &&
           (o->auth_revision != head->auth_revision || o->auth_enabled != head->auth_enabled);
}

static int publish(struct uploader *u, struct site *s, struct io_error *e)
{
    /* The earlier processes stay while the revision does, so an idle clone displaces nobody. */
    processes_prepend(&s->timeline.head.provenance.processes, &u->source);
    if (has_newer_users(s)) {
        s->timeline.head.auth_revision = s->member.seen.auth_revision;
        s->timeline.head.auth_enabled = s->member.seen.auth_enabled;
    }
    if (s->timeline.head.leases_wanted.index == u->wanted_index &&
        clock_monotonic_ms() - u->wanted_ms > WANTED_PERIODS * s->args->period_ms)
        s->timeline.head.leases_wanted = (struct lease_cursor){0};
    u->state.is_unpublished = true;
    s->member.recorded = MAX(s->member.recorded, s->timeline.head.revision);
    if (perform(put_head,
                &(struct store_request){.site = s, .head = s->timeline.head, .error = e}) != 0)
        return -1;
    u->state.is_unpublished = false;
    u->published = u->uploaded;
    u->published_leases = s->timeline.head.leases.index;
    u->state.published_ms = clock_monotonic_ms();
    return 0;
}

/* ---- standing by ---- */

/* The first segment follows the newest backup, or one that is yet to come. */
static int64_t first_base(const struct site *s)
{
    const struct backup *b = timeline_newest_backup(&s->timeline);

    return b != NULL && b->number > s->timeline.fence.number ? b->revision
                                                             : s->member.seen.revision;
}

/* A gap ends at the first backup since the compaction. If none is listed, one may be in flight at any
 * of those revisions, so all are uploaded, unless they could continue a backup of another history. */
static int64_t base_after_gap(const struct site *s, int64_t compact_revision)
{
    const struct timeline *t = &s->timeline;

    for (const struct backup *b = t->backups; b < t->backups + t->backup_count; b++)
        if (b->bytes > 0 && b->number > t->fence.number &&
            b->revision >= MAX(compact_revision, t->fence.revision))
            return b->revision;
    return compact_revision > t->fence.revision ? compact_revision
                                                : MAX(s->member.seen.revision, compact_revision);
}

static void note_gap(struct site *s, int64_t last, const char *cause)
{
    struct head *head = &s->timeline.head;

    log_to_stderr(LOG_LEVEL_WARN, "the archive has a gap: revisions %" PRId64 " to %" PRId64 " %s",
                  head->revision + 1, last, cause);
    head->gap_ms = member_now_ms(&s->member);
    head->gap_first = head->revision + 1;
    head->gap_last = last;
}

static void begin_chain(struct site *s, int64_t base)
{
    const struct observation *o = &s->member.seen;
    struct head *head = &s->timeline.head;

    head->revision = head->base = base;
    head->until_ms = o->is_current && o->revision <= head->base ? o->confirmed_ms : 0;
    head->tail = 0;
    head->made_ms = 0;
    head->provenance = (struct provenance){0};
}

int uploader_check_timeline(struct uploader *u, struct site *s, struct io_error *e)
{
    struct timeline_id newest;
    bool is_new;

    if (site_find_timeline(s, 0, &newest, &is_new, e) != STATUS_OK)
        return -1;
    set_displaced(u, is_new || newest.number != s->timeline.id.number);
    return 0;
}

/* Without a quorum, the revisions are those of an earlier leader. */
static void note_source(struct uploader *u, const struct observation *o)
{
    if (o->is_current)
        u->source = o->processes;
    processes_prepend(&u->source, &(struct processes){{o->generation}, 1});
}

static bool has_backup_after_head(const struct site *s)
{
    const struct backup *b = timeline_newest_backup(&s->timeline);

    return b != NULL && b->number > s->timeline.fence.number &&
           b->revision > s->timeline.head.revision;
}

static int take_over(struct uploader *u, struct site *s, struct io_error *e)
{
    struct head *head = &s->timeline.head;
    struct head found;
    bool is_suspect;

    s->heads.is_listed = false; /* A head that seems to stand still may have moved. */
    if (uploader_check_timeline(u, s, e) != 0 ||
        (!uploader_is_displaced(u) && read_head(u, s, e) != 0))
        return -1;
    if (track_and_decide(u, s, false).action != UPLOADER_TAKE_OVER)
        return 0;
    if (continuity_ensure_head(s, &is_suspect, e) != 0)
        return -1;
    u->has_compared = true;
    found = *head;
    u->source = observation_whole_predecessors(&s->member.seen);
    note_source(u, &s->member.seen);
    /* The member has then shown only that backup, and the head may be a clone's. */
    if (head->revision == 0 || (is_suspect && has_backup_after_head(s))) {
        if (head->revision != 0)
            note_gap(s, first_base(s), "may not continue those before them");
        begin_chain(s, first_base(s));
        head->until_ms = 0; /* No time is restorable before the leases have been read. */
    }
    head->uploader = s->member.seen.member_id;
    u->uploaded = (struct segment_object){.last = head->revision}; /* No object has that name. */
    if (publish(u, s, e) != 0) {
        *head = found;
        u->state.is_unpublished = false;
        return -1;
    }
    u->feed = feed_new(&s->member, s->args->state, head);
    u->state.role = UPLOADER_UPLOADING;
    u->snapshot_index = s->member.seen.predecessors.after;
    u->state.sealed_ms = 0;
    u->state.cut_off_ms = s->member.seen.is_current ? 0 : clock_monotonic_ms();
    log_to_stderr(LOG_LEVEL_INFO, "uploading the archive of timeline %s after revision %" PRId64,
                  s->timeline.id.text, head->revision);
    return 0;
}

/* Whether a working uploader has passed the step of the clock, and has therefore recorded it. */
static bool is_setback_recorded(const struct uploader *u, const struct site *s)
{
    const struct head *head = &s->timeline.head;
    struct uploader_facts facts = facts_of(u, s, false);

    return !facts.head_names_member && head->until_ms > s->member.setback.to_ms &&
           head->until_ms <= s->member.seen.confirmed_ms &&
           uploader_takeover_reason(&u->state, &facts, clock_monotonic_ms()) == TAKEOVER_NONE;
}

static int stand_by(struct uploader *u, struct site *s, struct io_error *e)
{
    enum uploader_action action;

    if (track_and_decide(u, s, false).action == UPLOADER_WAIT)
        return 0;
    if (read_head(u, s, e) != 0)
        return -1;
    action = track_and_decide(u, s, false).action;
    if (is_setback_recorded(u, s))
        s->member.setback = (struct setback){0};
    return action == UPLOADER_TAKE_OVER ? take_over(u, s, e) : 0;
}

/* ---- lease logs ---- */

static int store_leases(struct site *s, struct lease_feed_state *l, bool is_supplied,
                        struct io_error *e)
{
    CLEANUP(buf_fini) struct buf content = BUF_INIT;
    struct flaws flaws = lease_log_flaws(l->changes, member_now_ms(&s->member));

    flaws.leader = is_supplied ? 0 : leader_of(&s->member.seen);
    l->object.wal = s->wal;
    lease_log_make(&(struct lease_log){l->changes, l->cursor.digest, is_supplied}, &s->timeline.id,
                   &l->object, &content);
    return store_object(s, name_of_leases(&s->timeline.id, &l->object, pack_suffix(&s->packing)),
                        buf_bytes(&content), flaws, NULL, e);
}

/* Precedes every segment, and every head that claims a later time. */
static int upload_leases(struct uploader *u, struct site *s, struct io_error *e)
{
    struct lease_feed_state l = lease_feed_state(feed_leases(u->feed));
    enum lease_log_flaw flaw = lease_log_find_flaw(l.changes);
    struct head *head = &s->timeline.head;

    if (l.changes.len > 0) {
        if (store_leases(s, &l, false, e) != 0)
            return -1;
        lease_feed_release(feed_leases(u->feed), &l);
        u->state.is_unpublished = true;
    }
    if (flaw == LEASE_LOG_BROKEN && head->leases.index != 0)
        log_to_stderr(LOG_LEVEL_WARN,
                      "the member no longer knows how leases changed after revision %" PRId64
                      "; unless another one does, some moments need --guess-leases",
                      l.object.revision);
    if (flaw != LEASE_LOG_WHOLE && head->leases.index != 0) {
        head->leases_wanted = head->leases;
        u->wanted_index = head->leases.index;
        u->wanted_ms = clock_monotonic_ms();
    }
    head->leases = l.cursor;
    return 0;
}

/* The log reaches the member's applied index, to show that nothing else lies in a break. */
static int upload_wanted(struct site *s, struct io_error *e)
{
    struct lease_feed *feed =
        lease_feed_new(&s->member, &(struct head){.leases = s->timeline.head.leases_wanted});
    int r = lease_feed_sync(feed, e);
    struct lease_feed_state l;

    lease_feed_pause(feed);
    l = lease_feed_state(feed);
    l.object.last = l.read_index;
    if (r == 0 && l.object.last > l.object.after &&
        lease_log_find_flaw(l.changes) != LEASE_LOG_BROKEN)
        r = store_leases(s, &l, true, e);
    lease_feed_free(feed);
    return r;
}

/* The head was read before the observation, so a current member has all that it names. */
static int supply_leases(struct uploader *u, struct site *s, struct io_error *e)
{
    uint64_t index = s->timeline.head.leases_wanted.index;
    int r;

    if (index == 0 || index == u->wanted_index || !s->member.seen.is_current)
        return 0;
    r = continuity_test(s, e);
    if (r < 0 || (r > 0 && upload_wanted(s, e) != 0))
        return -1;
    u->wanted_index = index;
    u->wanted_ms = clock_monotonic_ms();
    return 0;
}

/* ---- uploading ---- */

/* An empty segment keeps a time up to which the head's revision was current. */
static int store_idle_time(struct site *s, int64_t until_ms, struct io_error *e)
{
    const struct head *head = &s->timeline.head;
    CLEANUP(scratch_fini) struct scratch file = {.dir = s->args->state};
    struct sealed empty = {
        .object = {.first = head->revision + 1, .last = head->revision, .until_ms = until_ms}};

    segment_begin(&file.pending);
    if (segment_end(&file, &s->timeline.id, s->wal, &empty.object, 0, e) != 0 ||
        scratch_view(&file, &empty.content, e) != 0)
        return -1;
    return store_segment(s, &empty, e);
}

/* A restore must know from when to when the clock was set back, to refuse the repeated times. */
static int store_setback(struct site *s, int64_t from_ms, int64_t to_ms, struct io_error *e)
{
    if (store_idle_time(s, from_ms, e) != 0)
        return -1;
    /* Readers ignore smaller steps, and a backup may have been dated a little earlier. */
    return store_idle_time(s, MAX(to_ms - LAYOUT_SETBACK_MS, 1), e);
}

/* The head also shows a step that this process has not seen. */
static int record_setback(struct site *s, struct io_error *e)
{
    const struct head *head = &s->timeline.head;
    struct setback *seen = &s->member.setback;
    int64_t now_ms = member_now_ms(&s->member);

    if (seen->revision != 0 && head->revision >= seen->revision) {
        if (store_setback(s, seen->from_ms, seen->to_ms, e) != 0)
            return -1;
        *seen = (struct setback){0};
    }
    if (s->member.seen.is_current && head->until_ms - now_ms > SETBACK_MS_MIN)
        return store_setback(s, head->until_ms, now_ms, e);
    return 0;
}

static int upload_segment(struct uploader *u, struct site *s, struct io_error *e)
{
    struct head *head = &s->timeline.head;
    uint64_t began_ms = clock_monotonic_ms();
    const struct sealed *sealed;
    bool is_last;
    int r;

    if (feed_sealed(u->feed) == NULL) {
        u->state.sealed_ms = began_ms;
        if (feed_seal(u->feed, &s->timeline.id, s->wal, e) != 0) {
            upload_leases(u, s, e);
            stop_uploading(u);
            return -1;
        }
    }
    sealed = feed_sealed(u->feed);
    is_last = sealed->is_last;
    if (upload_leases(u, s, e) != 0 || store_segment(s, sealed, e) != 0)
        return -1;
    head->revision = sealed->object.last;
    head->until_ms = sealed->object.until_ms;
    head->tail = sealed->tail;
    head->made_ms = sealed->made_ms;
    head->provenance = provenance_of_feed(u);
    u->uploaded = sealed->object;
    u->state.is_unpublished = true;
    feed_release(u->feed);
    /* After a slow upload another member may be further. */
    r = clock_monotonic_ms() - began_ms > s->args->period_ms / 4 ? read_head(u, s, e) : 0;
    if (r == 0 && u->state.role == UPLOADER_UPLOADING)
        r = record_setback(s, e) == 0 ? publish(u, s, e) : -1;
    if (is_last)
        stop_uploading(u);
    return r;
}

static int record_gap(struct uploader *u, struct site *s, int64_t lost, struct io_error *e)
{
    struct head *head = &s->timeline.head;

    if (store_idle_time(s, head->until_ms, e) != 0)
        return -1;
    note_gap(s, lost, "were compacted before they were uploaded");
    begin_chain(s, base_after_gap(s, feed_state(u->feed).compact_revision));
    feed_free(u->feed);
    u->feed = feed_new(&s->member, s->args->state, head);
    return publish(u, s, e);
}

/* `tail` is the feed's fingerprint of the head's revision, or 0. */
static int confirm_idle(struct uploader *u, struct site *s, uint32_t tail, struct io_error *e)
{
    struct head *head = &s->timeline.head;

    head->until_ms = s->member.seen.confirmed_ms;
    if (head->tail == 0 && tail != 0) {
        head->tail = tail;
        head->made_ms = member_time_of(&s->member, head->revision);
    }
    if (!provenance_is_known(&head->provenance))
        head->provenance = provenance_of_feed(u);
    return publish(u, s, e);
}

static int upload(struct uploader *u, struct site *s, bool is_final, struct io_error *e)
{
    /* The feed runs during requests, so this keeps its state as of the decision. */
    struct feed_state f = feed_state(u->feed);
    struct uploader_decision next;

    if (has_newer_users(s) ||
        !processes_have_all(&s->timeline.head.provenance.processes, &u->source))
        u->state.is_unpublished = true;
    next = track_and_decide(u, s, is_final);
    if (next.action == UPLOADER_WAIT)
        return 0;
    if (read_head(u, s, e) != 0)
        return -1;
    if (u->state.role != UPLOADER_UPLOADING)
        return 0;
    if (!next.skips_comparison && continuity_ensure(s, e) != 0)
        return -1;
    u->has_compared = true;
    if (record_setback(s, e) != 0)
        return -1;
    if (next.action == UPLOADER_UPLOAD_SEGMENT)
        return upload_segment(u, s, e);
    if (upload_leases(u, s, e) != 0)
        return -1;
    if (next.action == UPLOADER_RECORD_GAP)
        return record_gap(u, s, f.lost, e);
    if (next.action == UPLOADER_CONFIRM_IDLE)
        return confirm_idle(u, s, f.tail, e);
    return u->state.is_unpublished ? publish(u, s, e) : 0;
}

/* The feed compares only fingerprints, so it must not continue on a disk that may be a copy. What it
 * holds is uploaded as if the member were gone, and the next takeover compares the histories. */
int uploader_follow(struct uploader *u, struct site *s, struct io_error *e)
{
    struct observation *o = &s->member.seen;
    struct provenance fed = {u->source, lease_feed_state(feed_leases(u->feed)).read_index};
    bool awaits_quorum = !o->is_current && fed.index != 0;
    struct io_error ignored;

    if (o->predecessors.after >
        u->snapshot_index) { /* The watch may have gone on in another history. */
        stop_uploading(u);
        u->state.is_unpublished = false;
        return 0;
    }
    if (fed.index == 0) /* The first revisions arrive before the first leases. */
        fed.index = UINT64_MAX;
    if (!continuity_is_foreign(s, &fed)) {
        note_source(u, o);
        return 0;
    }
    o->is_current = false;
    if (awaits_quorum)
        return io_fail(e, IO_TRANSIENT, "the member has no quorum");
    for (int segments = 2; segments > 0 && u->feed != NULL; segments--)
        upload(u, s, true, &ignored);
    stop_uploading(u);
    u->state.is_unpublished = false;
    return io_fail(e, IO_TRANSIENT, "the member has restarted, perhaps with an earlier disk");
}

static int take_part(struct uploader *u, struct site *s, struct io_error *e)
{
    uint64_t now = clock_monotonic_ms();
    int r;

    u->has_compared = false;
    r = u->state.role == UPLOADER_UPLOADING ? upload(u, s, false, e) : stand_by(u, s, e);
    if (r == 0 || !u->has_compared)
        u->stuck_ms = 0;
    else if (u->stuck_ms == 0)
        u->stuck_ms = now;
    s->continuity.is_archive_stuck =
        u->stuck_ms != 0 && now - u->stuck_ms >= STUCK_PERIODS * s->args->period_ms;
    return r;
}

int uploader_step(struct uploader *u, struct site *s, bool is_final, struct io_error *e)
{
    int r;

    if (is_final)
        return u->feed != NULL ? upload(u, s, true, e) : 0;
    r = supply_leases(u, s, e);
    if (s->continuity.is_broken)
        return r;
    return take_part(u, s, e) != 0 ? -1 : r;
}
