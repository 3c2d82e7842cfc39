/* See head.h. */
#include "archive/format/head.h"

#include <inttypes.h>
#include "lib/util/clock.h"

static struct lease_cursor cursor_from_json(const json_t *o)
{
    return (struct lease_cursor){.index = (uint64_t)field_number(o, "index"),
                                 .sequence = (uint64_t)field_number(o, "sequence"),
                                 .digest = field_hex(o, "digest"),
                                 .tail = (uint32_t)field_number(o, "tail"),
                                 .revision = field_number(o, "revision"),
                                 .until_ms = field_number(o, "until_ms")};
}

static json_t *cursor_to_json(const struct lease_cursor *c)
{
    if (c->index == 0)
        return NULL;
    return json_pack("{sI sI ss sI sI sI}", "index", (json_int_t)c->index, "sequence",
                     (json_int_t)c->sequence, "digest", NAME("%" PRIx64, c->digest).text, "tail",
                     (json_int_t)c->tail, "revision", (json_int_t)c->revision, "until_ms",
                     (json_int_t)c->until_ms);
}

int head_get(struct store *store, const struct timeline_id *id, struct head *ret,
             struct io_error *e)
{
    return head_poll(&(struct series){0}, store, id, ret, e);
}

int head_poll(struct series *series, struct store *store, const struct timeline_id *id,
              struct head *ret, struct io_error *e)
{
    struct name name = name_of_head(id);
    json_auto_t *o = NULL;

    if (series_get(series, store, name.text, &o, e) != 0)
        return -1;
    if (!field_is(o, "timeline", id->text) || field_number(o, "revision") < 1)
        return io_fail(e, IO_CORRUPT, "%s is not the head of that timeline", name.text);
    *ret = (struct head){.uploader = field_hex(o, "uploader"),
                         .base = field_number(o, "base"),
                         .revision = field_number(o, "revision"),
                         .until_ms = field_number(o, "until_ms"),
                         .tail = (uint32_t)field_number(o, "tail"),
                         .made_ms = field_number(o, "made_ms"),
                         .provenance = provenance_of_json(o),
                         .gap_ms = field_number(o, "gap_ms"),
                         .gap_first = field_number(o, "gap_first"),
                         .gap_last = field_number(o, "gap_last"),
                         .auth_revision = field_number(o, "auth_revision"),
                         .auth_enabled = json_is_true(json_object_get(o, "auth_enabled")),
                         .leases = cursor_from_json(json_object_get(o, "leases")),
                         .leases_wanted = cursor_from_json(json_object_get(o, "leases_wanted"))};
    return 0;
}

int head_put(struct series *series, struct store *store, const struct timeline_id *id,
             const struct head *h, struct io_error *e)
{
    json_t *o = json_pack(
        "{ss ss sI sI sI sI sI sI sI sI sI sb so* so*}", "timeline", id->text, "uploader",
        NAME("%" PRIx64, h->uploader).text, "base", (json_int_t)h->base, "revision",
        (json_int_t)h->revision, "until_ms", (json_int_t)h->until_ms, "tail", (json_int_t)h->tail,
        "made_ms", (json_int_t)h->made_ms, "gap_ms", (json_int_t)h->gap_ms, "gap_first",
        (json_int_t)h->gap_first, "gap_last", (json_int_t)h->gap_last, "auth_revision",
        (json_int_t)h->auth_revision, "auth_enabled", h->auth_enabled, "leases",
        cursor_to_json(&h->leases), "leases_wanted", cursor_to_json(&h->leases_wanted));

    return series_put(series, store, name_of_head(id).text,
                      provenance_add_to_json(&h->provenance, o), e);
}

static struct name name_of_witness(const struct timeline_id *id)
{
    return NAME("%s/witness.json", id->text);
}

int witness_get(struct store *store, const struct timeline_id *id, const char *backup_name,
                struct head *ret, struct io_error *e)
{
    return witness_poll(&(struct series){0}, store, id, backup_name, ret, e);
}

int witness_poll(struct series *series, struct store *store, const struct timeline_id *id,
                 const char *backup_name, struct head *ret, struct io_error *e)
{
    json_auto_t *o = NULL;

    if (series_get(series, store, name_of_witness(id).text, &o, e) != 0)
        return -1;
    if (backup_name != NULL && !field_is(o, "backup", backup_name))
        return io_fail(e, IO_NOT_FOUND, "%s has no witness", backup_name);
    *ret = (struct head){.revision = field_number(o, "revision"),
                         .tail = (uint32_t)field_number(o, "tail"),
                         .made_ms = field_number(o, "made_ms"),
                         .provenance = provenance_of_json(o)};
    return 0;
}

int witness_put(struct series *series, struct store *store, const struct timeline_id *id,
                const char *backup_name, const struct head *w, struct io_error *e)
{
    json_t *o =
        json_pack("{ss sI sI sI}", "backup", backup_name, "revision", (json_int_t)w->revision,
                  "tail", (json_int_t)w->tail, "made_ms", (json_int_t)w->made_ms);

    return series_put(series, store, name_of_witness(id).text,
                      provenance_add_to_json(&w->provenance, o), e);
}

int claim_get(struct series *series, struct store *store, const struct timeline *t,
              struct name *ret, struct io_error *e)
{
    json_auto_t *o = NULL;

    if ((t->has_claim || store_is_versioned(store)) &&
        series_get(series, store, name_of_claim(&t->id).text, &o, e) != 0 && !layout_is_absent(e))
        return -1;
    *ret = NAME("%s", field_text(o, "claim"));
    return 0;
}

int claim_put(struct series *series, struct store *store, const struct timeline_id *id,
              uint64_t member_id, struct io_error *e)
{
    struct name claim = NAME("%" PRIx64 "-%" PRIu64, member_id, clock_monotonic_ms());

    return series_put(series, store, name_of_claim(id).text, json_pack("{ss}", "claim", claim.text),
                      e);
}

int claim_clear(struct series *series, struct store *store, const struct timeline_id *id,
                struct io_error *e)
{
    return series_clear(series, store, name_of_claim(id).text, e);
}
