/* Readers write nothing, so credentials that can only read are enough. */
#include "archive/reader/reader.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include "archive/reader/lone_file.h"
#include "archive/site/site.h"
#include "archive/format/times.h"
#include "lib/cli/moment.h"
#include "lib/offsite/bucket.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

/* Returns the location without the name of a backup; free(). */
static char *split_location(const char *given, bool is_object, struct reader *r)
{
    char *root = strchr(given, '/') != NULL ? xstrdup(given) : xasprintf("./%s", given);
    char *slashes[3] = {NULL}, *cut;
    struct timeline_id id;

    if (!is_object)
        return root;
    for (char *p = root; (p = strchr(p, '/')) != NULL; p++) {
        memmove(slashes, slashes + 1, 2 * sizeof(*slashes));
        slashes[2] = p;
    }
    r->is_lone_file = slashes[0] == NULL || !timeline_id_parse(slashes[0] + 1, &id) ||
                      !starts_with(slashes[1], "/backups/");
    cut = slashes[r->is_lone_file ? 2 : 0];
    r->backup_name = xstrdup(cut + 1);
    cut[cut == root] = '\0';
    return root;
}

/* A head is read before the listing, which then has all that the head promises. Returns the number
 * of timelines that `early` lacks, or -1. */
static int load_after(struct reader *r, struct catalog *early, struct io_error *e)
{
    size_t known = 0;

    for (struct timeline *t = early->timelines; t < early->timelines + early->count; t++)
        if (head_get(r->store, &t->id, &t->head, e) != 0 && e->code != IO_NOT_FOUND &&
            e->code != IO_CORRUPT)
            return -1;
    if (catalog_load(r->store, &r->catalog, e) != 0)
        return -1;
    for (size_t i = 0; i < r->catalog.count; i++)
        for (size_t k = 0; k < early->count; k++)
            if (strcmp(r->catalog.timelines[i].id.text, early->timelines[k].id.text) == 0) {
                r->catalog.timelines[i].head = early->timelines[k].head;
                known++;
            }
    return (int)(r->catalog.count - known);
}

/* A cluster that returns to a pruned timeline fills it again. */
static bool is_emptied(const struct timeline *t)
{
    return t->is_pruned && t->backup_count + t->segment_count + t->authority_count == 0;
}

static void drop_pruned(struct catalog *c)
{
    size_t kept = 0;

    for (struct timeline *t = c->timelines; t < c->timelines + c->count; t++)
        for (const struct timeline *o = c->timelines; o < c->timelines + c->count; o++)
            if (is_emptied(o) && (timeline_has_seen(t, o) || timeline_has_seen(o, t)))
                t->has_pruned_competitor = true;
    for (struct timeline *t = c->timelines; t < c->timelines + c->count; t++) {
        if (is_emptied(t))
            timeline_fini(t);
        else
            c->timelines[kept++] = *t;
    }
    c->count = kept;
}

/* A backup whose manifest is lost counts if the operator names it. It has a SHA-256 of its own. */
static void accept_named(struct timeline *t, const char *name)
{
    for (size_t i = 0; i < t->unverified_count; i++) {
        struct backup b = t->unverified[i];
        size_t at = t->backup_count;

        if (strcmp(b.name, name) != 0)
            continue;
        b.name = xstrdup(name);
        APPEND(t->backups, t->backup_count) = b;
        for (; at > 0 && strcmp(t->backups[at - 1].name, name) > 0; at--)
            t->backups[at] = t->backups[at - 1];
        t->backups[at] = b;
    }
}

/* Without an archive, only the witness shows that a timeline went on after a later one had begun. */
static int load_witnesses(struct reader *r, struct io_error *e)
{
    for (size_t i = 0; i + 1 < r->catalog.count; i++) {
        struct timeline *t = &r->catalog.timelines[i];
        struct head witness;

        if (witness_get(r->store, &t->id, NULL, &witness, e) == 0)
            t->witnessed_ms = witness.made_ms;
        else if (!layout_is_absent(e))
            return -1;
    }
    return 0;
}

static int load(struct reader *r, struct io_error *e)
{
    CLEANUP(catalog_fini) struct catalog early = {0};
    int unknown;

    if (layout_check_format(r->store, e) != 0 || catalog_load_ids(r->store, &early, e) != 0)
        return -1;
    unknown = load_after(r, &early, e);
    if (unknown > 0) { /* Their objects below timelines/ are lost. */
        catalog_fini(&early);
        early = r->catalog;
        r->catalog = (struct catalog){0};
        unknown = load_after(r, &early, e);
    }
    catalog_infer_origins(&r->catalog);
    drop_pruned(&r->catalog);
    for (size_t i = 0; i < r->catalog.count && r->backup_name != NULL; i++)
        accept_named(&r->catalog.timelines[i], r->backup_name);
    return unknown < 0 ? -1 : load_witnesses(r, e);
}

enum status reader_open(const struct arguments *a, struct reader *ret, struct io_error *e)
{
    CLEANUP(offsite_settings_fini) struct offsite_settings settings = {0};
    CLEANUP(freep) char *root = NULL;
    struct store_options o = {0};
    bool is_object;

    if (*a->location == '\0')
        return REFUSE(e, STATUS_USAGE, "the location is empty");
    if (a->settings != NULL && settings_read(a->settings, &settings, e) != 0)
        return STATUS_FAILED;
    if ((a->settings == NULL || a->credentials_file != NULL) &&
        bucket_read_settings(
            &(struct bucket_request){.location = a->location, .files = a->credentials_file},
            &settings, e) != 0)
        return STATUS_USAGE;
    o = settings_store_options(&settings);
    if (lone_file_probe(a->location, &o, &is_object, e) != 0)
        return STATUS_FAILED;
    root = split_location(a->location, is_object, ret);
    o.location = root;
    ret->store = store_open(&o, e);
    if (ret->store == NULL)
        return STATUS_USAGE;
    for (size_t i = 0; i < READER_DOWNLOADS_MAX; i++)
        if ((ret->others[i] = store_open(&o, e)) == NULL)
            return STATUS_FAILED;
    if (a->identity != NULL && pack_read_identity(a->identity, &ret->identity, e) != 0)
        return STATUS_NO_IDENTITY;
    return ret->is_lone_file || load(ret, e) == 0 ? STATUS_OK : STATUS_FAILED;
}

void reader_fini(struct reader *r)
{
    catalog_fini(&r->catalog);
    store_free(r->store);
    for (size_t i = 0; i < READER_DOWNLOADS_MAX; i++)
        store_free(r->others[i]);
    free(r->backup_name);
    buf_fini_secret(&r->identity);
}

enum status reader_download(struct reader *r, const char *name, struct scratch *to,
                            struct store_digest *ret_packed, struct io_error *e)
{
    CLEANUP(source_freep) struct source *in = store_get(r->store, name, e);
    struct bytes first;
    bool is_readable = in != NULL && source_peek(in, 1, &first, e) == 0;

    if (is_readable) {
        in = unpack(ret_packed != NULL ? store_measure(in, ret_packed) : in, name,
                    buf_bytes(&r->identity), e);
        if (in != NULL && scratch_append_source(to, in, e) == 0)
            return STATUS_OK;
    }
    if (strstr(e->text, name) == NULL)
        io_fail(e, e->code, "%s: %s", name, e->text);
    if (e->code == IO_DENIED && is_readable && name_is_encrypted(name))
        return STATUS_NO_IDENTITY;
    return e->code == IO_CORRUPT || e->code == IO_NOT_FOUND ? STATUS_NOT_RESTORABLE : STATUS_FAILED;
}

struct downloader {
    struct reader reader; /* a shallow copy with another store */
    reader_task *task;
    void *list;
    size_t next, count;
    struct io_error error;
    pthread_t thread;
    bool has_thread;
};

static void *run_downloader(void *arg)
{
    struct downloader *l = arg;

    while (l->next < l->count && l->task(&l->reader, l->list, l->next, &l->error) == 0)
        l->next += READER_DOWNLOADS_MAX;
    return NULL;
}

int reader_run_all(const struct reader *r, reader_task *task, void *list, size_t count,
                   struct io_error *e)
{
    struct downloader downloaders[READER_DOWNLOADS_MAX];
    size_t used = MIN(count, ARRAY_LEN(downloaders));
    int result = 0;

    for (size_t i = 0; i < used; i++) {
        downloaders[i] = (struct downloader){
            .reader = *r, .task = task, .list = list, .next = i, .count = count};
        downloaders[i].reader.store = r->others[i];
        downloaders[i].has_thread =
            pthread_create(&downloaders[i].thread, NULL, run_downloader, &downloaders[i]) == 0;
    }
    for (struct downloader *l = downloaders; l < downloaders + used; l++) {
        if (l->has_thread)
            pthread_join(l->thread, NULL);
        else
            run_downloader(l);
        if (l->next < count)
            result = io_fail(e, l->error.code, "%s", l->error.text);
    }
    return result;
}

static int download_one(struct reader *r, void *list, size_t i, struct io_error *e)
{
    struct download *d = (struct download *)list + i;

    d->status = reader_download(r, d->name, &d->file, NULL, &d->error);
    return 0;
}

void reader_download_all(struct reader *r, struct download *list, size_t count)
{
    reader_run_all(r, download_one, list, count, &(struct io_error){0});
}

/* A time from before the clock was set back must not move the timeline's end into the future. */
static int64_t cap_time(const struct timeline *t, const struct span *repeated, int64_t time_ms)
{
    int64_t head_ms = t->head.until_ms;

    return head_ms != 0 && time_ms - head_ms > LAYOUT_SETBACK_MS && time_ms <= repeated->last_ms
               ? head_ms
               : time_ms;
}

int64_t timeline_cap_time(const struct timeline *t, int64_t time_ms)
{
    const struct span repeated = repeated_times_of(t);

    return cap_time(t, &repeated, time_ms);
}

struct spans spans_of(const struct timeline *t)
{
    const struct span repeated = repeated_times_of(t);
    struct spans all = {.end = t->head.revision};
    struct span *s = NULL;
    size_t next = 0;

    for (const struct backup *b = t->backups; b < t->backups + t->backup_count; b++) {
        int64_t time_ms = cap_time(t, &repeated, b->time_ms);

        all.end = MAX(all.end, b->revision);
        if (b->bytes == 0)
            continue;
        if (s == NULL || b->revision > s->last) {
            s = &APPEND(all.list, all.count);
            *s = (struct span){b->revision, b->revision, time_ms, time_ms};
        }
        for (; next < t->segment_count && t->segments[next].first <= s->last + 1; next++) {
            if (t->segments[next].last < s->last)
                continue;
            s->last = t->segments[next].last;
            s->last_ms = MAX(s->last_ms, cap_time(t, &repeated, t->segments[next].until_ms));
        }
        s->first_ms = MIN(s->first_ms, time_ms);
        s->last_ms = MAX(s->last_ms, time_ms);
        if (t->head.revision == s->last)
            s->last_ms = MAX(s->last_ms, t->head.until_ms);
    }
    for (size_t i = 0; i < t->segment_count; i++)
        all.end = MAX(all.end, t->segments[i].last);
    return all;
}

void spans_fini(struct spans *s)
{
    free(TAKE(s->list));
}

struct span extent_of(const struct timeline *t)
{
    CLEANUP(spans_fini) struct spans all = spans_of(t);
    struct span extent = {0};

    for (size_t i = 0; i < all.count; i++)
        extent = (struct span){all.list[0].first, all.end,
                               i == 0 ? all.list[i].first_ms
                                      : MIN(extent.first_ms, all.list[i].first_ms),
                               MAX(extent.last_ms, all.list[i].last_ms)};
    return extent;
}

/* The receipts outlast a loss of all segments. Those for copies of the CA name no leader. */
static bool has_had_archive(const struct timeline *t)
{
    for (size_t i = 0; i < t->receipt_count; i++)
        if (t->receipts[i].flaws.leader != 0)
            return true;
    return t->segment_count > 0;
}

bool timeline_end_is_unknown(const struct timeline *t)
{
    int64_t last;

    if (t->head.revision != 0 || !has_had_archive(t))
        return false;
    last = t->segment_count > 0 ? t->segments[t->segment_count - 1].last : extent_of(t).last;
    /* With the archive off, nobody writes another head, and a backup mends the loss. */
    for (const struct backup *b = t->backups; b < t->backups + t->backup_count; b++)
        if (b->reason == REASON_GAP && b->revision >= last)
            return false;
    return true;
}

bool timeline_is_named(const struct timeline *t, const char *name)
{
    char *end;

    return strcmp(t->id.text, name) == 0 ||
           (strtoul(name, &end, 10) == t->id.number && *end == '\0');
}

int reader_find_named(const struct reader *r, const char *name, const struct timeline **ret,
                      struct io_error *e)
{
    const struct timeline *found = NULL;

    for (size_t i = 0; i < r->catalog.count; i++) {
        const struct timeline *t = &r->catalog.timelines[i];

        if (!timeline_is_named(t, name))
            continue;
        if (found != NULL)
            return io_fail(e, IO_FAILED, "both %s and %s have that number; give the whole ID",
                           found->id.text, t->id.text);
        found = t;
    }
    *ret = found;
    return 0;
}

bool cas_differ(const struct timeline *a, const struct timeline *b)
{
    return a->ca != 0 && b->ca != 0 && a->ca != b->ca;
}

const struct authority_object *current_authority_of(const struct timeline *t)
{
    const struct backup *b = timeline_newest_backup(t);

    return b == NULL || name_is_encrypted(b->name) ? timeline_newest_authority(t) : NULL;
}

const struct timeline *reader_find_heir(const struct reader *r, const struct timeline *from,
                                        const bool *is_excluded)
{
    const struct timeline *heir = from;
    int64_t latest_ms = extent_of(from).last_ms;

    for (const struct timeline *t = from + 1; t < r->catalog.timelines + r->catalog.count; t++) {
        bool has_backup = timeline_newest_backup(t) != NULL;
        int64_t end_ms = has_backup ? extent_of(t).last_ms : t->head.until_ms;

        /* A timeline that ended earlier was a copy, and no successor. */
        if ((is_excluded != NULL && is_excluded[t - from]) ||
            (!has_backup && t->authority_count == 0) || (end_ms != 0 && end_ms < latest_ms))
            continue;
        heir = t;
        latest_ms = MAX(latest_ms, end_ms);
    }
    return heir;
}

const struct authority_object *reader_find_authority(const struct reader *r,
                                                     const struct timeline *from)
{
    return current_authority_of(reader_find_heir(r, from, NULL));
}

int timeline_load_indexes(struct store *store, struct timeline *t, struct io_error *e)
{
    for (size_t i = 0; i < t->backup_count; i++) {
        struct manifest m = {0};

        if (t->backups[i].bytes > 0 && manifest_get(store, t->backups[i].name, &m, e) != 0) {
            if (!layout_is_absent(e) && e->code != IO_DENIED)
                return -1;
            fprintf(stderr, "Warning: %s\n", e->text);
            t->backups[i].bytes = 0;
        }
        t->backups[i].raft_index = m.provenance.index;
    }
    return 0;
}

void leases_skip_breaks(struct timeline *t)
{
    for (struct lease_object *l = t->leases; l < t->leases + t->lease_count; l++) {
        const struct receipt *r = timeline_find_receipt(t, l->name);

        if (r != NULL)
            l->after = MAX(l->after, r->flaws.break_end);
    }
}

bool leases_reach(const struct timeline *t, size_t backup, uint64_t end)
{
    uint64_t index = MAX(t->backups[backup].raft_index, UINT64_C(1));
    uint64_t next = backup + 1 < t->backup_count ? t->backups[backup + 1].raft_index : 0;

    for (size_t i = 0; i < t->lease_count; i++)
        if (t->leases[i].after <= index)
            index = MAX(index, t->leases[i].last);
    return index >= end || (next != 0 && index > next);
}

char *span_text(const struct span *s)
{
    return xasprintf("revisions %" PRId64 " to %" PRId64 " (%s to %s)", s->first, s->last,
                     moment_format(s->first_ms).text, moment_format(s->last_ms).text);
}
