/* Writes the names of objects, and parses listings of them. A name counts only if writing its parts
 * gives the same name, so no foreign object passes. */
#include "archive/format/layout.h"

#include <endian.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include "lib/stream/pack.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

#define TIMELINES "timelines/"

const char *const reason_names[] = {"", "schedule", "gap", "access", "recipients"};

/* ---- names ---- */

struct timeline_id timeline_id_make(unsigned int number, uint64_t cluster_id, uint64_t incarnation)
{
    struct timeline_id id = {number, cluster_id, incarnation, ""};

    snprintf(id.text, sizeof(id.text), "%04u-%" PRIx64 "-%" PRIx64, number, cluster_id,
             incarnation);
    return id;
}

bool timeline_id_parse(const char *text, struct timeline_id *ret)
{
    struct timeline_id id;

    if (sscanf(text, "%9u-%16" SCNx64 "-%16" SCNx64, &id.number, &id.cluster_id, &id.incarnation) !=
        3)
        return false;
    *ret = timeline_id_make(id.number, id.cluster_id, id.incarnation);
    return starts_with(text, ret->text) && strcspn(text, "/") == strlen(ret->text);
}

struct name name_of_ca(const struct timeline_id *id, uint64_t ca)
{
    return NAME(TIMELINES "%s/%" PRIx64 ".ca", id->text, ca);
}

struct name name_of_origin(const struct timeline_id *id, const struct timeline_id *origin)
{
    return NAME(TIMELINES "%s/origin-%s", id->text, origin->text);
}

struct name name_of_competitor(const struct timeline_id *id, const struct timeline_id *competitor)
{
    return NAME(TIMELINES "%s/rival-%s", id->text, competitor->text);
}

struct name name_of_pruning(const struct timeline_id *id)
{
    return NAME(TIMELINES "%s/pruning", id->text);
}

struct name name_of_pruned(const struct timeline_id *id)
{
    return NAME(TIMELINES "%s/pruned", id->text);
}

struct name name_of_wal(const struct timeline_id *id, uint64_t wal)
{
    return NAME(TIMELINES "%s/%" PRIx64, id->text, wal);
}

struct name name_of_head(const struct timeline_id *id)
{
    return NAME("%s/head.json", id->text);
}

struct name name_of_claim(const struct timeline_id *id)
{
    return NAME("%s/backups/claim.json", id->text);
}

struct name name_of_fence(const struct timeline_id *id, const struct fence *f)
{
    return NAME("%s/backups/fence-%018" PRId64 "-%06" PRId64 ".json", id->text, f->revision,
                f->number);
}

struct name name_of_manifest(const char *backup_name)
{
    return NAME("%.190s" LAYOUT_MANIFEST_SUFFIX, backup_name);
}

struct name name_of_receipt(const struct timeline_id *id, const struct receipt *r)
{
    return NAME("%s/receipts/%016" PRIx64 "-%" PRIu64 "-%" PRIx64 "-%" PRIx64 "-%" PRIu64
                "-%" PRId64 "-%" PRIx64,
                id->text, r->key, r->bytes, r->checksum, r->wal, r->flaws.break_end,
                r->flaws.undated_ms, r->flaws.leader);
}

uint64_t receipt_key(const char *name)
{
    return le64toh(sha256_u64(bytes_str(name)));
}

uint64_t receipt_checksum(const struct store_digest *d)
{
    return wire_load_be64(d->sha256);
}

struct name name_of_note(const struct timeline_id *id, const struct note *n)
{
    return NAME("%s/backups/%s-%018" PRId64 "-%" PRId64 ".json", id->text,
                n->kind == NOTE_TRIAL ? "trial" : "rehearsal", n->number, n->time_ms);
}

struct name name_of_backup(const struct timeline_id *id, const struct backup *b, const char *suffix)
{
    return NAME("%s/backups/%018" PRId64 "-%06" PRId64 "-%" PRId64 "-%s.db%s", id->text,
                b->revision, b->number, b->time_ms, reason_names[b->reason], suffix);
}

struct name name_of_segment(const struct timeline_id *id, const struct segment_object *s,
                            const char *suffix)
{
    return NAME("%s/segments/%018" PRId64 "-%018" PRId64 "-%" PRId64 ".seg%s", id->text, s->first,
                s->last, s->until_ms, suffix);
}

struct name name_of_leases(const struct timeline_id *id, const struct lease_object *o,
                           const char *suffix)
{
    return NAME("%s/leases/%018" PRIu64 "-%018" PRIu64 "-%" PRId64 "-%" PRIx64 ".log%s", id->text,
                o->after, o->last, o->revision, o->wal, suffix);
}

struct name name_of_authority(const struct timeline_id *id, const struct authority_object *a,
                              const char *suffix)
{
    return NAME("%s/backups/authority-%018" PRId64 "-%06" PRId64 "-%016" PRIx64 ".json%s", id->text,
                a->version, a->number, a->digest, suffix);
}

static bool ends_with(const char *text, const char *end)
{
    return strlen(text) >= strlen(end) && strcmp(text + strlen(text) - strlen(end), end) == 0;
}

static const char *suffix_of(const char *name)
{
    static const char *const suffixes[] = {".zst.age", ".age", ".zst"};

    for (size_t i = 0; i < ARRAY_LEN(suffixes); i++)
        if (ends_with(name, suffixes[i]))
            return suffixes[i];
    return "";
}

/* ---- listing ---- */

/* A manifest is listed right after its backup. */
static void take_backup(struct timeline *t, const struct store_object *o)
{
    bool is_manifest = ends_with(o->name, LAYOUT_MANIFEST_SUFFIX);
    CLEANUP(freep) char *name =
        xstrndup(o->name, strlen(o->name) - (is_manifest ? strlen(LAYOUT_MANIFEST_SUFFIX) : 0));
    struct backup b = {0};
    char reason[16];

    if (sscanf(strchr(name, '/'), "/backups/%18" SCNd64 "-%18" SCNd64 "-%18" SCNd64 "-%15[a-z]",
               &b.revision, &b.number, &b.time_ms, reason) != 4)
        return;
    for (size_t i = 0; i < ARRAY_LEN(reason_names); i++)
        if (strcmp(reason, reason_names[i]) == 0)
            b.reason = (enum reason)i;
    if (b.revision < 1 || strcmp(name_of_backup(&t->id, &b, suffix_of(name)).text, name) != 0)
        return;
    b.name = TAKE(name);
    if (!is_manifest) {
        b.bytes = o->bytes;
        APPEND(t->unverified, t->unverified_count) = b;
        return;
    }
    if (t->unverified_count > 0 &&
        strcmp(t->unverified[t->unverified_count - 1].name, b.name) == 0) {
        b.bytes = t->unverified[--t->unverified_count].bytes;
        free(t->unverified[t->unverified_count].name);
    }
    APPEND(t->backups, t->backup_count) = b;
}

static bool take_receipt(struct timeline *t, const char *name)
{
    struct receipt r;

    if (sscanf(strchr(name, '/'),
               "/receipts/%16" SCNx64 "-%18" SCNu64 "-%16" SCNx64 "-%16" SCNx64 "-%18" SCNu64
               "-%18" SCNd64 "-%16" SCNx64,
               &r.key, &r.bytes, &r.checksum, &r.wal, &r.flaws.break_end, &r.flaws.undated_ms,
               &r.flaws.leader) != 7 ||
        strcmp(name_of_receipt(&t->id, &r).text, name) != 0)
        return false;
    APPEND(t->receipts, t->receipt_count) = r;
    return true;
}

static bool take_note(struct timeline *t, const char *name)
{
    struct note n = {.kind = name_is_trial(name) ? NOTE_TRIAL : NOTE_REHEARSAL};

    if (sscanf(strchr(name, '/'), "/backups/%*[a-z]-%18" SCNd64 "-%18" SCNd64, &n.number,
               &n.time_ms) != 2 ||
        strcmp(name_of_note(&t->id, &n).text, name) != 0)
        return false;
    APPEND(t->notes, t->note_count) = n;
    return true;
}

static void take_object(struct timeline *t, const struct store_object *o)
{
    const char *rest = strchr(o->name, '/'), *suffix = suffix_of(o->name);
    struct segment_object s = {.bytes = o->bytes};
    struct lease_object l = {.bytes = o->bytes};
    struct authority_object a = {.bytes = o->bytes};
    struct fence f;

    if (sscanf(rest, "/segments/%18" SCNd64 "-%18" SCNd64 "-%18" SCNd64, &s.first, &s.last,
               &s.until_ms) == 3) {
        if (s.first < 2 || s.last < s.first - 1 ||
            strcmp(name_of_segment(&t->id, &s, suffix).text, o->name) != 0)
            return;
        s.name = xstrdup(o->name);
        APPEND(t->segments, t->segment_count) = s;
    } else if (sscanf(rest, "/leases/%18" SCNu64 "-%18" SCNu64 "-%18" SCNd64 "-%16" SCNx64,
                      &l.after, &l.last, &l.revision, &l.wal) == 4) {
        if (strcmp(name_of_leases(&t->id, &l, suffix).text, o->name) != 0)
            return;
        l.name = xstrdup(o->name);
        APPEND(t->leases, t->lease_count) = l;
    } else if (sscanf(rest, "/backups/authority-%18" SCNd64 "-%18" SCNd64 "-%16" SCNx64, &a.version,
                      &a.number, &a.digest) == 3) {
        if (!name_is_encrypted(o->name) ||
            strcmp(name_of_authority(&t->id, &a, suffix).text, o->name) != 0)
            return;
        a.name = xstrdup(o->name);
        APPEND(t->authorities, t->authority_count) = a;
    } else if (sscanf(rest, "/backups/fence-%18" SCNd64 "-%18" SCNd64, &f.revision, &f.number) ==
               2) {
        if (strcmp(name_of_fence(&t->id, &f).text, o->name) != 0)
            return;
        APPEND(t->fences, t->fence_count) = f;
        t->fence =
            (struct fence){MAX(t->fence.number, f.number), MAX(t->fence.revision, f.revision)};
    } else if (strcmp(name_of_claim(&t->id).text, o->name) == 0) {
        t->has_claim = true;
    } else if (!take_receipt(t, o->name) && !take_note(t, o->name)) {
        take_backup(t, o);
    }
}

static void take_marker(struct timeline *t, const struct store_object *o)
{
    const char *last = strrchr(o->name, '/') + 1, *dash = strchr(last, '-');
    uint64_t number = strtoull(last, NULL, 16);
    struct timeline_id other;
    bool has_other = dash != NULL && timeline_id_parse(dash + 1, &other);

    if (strcmp(name_of_wal(&t->id, number).text, o->name) == 0)
        APPEND(t->wals, t->wal_count) = number;
    else if (strcmp(name_of_ca(&t->id, number).text, o->name) == 0)
        t->ca = number;
    else if (strcmp(name_of_pruned(&t->id).text, o->name) == 0)
        t->is_pruned = t->has_prune_begun = true;
    else if (strcmp(name_of_pruning(&t->id).text, o->name) == 0)
        t->has_prune_begun = true;
    else if (has_other && strcmp(name_of_origin(&t->id, &other).text, o->name) == 0)
        t->origin = other;
    else if (has_other && strcmp(name_of_competitor(&t->id, &other).text, o->name) == 0)
        APPEND(t->competitors, t->competitor_count) = other;
}

static bool visit_catalog(void *user, const struct store_object *o)
{
    struct catalog *c = user;
    bool is_marker = starts_with(o->name, TIMELINES);
    struct timeline_id id;
    size_t at = 0;

    if (!timeline_id_parse(o->name + (is_marker ? strlen(TIMELINES) : 0), &id) ||
        strchr(o->name, '/') == NULL)
        return true;
    /* The markers are listed last, and may be all that is left of an early timeline. */
    while (at < c->count && strcmp(c->timelines[at].id.text, id.text) < 0)
        at++;
    if (at == c->count || strcmp(c->timelines[at].id.text, id.text) != 0) {
        APPEND(c->timelines, c->count) = (struct timeline){0};
        memmove(c->timelines + at + 1, c->timelines + at,
                (c->count - 1 - at) * sizeof(*c->timelines));
        c->timelines[at] = (struct timeline){.id = id};
    }
    if (!name_is_trial(o->name))
        c->written_ms = MAX(c->written_ms, o->modified_ms);
    (is_marker ? take_marker : take_object)(&c->timelines[at], o);
    return true;
}

int catalog_load(struct store *store, struct catalog *ret, struct io_error *e)
{
    *ret = (struct catalog){0};
    return store_list(store, "", visit_catalog, ret, e);
}

int catalog_load_ids(struct store *store, struct catalog *ret, struct io_error *e)
{
    *ret = (struct catalog){0};
    return store_list(store, TIMELINES, visit_catalog, ret, e);
}

void origin_inherit(struct timeline_id *origin, const struct timeline_id *id,
                    const struct timeline *from)
{
    if (from->id.number < id->number)
        *origin = origin->number == 0 || strcmp(origin->text, from->origin.text) == 0 ? from->origin
                                                                                      : *id;
}

void catalog_infer_origins(struct catalog *c)
{
    for (struct timeline *t = c->timelines; t < c->timelines + c->count; t++) {
        if (t->origin.number != 0)
            continue;
        for (const struct timeline *earlier = c->timelines; earlier < t; earlier++)
            origin_inherit(&t->origin, &t->id, earlier);
        if (t->origin.number == 0)
            t->origin = t->id;
    }
}

void catalog_fini(struct catalog *c)
{
    for (size_t i = 0; i < c->count; i++)
        timeline_fini(&c->timelines[i]);
    free(c->timelines);
    *c = (struct catalog){0};
}

struct timeline *catalog_find(const struct catalog *c, const char *id)
{
    for (size_t i = 0; i < c->count; i++)
        if (strcmp(c->timelines[i].id.text, id) == 0)
            return &c->timelines[i];
    return NULL;
}

struct listing {
    struct timeline *timeline;
    int64_t first_max;
};

static bool visit_timeline(void *user, const struct store_object *o)
{
    const struct listing *l = user;
    struct timeline *t = l->timeline;

    take_object(t, o);
    if (t->segment_count == 0 || t->segments[t->segment_count - 1].first <= l->first_max)
        return true;
    free(t->segments[--t->segment_count].name);
    return false;
}

int timeline_load_backups(struct store *store, struct timeline *t, struct io_error *e)
{
    CLEANUP(timeline_fini) struct timeline fresh = {.id = t->id, .head = t->head};
    struct timeline old = *t;

    if (store_list(store, NAME("%s/backups/", t->id.text).text, visit_timeline,
                   &(struct listing){&fresh, 0}, e) != 0)
        return -1;
    fresh.segments = TAKE(old.segments);
    fresh.segment_count = old.segment_count;
    old.segment_count = 0;
    *t = fresh;
    fresh = old;
    return 0;
}

int timeline_load_segments(struct store *store, struct timeline *t, int64_t first_max,
                           struct io_error *e)
{
    return store_list(store, NAME("%s/segments/", t->id.text).text, visit_timeline,
                      &(struct listing){t, first_max}, e);
}

static bool visit_leases(void *user, const struct store_object *o)
{
    const struct listing *l = user;
    struct timeline *t = l->timeline;

    take_object(t, o);
    return t->lease_count == 0 || t->leases[t->lease_count - 1].after < (uint64_t)l->first_max;
}

int timeline_load_leases(struct store *store, struct timeline *t, int64_t index_max,
                         struct io_error *e)
{
    return store_list(store, NAME("%s/leases/", t->id.text).text, visit_leases,
                      &(struct listing){t, index_max}, e);
}

int timeline_load_receipts(struct store *store, struct timeline *t, struct io_error *e)
{
    return store_list(store, NAME("%s/receipts/", t->id.text).text, visit_timeline,
                      &(struct listing){t, INT64_MAX}, e);
}

void timeline_fini(struct timeline *t)
{
    for (size_t i = 0; i < t->backup_count; i++)
        free(t->backups[i].name);
    for (size_t i = 0; i < t->unverified_count; i++)
        free(t->unverified[i].name);
    for (size_t i = 0; i < t->segment_count; i++)
        free(t->segments[i].name);
    for (size_t i = 0; i < t->authority_count; i++)
        free(t->authorities[i].name);
    for (size_t i = 0; i < t->lease_count; i++)
        free(t->leases[i].name);
    free(t->leases);
    free(t->backups);
    free(t->unverified);
    free(t->segments);
    free(t->authorities);
    free(t->wals);
    free(t->competitors);
    free(t->fences);
    free(t->receipts);
    free(t->notes);
    *t = (struct timeline){0};
}

bool timeline_has_seen(const struct timeline *t, const struct timeline *competitor)
{
    for (size_t i = 0; i < t->competitor_count; i++)
        if (strcmp(t->competitors[i].text, competitor->id.text) == 0)
            return true;
    return false;
}

bool timeline_has_wal(const struct timeline *t, uint64_t wal)
{
    for (size_t i = 0; i < t->wal_count; i++)
        if (t->wals[i] == wal)
            return true;
    return false;
}

const struct backup *timeline_newest_backup(const struct timeline *t)
{
    for (size_t i = t->backup_count; i-- > 0;)
        if (t->backups[i].bytes > 0)
            return &t->backups[i];
    return NULL;
}

const struct authority_object *timeline_newest_authority(const struct timeline *t)
{
    return t->authority_count > 0 ? &t->authorities[t->authority_count - 1] : NULL;
}

/* Rehearsals are numbered in their order, but the number of a trial is its result. */
struct note timeline_newest_note(const struct timeline *t, enum note_kind kind)
{
    struct note newest = {.kind = kind};

    for (size_t i = 0; i < t->note_count; i++)
        if (t->notes[i].kind == kind &&
            (kind != NOTE_TRIAL || t->notes[i].time_ms >= newest.time_ms))
            newest = t->notes[i];
    return newest;
}

int64_t timeline_failed_trial_ms(const struct timeline *t)
{
    struct note trial = timeline_newest_note(t, NOTE_TRIAL);

    return trial.number == 0 ? trial.time_ms : 0;
}

const struct receipt *timeline_find_receipt(const struct timeline *t, const char *name)
{
    uint64_t key = receipt_key(name);
    size_t low = 0, high = t->receipt_count;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (t->receipts[middle].key < key)
            low = middle + 1;
        else
            high = middle;
    }
    return low < t->receipt_count && t->receipts[low].key == key ? &t->receipts[low] : NULL;
}

bool timeline_is_ambiguous(const struct timeline *t, const struct segment_object *o)
{
    const struct receipt *first = o->first <= o->last ? timeline_find_receipt(t, o->name) : NULL;

    for (const struct receipt *r = first;
         r != NULL && r < t->receipts + t->receipt_count && r->key == first->key; r++)
        if (r->flaws.leader != first->flaws.leader && r->checksum != first->checksum)
            return true;
    return false;
}
