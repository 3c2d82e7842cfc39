/*
 * A restore takes the newest CA, whatever the moment is, so that no revocation is undone. But the
 * order of the timelines does not say which is the newest: a later one may have an unrelated CA,
 * after an init or a drill, or a fork that lacks changes of the chosen one. So the copies are
 * compared. Of a fork, only the revocations are taken.
 */
#include "archive/reader/heritage.h"

#include <stdio.h>
#include <stdlib.h>
#include "lib/offsite/authority.h"
#include "lib/util/xmalloc.h"

/* The newest copy of a timeline. */
struct copy {
    json_t *registry; /* NULL: there is none, or it is unreadable */
    enum status status;
    struct io_error error;
};

/* The arrays have an element for each timeline, from the chosen one on. */
struct heritage {
    const struct timeline *timelines;
    struct copy *copies;
    bool *is_excluded;
    size_t count;
};

static struct copy read_copy(struct reader *r, const struct timeline *t, const char *dir)
{
    const struct authority_object *a = timeline_newest_authority(t);
    CLEANUP(scratch_fini) struct scratch file = {.dir = dir};
    struct copy c = {0};
    struct bytes text;

    if (a == NULL)
        return c;
    c.status = reader_download(r, a->name, &file, NULL, &c.error);
    if (c.status == STATUS_OK && scratch_view(&file, &text, &c.error) != 0)
        c.status = STATUS_FAILED;
    if (c.status == STATUS_OK &&
        (c.registry = json_loadb((const char *)text.data, text.len, 0, NULL)) == NULL)
        c.status = REFUSE(&c.error, STATUS_NOT_RESTORABLE, "%s is corrupt", a->name);
    buf_wipe(&file.pending);
    return c;
}

enum status heritage_identify(struct reader *r, bool is_chosen, const char *dir, struct io_error *e)
{
    for (size_t i = 0; i < r->catalog.count && r->identity.len > 0; i++) {
        struct timeline *t = &r->catalog.timelines[i];
        struct copy c;

        if (t->ca != 0)
            continue;
        c = read_copy(r, t, dir);
        if (c.status == STATUS_FAILED && !is_chosen && r->catalog.count > 1)
            return REFUSE(e, c.status, "%s. Try again, or give --timeline", c.error.text);
        if (c.status == STATUS_FAILED)
            fprintf(stderr, "Warning: cannot tell which CA timeline %s has: %s\n", t->id.text,
                    c.error.text);
        t->ca = offsite_authority_id(c.registry);
        json_decref(c.registry);
    }
    return STATUS_OK;
}

/* A timeline without a current, readable copy may descend too, and then no older copy will do. */
static bool may_descend(const struct heritage *h, size_t i)
{
    const struct timeline *from = h->timelines, *t = &h->timelines[i];

    if (from->authority_count == 0)
        return from->ca != 0 && from->ca == t->ca;
    if (h->copies[i].registry == NULL || current_authority_of(t) == NULL)
        return !cas_differ(from, t);
    return offsite_authority_descends(h->copies[i].registry, h->copies[0].registry);
}

static void adopt_revocations(const struct heritage *h, size_t i, json_t *registry)
{
    const struct copy *c = &h->copies[i];
    json_auto_t *names = offsite_authority_adopt_revocations(registry, c->registry);

    for (size_t k = 0; k < json_array_size(names); k++)
        fprintf(stderr, "Warning: %s was revoked in timeline %s, and stays revoked.\n",
                json_string_value(json_array_get(names, k)), h->timelines[i].id.text);
    if (c->status != STATUS_OK)
        fprintf(stderr, "Warning: revocations that only timeline %s has are missing: %s\n",
                h->timelines[i].id.text, c->error.text);
}

static enum status refuse_copy(const struct copy *c, struct io_error *e)
{
    return REFUSE(e, c->status, "%s%s", c->error.text,
                  c->status == STATUS_NOT_RESTORABLE ? ". To restore without the CA, add --new-ca"
                                                     : "");
}

static enum status compare(struct reader *r, struct heritage *h, const char *dir,
                           struct io_error *e)
{
    for (size_t i = 0; i < h->count; i++) {
        const struct timeline *t = &h->timelines[i];

        if (!cas_differ(h->timelines, t))
            h->copies[i] = read_copy(r, t, dir);
        if (h->copies[i].status == STATUS_FAILED)
            return refuse_copy(&h->copies[i], e);
        h->is_excluded[i] = i > 0 && !may_descend(h, i);
        if (h->is_excluded[i] && t->authority_count > 0 && h->copies[0].status == STATUS_OK)
            fprintf(stderr,
                    "The CA of timeline %s is not used, because it is not known to descend from "
                    "that of timeline %s.\n",
                    t->id.text, h->timelines->id.text);
    }
    return STATUS_OK;
}

static int append_text(const char *text, size_t len, void *buf)
{
    buf_append(buf, text, len);
    return 0;
}

static enum status choose(const struct reader *r, const struct heritage *h, struct buf *out,
                          struct io_error *e)
{
    const struct timeline *heir = reader_find_heir(r, h->timelines, h->is_excluded);
    const struct copy *c = &h->copies[heir - h->timelines];

    if (current_authority_of(heir) == NULL) {
        if (h->timelines->authority_count > 0)
            fputs("Warning: the stored CA is not used. Later backups were made without it, so it "
                  "may lack revocations.\n",
                  stderr);
        return STATUS_OK;
    }
    if (h->copies->status != STATUS_OK || c->status != STATUS_OK)
        return refuse_copy(c->status != STATUS_OK ? c : h->copies, e);
    if (heir != h->timelines)
        fprintf(stderr, "The CA is the later copy in timeline %s.\n", heir->id.text);
    for (size_t i = 1; i < h->count; i++)
        adopt_revocations(h, i, c->registry);
    json_dump_callback(c->registry, append_text, out, JSON_COMPACT | JSON_SORT_KEYS);
    return STATUS_OK;
}

enum status heritage_fetch(struct reader *r, const struct timeline *from, struct scratch *to,
                           struct io_error *e)
{
    size_t count = r->catalog.count - (size_t)(from - r->catalog.timelines);
    CLEANUP(freep) struct copy *copies = xcalloc(count, sizeof(*copies));
    CLEANUP(freep) bool *is_excluded = xcalloc(count, sizeof(*is_excluded));
    struct heritage h = {from, copies, is_excluded, count};
    enum status status = compare(r, &h, to->dir, e);

    if (status == STATUS_OK)
        status = choose(r, &h, &to->pending, e);
    for (size_t i = 0; i < count; i++)
        json_decref(copies[i].registry);
    return status;
}
