/* See loss.h. */
#include "archive/rehearsal/loss.h"

#include <inttypes.h>
#include <unistd.h>
#include "archive/upload/retention.h"
#include "lib/log/log.h"
#include "lib/util/clock.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/xmalloc.h"

void loss_init(struct loss *l, const char *path)
{
    json_error_t error;

    *l = (struct loss){.path = path, .seen = json_load_file(path, 0, &error)};
    if (l->seen == NULL && access(path, F_OK) == 0)
        log_to_stderr(LOG_LEVEL_WARN, "ignoring %s: %s", path, error.text);
}

void loss_fini(struct loss *l)
{
    json_decref(TAKE(l->seen));
}

void loss_forget(struct loss *l)
{
    loss_fini(l);
    unlink(l->path);
}

static bool is_same_location(const struct loss *l, const struct site *s)
{
    const char *endpoint = s->settings.endpoint; /* Two servers can have a bucket of one name. */

    return s->settings.location != NULL && field_is(l->seen, "location", s->settings.location) &&
           strcmp(field_text(l->seen, "endpoint"), endpoint != NULL ? endpoint : "") == 0;
}

int64_t loss_ms(const struct loss *l, const struct site *s)
{
    return is_same_location(l, s) && field_is(l->seen, "timeline", s->timeline.id.text)
               ? field_number(l->seen, "loss_ms")
               : 0;
}

const char *loss_text(const struct loss *l)
{
    return field_text(l->seen, "loss");
}

/* ---- one timeline, of which `seen` is the earlier result of describe, or NULL ---- */

static bool lists(const struct timeline *t, const char *name)
{
    for (size_t i = 0; i < t->backup_count; i++)
        if (strcmp(t->backups[i].name, name) == 0)
            return true;
    return false;
}

/* Returns the setting with which retention ran after a backup, or -1. That is not this member's if
 * the members' settings differ or have changed. Release 0.3.0 does not record it, so any value is
 * possible until this member has seen the backup and the result of its retention. */
static int64_t find_keep(struct site *s, const json_t *seen, const struct backup *b)
{
    struct manifest m = {0};
    struct io_error e;

    if (manifest_get(s->store, b->name, &m, &e) != 0 && e.code != IO_CORRUPT && e.code != IO_DENIED)
        return -1;
    if (m.keep > 0)
        return m.keep;
    if (json_object_get(json_object_get(seen, "backups"), b->name) == NULL ||
        llabs(member_now_ms(&s->member) - b->time_ms) -
                (int64_t)(REHEARSAL_PERIODS * s->args->period_ms) <
            m.took_ms)
        return 1;
    return s->settings.keep;
}

/* Whether retention explains that a backup is not listed. Returns 1, 0 or -1. */
static int has_expired(struct site *s, json_t *seen, const struct timeline *t, const char *name,
                       const json_t *backup)
{
    bool is_access = field_is(backup, "reason", reason_names[REASON_ACCESS]);

    /* A backup behind a fence may have expired before the fence was set, or while it was deleted. */
    for (size_t i = 0; i < t->fence_count; i++)
        if (t->fences[i].number == field_number(seen, "fence") &&
            t->fences[i].number >= field_number(backup, "number"))
            return 0;
    for (size_t i = t->backup_count; i-- > 0;) {
        int64_t later = retention_count_later(t, name, is_access, &t->backups[i]);
        int64_t keep = later > 0 ? find_keep(s, seen, &t->backups[i]) : 1;

        if (keep <= later)
            return keep < 0 ? -1 : 1;
    }
    return 0;
}

static bool lists_all(const struct timeline *t, json_t *seen)
{
    const char *name;
    json_t *backup;

    json_object_foreach(json_object_get(seen, "backups"), name, backup)
        if (!lists(t, name))
            return false;
    return true;
}

/* Returns the revision of the newest lost backup, 0 if none is lost, or -1 if the location does not
 * respond. It lists again, because a listing that coincides with retention can miss both the old
 * backup and the new one. */
static int64_t find_lost(struct site *s, json_t *seen, const struct timeline *t)
{
    CLEANUP(timeline_fini) struct timeline again = {.id = t->id};
    CLEANUP(catalog_fini) struct catalog c = {0};
    const struct timeline *marked;
    int64_t revision = 0;
    struct io_error e;
    const char *name;
    json_t *backup;

    if (lists_all(t, seen))
        return 0;
    if (timeline_load_backups(s->store, &again, &e) != 0 || catalog_load_ids(s->store, &c, &e) != 0)
        return -1;
    marked = catalog_find(&c, t->id.text);
    if (marked != NULL && marked->has_prune_begun)
        return 0;
    json_object_foreach(json_object_get(seen, "backups"), name, backup) {
        int r =
            lists(t, name) || lists(&again, name) ? 1 : has_expired(s, seen, &again, name, backup);

        if (r < 0)
            return -1;
        if (r == 0)
            revision = MAX(revision, field_number(backup, "revision"));
    }
    return revision;
}

static json_t *describe(const struct timeline *t)
{
    json_t *backups = json_object();

    for (const struct backup *b = t->backups; b < t->backups + t->backup_count; b++)
        json_object_set_new(backups, b->name,
                            json_pack("{sI sI ss}", "number", (json_int_t)b->number, "revision",
                                      (json_int_t)b->revision, "reason", reason_names[b->reason]));
    return json_pack("{so sI}", "backups", backups, "fence", (json_int_t)t->fence.number);
}

/* ---- the location, of which `record` is the file's next content ---- */

static void compare(struct site *s, json_t *record, const struct timeline *t)
{
    json_t *timelines = json_object_get(record, "timelines");
    int64_t revision = find_lost(s, json_object_get(timelines, t->id.text), t);

    if (revision < 0)
        return;
    json_object_set_new(timelines, t->id.text, describe(t));
    if (revision == 0)
        return;
    json_object_set_new(record, "loss_ms", json_integer(member_now_ms(&s->member)));
    json_object_set_new(
        record, "loss",
        json_sprintf(
            "backups have vanished from timeline %s, the newest of them at revision %" PRId64,
            t->id.text, revision));
    log_to_stderr(LOG_LEVEL_WARN, "found damage in the location: %s", field_text(record, "loss"));
}

/* The schedule lists only the member's own timeline. A timeline that has vanished with its markers is
 * only in the record. */
static void compare_others(struct site *s, json_t *record)
{
    json_auto_t *ids = json_copy(json_object_get(record, "timelines"));
    CLEANUP(catalog_fini) struct catalog c = {0};
    struct io_error e;
    const char *id;
    json_t *unused;

    if (catalog_load_ids(s->store, &c, &e) != 0)
        return;
    for (const struct timeline *t = c.timelines; t < c.timelines + c.count; t++)
        json_object_set_new(ids, t->id.text, json_null());
    json_object_del(ids, s->timeline.id.text);
    json_object_foreach(ids, id, unused) {
        CLEANUP(timeline_fini) struct timeline t = {0};
        const struct timeline *marked = catalog_find(&c, id);

        if (marked != NULL && marked->has_prune_begun)
            json_object_del(json_object_get(record, "timelines"), id);
        else if (timeline_id_parse(id, &t.id) && timeline_load_backups(s->store, &t, &e) == 0)
            compare(s, record, &t);
    }
}

static void remember(struct loss *l, json_t *taken)
{
    bool is_saved = !l->is_dirty && json_equal(l->seen, taken);
    CLEANUP(freep) char *text = is_saved ? NULL : json_dumps(taken, JSON_COMPACT);
    int r = text != NULL ? atomic_file_write(l->path, bytes_str(text), 0600, true) : 0;

    if (r != 0 && !l->is_dirty)
        log_to_stderr(LOG_LEVEL_WARN, "cannot write %s: %s", l->path, strerror(-r));
    l->is_dirty = r != 0;
    json_decref(l->seen);
    l->seen = taken;
}

void loss_check(struct loss *l, struct site *s)
{
    json_t *timelines = is_same_location(l, s) ? json_object_get(l->seen, "timelines") : NULL;
    int64_t found_ms = loss_ms(l, s);
    uint64_t now = clock_monotonic_ms();
    json_t *record;

    if (s->timeline.id.number == 0)
        return;
    record = json_pack("{ss ss* ss so sI ss}", "location", s->settings.location, "endpoint",
                       s->settings.endpoint, "timeline", s->timeline.id.text, "timelines",
                       json_is_object(timelines) ? json_copy(timelines) : json_object(), "loss_ms",
                       (json_int_t)found_ms, "loss", found_ms != 0 ? loss_text(l) : "");
    if (now >= l->others_due_ms || timelines == NULL ||
        !field_is(l->seen, "timeline", s->timeline.id.text)) {
        l->others_due_ms = now + REHEARSAL_PERIODS * s->args->period_ms;
        compare_others(s, record);
    }
    compare(s, record, &s->timeline);
    remember(l, record);
}
