/* Finds another cluster that uploads to the same location. */
#include <stdio.h>
#include "archive/rehearsal/rehearse_internal.h"
#include "archive/format/times.h"

/* Other clocks may be wrong, so only the first rehearsal compares their times with its own. */
void rehearsal_find_competitor(struct rehearsal *x)
{
    const struct catalog *c = &x->reader.catalog;
    struct findings *f = &x->found;
    int64_t recent_ms = f->time_ms - COMPETITOR_PERIODS * (int64_t)x->args->period_ms;

    for (const struct timeline *t = c->timelines; t < c->timelines + c->count; t++) {
        int64_t last_ms = MAX(MAX(extent_of(t).last_ms, t->head.until_ms),
                              timeline_newest_note(t, NOTE_REHEARSAL).time_ms);
        int64_t known_ms = field_number(x->previous.activity, t->id.text);
        int64_t seen_ms = strcmp(x->previous.competitor, t->id.text) == 0
                              ? MIN(x->previous.competitor_ms, f->time_ms)
                              : 0;

        if (t == x->own)
            continue;
        if (repeated_times_of(t).last_ms > last_ms) /* Its clock was set back. */
            known_ms = MIN(known_ms, last_ms);
        json_object_set_new(f->activity, t->id.text, json_integer(MAX(last_ms, known_ms)));
        if (x->previous.number == 0)
            known_ms = t->id.number >= x->own->id.number
                           ? recent_ms
                           : MAX(recent_ms, x->own->backups[0].time_ms);
        if (last_ms > known_ms)
            seen_ms = f->time_ms;
        if (seen_ms > MAX(f->competitor_ms, recent_ms)) {
            f->competitor_ms = seen_ms;
            snprintf(f->competitor, sizeof(f->competitor), "%s", t->id.text);
        }
    }
}

/* A timeline that has advanced between two rehearsals was live with this one, whatever the clocks say. */
static int mark_competitors(const struct rehearsal *x, struct io_error *e)
{
    const struct catalog *c = &x->reader.catalog;

    for (const struct timeline *t = c->timelines; t < c->timelines + c->count; t++)
        if (x->previous.number != 0 && !timeline_has_seen(x->own, t) &&
            field_number(x->found.activity, t->id.text) >
                field_number(x->previous.activity, t->id.text) &&
            layout_ensure_json(x->reader.store, name_of_competitor(&x->own->id, &t->id).text,
                               json_object(), e) != 0)
            return -1;
    return 0;
}

int rehearsal_update_markers(const struct rehearsal *x, struct io_error *e)
{
    /* The cluster has returned to a pruned timeline, whose loss must not pass for that prune. */
    if (x->own->has_prune_begun &&
        (store_delete(x->reader.store, name_of_pruning(&x->own->id).text, e) != 0 ||
         store_delete(x->reader.store, name_of_pruned(&x->own->id).text, e) != 0))
        return -1;
    return mark_competitors(x, e);
}
