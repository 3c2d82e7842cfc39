/* See loss.h. */
#include "archive/rehearsal/loss.h"

#include <inttypes.h>
#include "lib/log/log.h"
#include "lib/offsite/status.h"

void loss_recall(struct loss *l, const char *status_path, const char *location)
{
    struct offsite_status old;

    if (offsite_status_load(status_path, &old) != 0 || strcmp(old.location, location) != 0 ||
        !timeline_id_parse(old.timeline, &l->timeline))
        return;
    /* The file lacks the backup's number, and the lowest one raises no false alarm. */
    l->known = (struct backup){
        .number = old.backup_ms != 0, .revision = old.backup_revision, .time_ms = old.backup_ms};
    l->found_ms = old.damage_ms;
    snprintf(l->text, sizeof(l->text), "%s", old.damage);
}

/* Retention removes a backup only in favor of later ones. Those have higher numbers, unless members
 * have made them at the same time. After a loss, the numbers are used again. */
static bool lacks(const struct timeline *t, const struct backup *known, int64_t keep)
{
    for (const struct backup *b = t->backups; b < t->backups + t->backup_count; b++) {
        if (b->number > known->number ||
            (b->revision == known->revision && b->time_ms == known->time_ms))
            return false;
        keep -= b->number == known->number;
    }
    return keep > 0;
}

/* Returns 1, 0, or -1 if the location does not respond. It lists again, because a listing that
 * coincides with retention can miss both the old backup and the new one. */
static int is_lost(const struct loss *l, struct site *s, bool has_moved)
{
    CLEANUP(timeline_fini) struct timeline again = {.id = l->timeline};
    CLEANUP(catalog_fini) struct catalog c = {0};
    const struct timeline *t;
    struct io_error e;

    if (timeline_load_backups(s->store, &again, &e) != 0 || catalog_load_ids(s->store, &c, &e) != 0)
        return -1;
    t = catalog_find(&c, l->timeline.text);
    if (t != NULL && (t->is_pruned || has_moved))
        return 0;
    return lacks(&again, &l->known, s->settings.keep);
}

void loss_check(struct loss *l, struct site *s)
{
    const struct backup *newest = timeline_newest_backup(&s->timeline);
    bool has_moved = strcmp(l->timeline.text, s->timeline.id.text) != 0;
    int r = 0;

    if (s->timeline.id.number == 0)
        return;
    if (l->known.number != 0 && (has_moved || lacks(&s->timeline, &l->known, s->settings.keep)))
        r = is_lost(l, s, has_moved);
    if (r < 0)
        return;
    if (r > 0) {
        l->found_ms = member_now_ms(&s->member);
        snprintf(l->text, sizeof(l->text),
                 "backups have vanished from timeline %s, the newest of them at revision %" PRId64,
                 l->timeline.text, l->known.revision);
        log_to_stderr(LOG_LEVEL_WARN, "found damage in the location: %s", l->text);
    } else if (has_moved && l->known.number != 0) {
        *l = (struct loss){0}; /* Like the findings, it ends with its timeline. */
    }
    l->timeline = s->timeline.id;
    if (newest != NULL || has_moved || r > 0)
        l->known = newest != NULL ? *newest : (struct backup){0};
    l->known.name = NULL;
}
