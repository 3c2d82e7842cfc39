/* See findings.h. */
#include "archive/format/findings.h"

#include <stdio.h>
#include <stdlib.h>
#include "lib/util/hash/crc32c.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

#define NAMED_FIELD(key, field)                                                                    \
    {                                                                                              \
        .name = key, .offset = offsetof(struct findings, field)                                    \
    }
#define FIELD(field) NAMED_FIELD(#field, field)

static const struct {
    const char *name;
    size_t offset;
} numbers[] = {FIELD(number),         FIELD(time_ms),
               FIELD(newest_backup),  FIELD(first_backup),
               FIELD(last_revision),  FIELD(last_ms),
               FIELD(undated_ms),     FIELD(is_broken),
               FIELD(mends),          FIELD(read_backup),
               FIELD(read_revision),  FIELD(read_index),
               FIELD(damage_ms),      NAMED_FIELD("rival_ms", competitor_ms),
               FIELD(failed_trial_ms)};

/* One altered digit would widen a claim. */
static json_int_t checksum_of(const json_t *object)
{
    CLEANUP(freep) char *text = json_dumps(object, JSON_COMPACT | JSON_SORT_KEYS);

    return text != NULL ? (json_int_t)crc32c(0, text, strlen(text)) : -1;
}

int findings_get(struct store *store, const struct timeline *t, struct findings *ret,
                 struct io_error *e)
{
    struct note newest = timeline_newest_note(t, NOTE_REHEARSAL);
    json_auto_t *root = NULL;
    const json_t *o;

    if (newest.number != 0 &&
        layout_get_json(store, name_of_note(&t->id, &newest).text, &root, e) != 0 &&
        e->code != IO_CORRUPT)
        return -1;
    findings_fini(ret);
    o = json_object_get(root, "findings");
    if (field_number(root, "crc") != checksum_of(o))
        return 0;
    for (size_t i = 0; i < ARRAY_LEN(numbers); i++)
        *(int64_t *)(void *)((char *)ret + numbers[i].offset) = field_number(o, numbers[i].name);
    snprintf(ret->damage, sizeof(ret->damage), "%s", field_text(o, "damage"));
    snprintf(ret->competitor, sizeof(ret->competitor), "%s", field_text(o, "rival"));
    snprintf(ret->bad_authority.text, sizeof(ret->bad_authority.text), "%s",
             field_text(o, "bad_authority"));
    ret->damaged = json_incref(json_object_get(o, "damaged"));
    ret->activity = json_incref(json_object_get(o, "activity"));
    return 0;
}

int findings_load(struct store *store, const struct timeline *t, struct findings *ret,
                  struct io_error *e)
{
    CLEANUP(timeline_fini) struct timeline later = {.id = t->id};

    for (int attempts = 5; findings_get(store, t, ret, e) != 0; t = &later)
        if (e->code != IO_NOT_FOUND || --attempts == 0 ||
            timeline_load_backups(store, &later, e) != 0)
            return -1;
    return 0;
}

int findings_put(struct store *store, const struct timeline *t, const struct findings *f,
                 struct io_error *e)
{
    json_t *o = json_pack("{so? ss ss sO sO}", "damage", json_string(f->damage), "rival",
                          f->competitor, "bad_authority", f->bad_authority.text, "damaged",
                          f->damaged, "activity", f->activity);

    for (size_t i = 0; i < ARRAY_LEN(numbers); i++)
        json_object_set_new(
            o, numbers[i].name,
            json_integer(*(const int64_t *)(const void *)((const char *)f + numbers[i].offset)));
    return note_replace(store, t, &(struct note){NOTE_REHEARSAL, f->number, f->time_ms},
                        json_pack("{sI so}", "crc", checksum_of(o), "findings", o), e);
}

void findings_fini(struct findings *f)
{
    json_decref(f->damaged);
    json_decref(f->activity);
    *f = (struct findings){0};
}

void findings_note_damage(struct findings *f, const char *text)
{
    f->damage_ms = f->time_ms;
    snprintf(f->damage, sizeof(f->damage), "%s", text);
}

/* A restore reads all segments of a revision, and one that disagrees or is forbidden stops it. */
static void drop_segments(struct timeline *t, const struct findings *f)
{
    CLEANUP(freep) struct segment_object *bad = NULL;
    size_t count = 0;

    for (size_t i = 0; i < t->segment_count; i++)
        if (json_is_true(json_object_get(f->damaged, t->segments[i].name)))
            APPEND(bad, count) = t->segments[i];
    DROP_OBJECTS(t->segments, t->segment_count, s, findings_condemn(f, s->name));
    for (size_t i = 0; i < count; i++)
        DROP_OBJECTS(t->segments, t->segment_count, s,
                     s->first <= bad[i].last && s->last >= bad[i].first);
}

void findings_apply(const struct findings *f, struct timeline *t)
{
    for (size_t i = 0; i < t->backup_count; i++)
        if (findings_condemn(f, t->backups[i].name))
            t->backups[i].bytes = 0;
    drop_segments(t, f);
    DROP_OBJECTS(t->leases, t->lease_count, l, findings_condemn(f, l->name));
}

/* A cluster's rehearsals also read the other timelines. */
int findings_apply_stored(struct store *store, struct catalog *c, struct io_error *e)
{
    CLEANUP(findings_fini) struct findings f = {0};

    for (size_t i = 0; i < c->count; i++) {
        if (findings_load(store, &c->timelines[i], &f, e) != 0)
            return -1;
        for (size_t k = 0; k < c->count; k++)
            findings_apply(&f, &c->timelines[k]);
    }
    return 0;
}
