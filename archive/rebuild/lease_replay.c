/*
 * The logs form a chain of Raft indexes, and overlap where members have taken over from each other. A
 * log that cannot reach the moment is suspect, but one that overlaps it may reach it. After a lost
 * log, nothing is applied until a list of all leases.
 */
#include "archive/rebuild/lease_replay.h"

#include <inttypes.h>
#include "archive/format/lease_log.h"
#include "lib/etcd/fields.h"
#include "stored/kv/snapshot/etcd_buckets.h"

enum { OMITTED_MS = 1000 }; /* A time may lack the changes of so long before it, as for keys. */

struct walk {
    const struct plan *plan;
    const struct base *base;
    const struct replay *replay;
    struct lease_replay *result;
    uint64_t index;   /* The set is that of this entry, */
    int64_t time_ms;  /* and held at this time, if it is of the moment's revision. */
    size_t next;      /* log */
    uint64_t suspect; /* a change or list that may be on either side of the moment; 0: none */
    bool is_cut;      /* by a lost log */
    bool is_over;     /* The next change is after the moment. */
    struct io_error bad;
};

static void load_base(const struct base *base, struct lease_set *set)
{
    struct bbolt_bucket root = bbolt_root(&base->file.db), bucket;
    struct bbolt_cursor c;
    struct bbolt_item item;

    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_LEASE]), &bucket) != 0)
        return;
    for (bbolt_cursor_init(&c, &bucket); bbolt_cursor_next(&c, &item) == 1;)
        lease_set_put(set, (int64_t)pb_find_u64(item.value, PB_LEASE__ID),
                      (int64_t)pb_find_u64(item.value, PB_LEASE__TTL));
}

/* ---- where the moment lies ---- */

/* Whether a change is after the moment, whatever its time is. */
static bool is_past(const struct walk *w, int64_t revision, uint64_t index)
{
    return revision > w->replay->revision ||
           (revision == w->replay->revision && index > w->plan->lease_index);
}

static bool has_happened(const struct walk *w, const struct lease_change *c)
{
    if (c->revision != w->replay->revision)
        return c->revision < w->replay->revision;
    return c->kind != LEASE_ENDED_WITH_KEYS && c->index <= w->plan->lease_index &&
           (w->plan->time_ms == 0 || c->latest_ms <= w->plan->time_ms || c->index == w->index);
}

/* Whether the set is that of the moment, if this change is the next one. */
static bool holds_until(const struct walk *w, const struct lease_change *c)
{
    int64_t revision = MAX(c->revision, w->result->revision);

    if (revision != w->replay->revision)
        return revision > w->replay->revision;
    if (c->kind == LEASE_RECORD_BREAKS && w->plan->lease_index != UINT64_MAX)
        return w->index >= w->plan->lease_index;
    return lease_change_is_dated(c) ||
           w->plan->time_ms <= MAX(c->earliest_ms, w->time_ms) + OMITTED_MS;
}

static void end_walk(struct walk *w)
{
    w->is_over = true;
    if (!w->is_cut)
        w->suspect = 0;
}

/* The last revision up to the moment that needs no further log. */
static int64_t covered_revision(const struct walk *w)
{
    return MAX(w->result->revision, w->replay->earlier_revision);
}

static void explain_unknown_time(const struct walk *w, const char *cause)
{
    io_fail(&w->result->why, IO_FAILED,
            "leases may have been granted or revoked by %s: %s. Use --to %" PRId64 "@%" PRIu64
            "%s for the same keys with the last known leases",
            moment_format(w->plan->time_ms).text, cause, w->replay->revision, w->index,
            w->plan->timeline_flag.text);
}

/* `last` is the change that has not happened, or the break before such a list. */
static void stop_before(struct walk *w, const struct lease_change *last,
                        const struct lease_change *next)
{
    struct lease_replay *r = w->result;

    if (holds_until(w, last)) {
        end_walk(w);
        return;
    }
    if (w->is_cut || (w->suspect != 0 && w->suspect < next->index))
        return;
    w->suspect = next->index;
    r->revision = MAX(r->revision, last->revision);
    if (covered_revision(w) == w->replay->revision && w->plan->time_ms != 0) {
        explain_unknown_time(w, "the archive lacks the times of such changes");
        return;
    }
    io_fail(&r->why, IO_FAILED,
            "the archive lacks the leases of revisions %" PRId64 " to %" PRId64
            ". Use --to %" PRId64 "%s",
            MIN(covered_revision(w) + 1, w->replay->revision), next->revision, covered_revision(w),
            w->plan->timeline_flag.text);
    if (next->revision <= extent_of(w->plan->timeline).last)
        io_fail(&r->why, IO_FAILED, "%s or --to %" PRId64 "@%" PRIu64 "%s", r->why.text,
                next->revision, next->index, w->plan->timeline_flag.text);
}

/* ---- the logs ---- */

static void advance(struct walk *w, uint64_t index)
{
    w->index = index;
    if (index >= w->suspect)
        w->suspect = 0;
}

static void apply(struct walk *w, const struct lease_change *c)
{
    struct lease_replay *r = w->result;

    if (c->kind == LEASE_RECORD_BEGINS) {
        lease_set_fini(&r->set);
        w->is_cut = false;
    } else if (w->is_cut) {
        return;
    } else {
        lease_set_put(&r->set, c->id,
                      c->kind == LEASE_GRANTED || c->kind == LEASE_LISTED ? c->ttl : 0);
    }
    r->revision = MAX(r->revision, lease_change_revision_after(c));
    r->differs = true;
    advance(w, c->index);
    if (c->revision == w->replay->revision) {
        w->time_ms = MAX(w->time_ms, c->latest_ms);
        r->later_index = c->index;
    }
}

/* A log can be uploaded just before its member's disk is rolled back. The segment or the head then says
 * that no such change was made. */
static bool is_disowned(const struct walk *w, const struct lease_change *c)
{
    const struct lease_cursor *head = &w->plan->timeline->head.leases;
    const struct replay *p = w->replay;

    if (c->kind > LEASE_ENDED_WITH_KEYS)
        return false;
    if (p->lease_index != 0 && c->index > p->lease_index && c->revision < p->revision)
        return true;
    return head->index != 0 && c->index > MAX(head->index, p->lease_index) &&
           (c->revision < head->revision || c->latest_ms < head->until_ms - LAYOUT_TIME_ERROR_MS);
}

/* Whether the rest of the log leads from the set to its digest, or has a list that replaces the set. */
static bool continues(const struct walk *w, const struct lease_log *log)
{
    uint64_t digest = w->result->set.digest;
    struct lease_change c;

    for (struct pb_reader r = pb_reader(log->changes); lease_log_next(&r, &c);) {
        if (c.index <= w->index)
            continue;
        if (c.kind == LEASE_RECORD_BREAKS)
            return true;
        digest += lease_change_digest(&c);
    }
    return digest == log->digest;
}

/* Returns whether it has taken all changes. */
static bool take_changes(struct walk *w, struct bytes changes)
{
    struct pb_reader r = pb_reader(changes);
    struct lease_change c, previous = {0};
    uint64_t after = w->index;

    for (; lease_log_next(&r, &c); previous = c) {
        bool is_list = c.kind == LEASE_RECORD_BEGINS;

        if (c.index <= after)
            continue;
        if (is_disowned(w, &c))
            return false;
        /* A break has the index of its end. */
        if (!is_list &&
            is_past(w, c.revision, c.kind == LEASE_RECORD_BREAKS ? w->index + 1 : c.index)) {
            end_walk(w);
            return false;
        }
        if (c.kind == LEASE_RECORD_BREAKS)
            continue;
        if (!has_happened(w, &c)) {
            stop_before(w, is_list ? &previous : &c, &c);
            return false;
        }
        apply(w, &c);
    }
    return true;
}

static void distrust(struct walk *w, const struct lease_object *o)
{
    io_fail(&w->bad, IO_CORRUPT, "%s disagrees with the backup or another log", o->name);
    lease_set_fini(&w->result->set);
    load_base(w->base, &w->result->set);
    w->result->revision = w->base->revision;
    w->result->refusal = STATUS_NOT_RESTORABLE;
    w->is_cut = true;
}

static enum status open_log(const struct walk *w, const struct lease_object *o, struct download *d,
                            struct lease_log *ret, struct io_error *e)
{
    struct bytes content;
    enum status status = replay_view(w->plan, d, &content, e);

    if (status == STATUS_OK && lease_log_parse(content, w->plan->timeline, o, ret, e) != 0)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "%s: %s", o->name, e->text);
    return status;
}

static enum status take_download(struct walk *w, const struct lease_object *o, struct download *d,
                                 struct io_error *e)
{
    struct lease_log log = {0};
    enum status status = open_log(w, o, d, &log, e);

    if (status != STATUS_OK) {
        w->bad = *e;
        w->result->refusal = status;
        return status == STATUS_FAILED ? STATUS_FAILED : STATUS_OK;
    }
    if (!w->is_cut && !continues(w, &log))
        distrust(w, o);
    if (take_changes(w, log.changes) && !w->is_cut)
        advance(w, o->last);
    return STATUS_OK;
}

/* Decides what it can from the name. */
static bool is_needed(struct walk *w, const struct lease_object *o)
{
    if (w->is_over || o->last <= w->index)
        return false;
    if (o->after > w->index && w->suspect != 0 && o->after >= w->suspect) {
        w->is_over = true;
        return false;
    }
    w->is_cut = w->is_cut || o->after > w->index;
    if (is_past(w, o->revision, w->index + 1))
        end_walk(w);
    return !w->is_over;
}

static bool has_more(struct walk *w)
{
    const struct replay *p = w->replay;

    if (!w->is_cut && p->lease_index != 0 && w->index >= p->lease_index)
        w->result->revision = p->revision;
    if (!w->is_cut && is_past(w, w->result->revision, w->index + 1))
        end_walk(w);
    return !w->is_over;
}

static enum status take_batch(struct walk *w, struct reader *reader, struct io_error *e)
{
    const struct timeline *t = w->plan->timeline;
    const struct lease_object *first = &t->leases[w->next];
    size_t count = MIN(t->lease_count - w->next, (size_t)READER_DOWNLOADS_MAX);
    struct download list[READER_DOWNLOADS_MAX];
    enum status status = STATUS_OK;

    for (size_t i = 0; i < count; i++)
        list[i] = (struct download){.name = first[i].name, .file.dir = w->replay->events.dir};
    reader_download_all(reader, list, count);
    for (size_t i = 0; i < count; i++) {
        if (status == STATUS_OK && has_more(w) && is_needed(w, &first[i]))
            status = take_download(w, &first[i], &list[i], e);
        scratch_fini(&list[i].file);
    }
    w->next += count;
    return status;
}

/* Whether the moment lies in a break of one log, which another fills that may be of a lost history. The
 * break of a first list has no time, and covers all earlier logs. */
static bool fills_unasked(const struct walk *w, const struct lease_log *broken,
                          const struct lease_log *other)
{
    struct lease_change c;

    for (struct pb_reader r = pb_reader(broken->changes); lease_log_next(&r, &c);)
        if (c.kind == LEASE_RECORD_BREAKS && c.earliest_ms != 0 && c.index > w->index &&
            !is_past(w, c.revision, w->index))
            return !other->is_supplied && lease_log_find_flaw(other->changes) != LEASE_LOG_BROKEN;
    return false;
}

/* Logs that overlap are of one history only if they agree. One that cannot be read says nothing. */
static enum status compare_logs(struct walk *w, struct reader *reader,
                                const struct lease_object *const pair[2], uint64_t after,
                                struct io_error *e)
{
    struct download list[2] = {{.name = pair[0]->name, .file.dir = w->replay->events.dir},
                               {.name = pair[1]->name, .file.dir = w->replay->events.dir}};
    struct lease_log logs[2] = {0};
    enum status status;

    reader_download_all(reader, list, 2);
    status = open_log(w, pair[0], &list[0], &logs[0], e);
    if (status == STATUS_OK)
        status = open_log(w, pair[1], &list[1], &logs[1], e);
    if (status == STATUS_OK &&
        (!lease_logs_agree(logs, after, MIN(pair[0]->last, pair[1]->last)) ||
         fills_unasked(w, &logs[0], &logs[1]) || fills_unasked(w, &logs[1], &logs[0])))
        distrust(w, pair[1]);
    scratch_fini(&list[0].file);
    scratch_fini(&list[1].file);
    return status == STATUS_FAILED ? STATUS_FAILED : STATUS_OK;
}

static enum status compare_overlaps(struct walk *w, struct reader *reader, struct io_error *e)
{
    const struct timeline *t = w->plan->timeline;
    const struct lease_object *furthest = NULL;
    enum status status = STATUS_OK;

    for (size_t i = 0; status == STATUS_OK && i < t->lease_count && t->leases[i].after <= w->index;
         i++) {
        const struct lease_object *o = &t->leases[i];
        uint64_t after = MAX(o->after, (uint64_t)w->base->raft_index);

        if (furthest != NULL && after < MIN(furthest->last, o->last))
            status =
                compare_logs(w, reader, (const struct lease_object *[]){furthest, o}, after, e);
        if (furthest == NULL || o->last > furthest->last)
            furthest = o;
    }
    return status;
}

/* ---- the result ---- */

/* The index that the logs have to reach, unless they have a change after the moment. */
static uint64_t promised_index(const struct walk *w)
{
    const struct plan *p = w->plan;

    return MAX(w->replay->lease_index,
               p->lease_index == UINT64_MAX ? p->timeline->head.leases.index : p->lease_index);
}

/* Whether an uploader was recording the leases up to the moment, so that no further log means no
 * further change. */
static bool was_recorded(const struct walk *w)
{
    const struct head *head = &w->plan->timeline->head;
    int64_t revision = w->replay->revision;
    int64_t time_ms = w->plan->time_ms != 0 ? w->plan->time_ms : head->until_ms;

    if (head->leases.index != 0 && w->index >= head->leases.index &&
        (head->leases.revision > revision ||
         (head->leases.revision == revision && time_ms <= head->leases.until_ms)))
        return true;
    return w->result->revision == revision && time_ms <= MAX(w->time_ms, w->replay->lease_until_ms);
}

/* Of the first backup at or after the plan's time; zeroed if there is none, or it cannot be read. */
static struct manifest next_manifest(const struct walk *w, struct reader *reader)
{
    const struct plan *p = w->plan;
    const struct backup *b = p->backup, *end = p->timeline->backups + p->timeline->backup_count;
    struct io_error ignored;
    struct manifest m;

    while (b < end && (b->time_ms < p->time_ms || b->revision < w->replay->revision))
        b++;
    if (p->time_ms == 0 || b == end || manifest_get(reader->store, b->name, &m, &ignored) != 0)
        return (struct manifest){0};
    return m;
}

/* A backup's own time means that backup. The next one can show that no lease has changed since. */
static bool is_shown_by_backup(const struct walk *w, const struct manifest *next)
{
    const struct backup *b = w->plan->backup;

    return (w->plan->time_ms == b->time_ms && w->replay->revision == b->revision) ||
           (next->lease_index != 0 && next->lease_index <= w->index &&
            w->index <= next->provenance.index);
}

/* One may also be missing at the end, or between the last one and a suspect one that it overlaps. */
static bool has_lost_log(const struct walk *w)
{
    if (w->is_cut)
        return true;
    if (w->suspect != 0)
        return w->index < w->replay->lease_index && w->replay->lease_index < w->suspect;
    return !w->is_over && w->index < promised_index(w);
}

static bool is_earlier_backup(const struct manifest *m)
{
    return m->packed.bytes != 0 && m->provenance.processes.count == 0;
}

/* Whether objects of release 0.3.0 have the moment's revision, and reach its time. */
static bool is_of_earlier_release(const struct walk *w, const struct manifest *base,
                                  const struct manifest *next)
{
    const struct plan *p = w->plan;
    const struct head *head = &p->timeline->head;
    bool has_revision = w->replay->revision == w->replay->earlier_revision ||
                        (w->replay->revision == p->backup->revision && is_earlier_backup(base));

    return has_revision && w->result->later_index == 0 &&
           (p->time_ms <= w->replay->earlier_until_ms || is_earlier_backup(next) ||
            (head->leases.index == 0 && p->time_ms <= head->until_ms));
}

static enum lease_record classify(const struct walk *w, struct reader *reader,
                                  const struct manifest *base)
{
    bool is_newest_or_pinned = w->plan->time_ms == 0 && w->plan->lease_index != 0;
    struct manifest next = {0};

    if (has_lost_log(w) && !is_shown_by_backup(w, &next)) {
        io_fail(&w->result->why, IO_FAILED,
                "%s, so the leases after revision %" PRId64 " are unknown. Use --to %" PRId64
                "%s or a moment after a later backup",
                w->bad.code != IO_OK ? w->bad.text : "a lease log is missing", covered_revision(w),
                covered_revision(w), w->plan->timeline_flag.text);
        return !is_newest_or_pinned && is_of_earlier_release(w, base, &next) ? LEASES_UNRECORDED
                                                                             : LEASES_MISSING;
    }
    if (w->suspect == 0 && (w->is_over || was_recorded(w)))
        return LEASES_EXACT;
    next = next_manifest(w, reader);
    if (is_shown_by_backup(w, &next))
        return LEASES_EXACT;
    if (is_of_earlier_release(w, base, &next))
        return LEASES_UNRECORDED;
    if (w->suspect != 0)
        return LEASES_MISSING;
    /* The newest state is what was uploaded last, even if an uploader of 0.3.0 has idled since. */
    if (is_newest_or_pinned)
        return LEASES_UNRECORDED;
    explain_unknown_time(w, "the archive was off, or a member of release 0.3.0 uploaded it");
    return LEASES_MISSING;
}

enum status lease_replay_collect(struct reader *reader, const struct plan *plan,
                                 const struct base *base, const struct manifest *manifest,
                                 const struct replay *replay, struct lease_replay *ret,
                                 struct io_error *e)
{
    const struct timeline *t = plan->timeline;
    struct walk w = {.plan = plan,
                     .base = base,
                     .replay = replay,
                     .result = ret,
                     .index = (uint64_t)base->raft_index,
                     .time_ms = replay->time_ms};
    enum status status = STATUS_OK;

    *ret = (struct lease_replay){.revision = base->revision, .refusal = STATUS_NOT_RESTORABLE};
    /* A backup has the time of its end, but the leases of its beginning. */
    if (plan->time_ms != 0 && replay->revision == base->revision)
        w.time_ms -= manifest->took_ms;
    load_base(base, &ret->set);
    while (status == STATUS_OK && has_more(&w) && w.next < t->lease_count) {
        if (is_needed(&w, &t->leases[w.next]))
            status = take_batch(&w, reader, e);
        else
            w.next++;
    }
    if (status == STATUS_OK && w.next > 0)
        status = compare_overlaps(&w, reader, e);
    ret->record = classify(&w, reader, manifest);
    return status;
}
