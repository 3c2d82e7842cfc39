/* Readers write nothing, so credentials that can only read are enough. */
#include "archive/reader.h"

#include <assert.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include "archive/site.h"
#include "lib/cli/moment.h"
#include "lib/offsite/bucket.h"
#include "lib/util/text.h"
#include "lib/util/xmalloc.h"

static bool names_object(const char *location)
{
    static const char *const ends[] = {".db", ".db.zst", ".db.gz", ".db.age", ".db.zst.age"};
    size_t len = strlen(location);
    struct stat st;

    if (!starts_with(location, "s3://") && stat(location, &st) == 0)
        return !S_ISDIR(st.st_mode);
    for (size_t i = 0; i < ARRAY_LEN(ends); i++)
        if (len > strlen(ends[i]) && strcmp(location + len - strlen(ends[i]), ends[i]) == 0)
            return strchr(location + (starts_with(location, "s3://") ? 5 : 0), '/') != NULL;
    return false;
}

/* Returns the location without the name of a backup; free(). */
static char *split_location(const char *given, struct reader *r)
{
    char *root = strchr(given, '/') != NULL ? xstrdup(given) : xasprintf("./%s", given);
    char *slashes[3] = {NULL}, *cut;
    struct timeline_id id;

    if (!names_object(root))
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

static int load(struct reader *r, struct io_error *e)
{
    CLEANUP(catalog_fini) struct catalog early = {0};

    /* A head is read before the listing, which then has all that the head promises. */
    if (layout_check_format(r->store, e) != 0 || catalog_load_ids(r->store, &early, e) != 0)
        return -1;
    for (struct timeline *t = early.timelines; t < early.timelines + early.count; t++)
        if (head_get(r->store, &t->id, &t->head, e) != 0 && e->code != IO_NOT_FOUND &&
            e->code != IO_CORRUPT)
            return -1;
    if (catalog_load(r->store, &r->catalog, e) != 0)
        return -1;
    for (size_t i = 0; i < r->catalog.count; i++)
        for (size_t k = 0; k < early.count; k++)
            if (strcmp(r->catalog.timelines[i].id.text, early.timelines[k].id.text) == 0)
                r->catalog.timelines[i].head = early.timelines[k].head;
    return 0;
}

enum status reader_open(const struct arguments *a, struct reader *ret, struct io_error *e)
{
    CLEANUP(offsite_settings_fini) struct offsite_settings settings = {0};
    CLEANUP(freep) char *root = NULL;
    struct store_options o = {0};

    if (*a->location == '\0')
        return REFUSE(e, STATUS_USAGE, "the location is empty");
    root = split_location(a->location, ret);
    if (a->settings != NULL && settings_read(a->settings, &settings, e) != 0)
        return STATUS_FAILED;
    if ((a->settings == NULL || a->credentials_file != NULL) &&
        bucket_read_settings(
            &(struct bucket_request){.location = root, .files = a->credentials_file}, &settings,
            e) != 0)
        return STATUS_USAGE;
    o = settings_store_options(&settings);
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

struct lane {
    struct reader reader; /* a shallow copy with another store */
    struct download *download;
    pthread_t thread;
    bool has_thread;
};

static void *run_lane(void *arg)
{
    struct lane *l = arg;
    struct download *d = l->download;

    d->status = reader_download(&l->reader, d->name, &d->file, NULL, &d->error);
    return NULL;
}

void reader_download_all(struct reader *r, struct download *list, size_t count)
{
    struct lane lanes[READER_DOWNLOADS_MAX];

    assert(count <= READER_DOWNLOADS_MAX);
    for (size_t i = 0; i < count; i++) {
        lanes[i] = (struct lane){.reader = *r, .download = &list[i]};
        lanes[i].reader.store = r->others[i];
        lanes[i].has_thread = pthread_create(&lanes[i].thread, NULL, run_lane, &lanes[i]) == 0;
    }
    for (size_t i = 0; i < count; i++) {
        if (lanes[i].has_thread)
            pthread_join(lanes[i].thread, NULL);
        else
            run_lane(&lanes[i]);
    }
}

struct spans spans_of(const struct timeline *t)
{
    struct spans all = {.end = t->head.revision};
    struct span *s = NULL;
    size_t next = 0;

    for (const struct backup *b = t->backups; b < t->backups + t->backup_count; b++) {
        all.end = MAX(all.end, b->revision);
        if (b->bytes == 0)
            continue;
        if (s == NULL || b->revision > s->last) {
            s = &APPEND(all.list, all.count);
            *s = (struct span){b->revision, b->revision, b->time_ms, b->time_ms};
        }
        for (; next < t->segment_count && t->segments[next].first <= s->last + 1; next++) {
            if (t->segments[next].last < s->last)
                continue;
            s->last = t->segments[next].last;
            s->last_ms = MAX(s->last_ms, t->segments[next].until_ms);
        }
        s->first_ms = MIN(s->first_ms, b->time_ms);
        s->last_ms = MAX(s->last_ms, b->time_ms);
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

const struct authority_object *reader_find_authority(const struct reader *r,
                                                     const struct timeline *from)
{
    int64_t end_ms = extent_of(from).last_ms;

    for (size_t i = r->catalog.count; i-- > (size_t)(from - r->catalog.timelines);) {
        const struct timeline *t = &r->catalog.timelines[i];
        const struct backup *b = timeline_newest_backup(t);

        /* A timeline that ended earlier was a copy, and no successor. */
        if (b == NULL && t->authority_count > 0 &&
            (t->head.until_ms == 0 || t->head.until_ms >= end_ms))
            return timeline_newest_authority(t);
        if (b != NULL && extent_of(t).last_ms >= end_ms)
            return name_is_encrypted(b->name) ? timeline_newest_authority(t) : NULL;
    }
    return NULL;
}

char *span_text(const struct span *s)
{
    return xasprintf("revisions %" PRId64 " to %" PRId64 " (%s to %s)", s->first, s->last,
                     moment_format(s->first_ms).text, moment_format(s->last_ms).text);
}
