/* See site.h. */
#include "archive/site/site.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include "lib/offsite/authority.h"
#include "lib/util/process/pod.h"

enum { BUSY_SEGMENT_BYTES = 8 << 20 }; /* Only a member under load fills one so far. */

int settings_read(const char *path, struct offsite_settings *ret, struct io_error *e)
{
    char why[OFFSITE_ERROR_BYTES];
    int r = offsite_settings_load(path, ret, why);

    return r == 0 ? 0 : io_fail(e, r == -ENOENT ? IO_NOT_FOUND : IO_FAILED, "%s", why);
}

int site_open(struct site *s, const struct store_options *how, struct io_error *e)
{
    struct store_options o;

    if (settings_read(s->args->settings, &s->settings, e) != 0)
        return -1;
    s->packing = (struct pack_options){.compress = s->settings.compress,
                                       .recipients = s->settings.recipients,
                                       .recipient_count = s->settings.recipient_count};
    o = settings_store_options(&s->settings);
    o.marker = s->settings.continues != NULL ? OFFSITE_MARKER : how->marker;
    o.cancel = how->cancel;
    o.attempts = how->attempts;
    o.stall_s = how->stall_s;
    s->store = store_open(&o, e);
    return s->store != NULL ? 0 : -1;
}

void site_close(struct site *s)
{
    store_free(TAKE(s->store));
    s->heads = s->witnesses = s->claims = (struct series){0};
    offsite_settings_fini(&s->settings);
    s->settings = (struct offsite_settings){0};
}

void site_fini(struct site *s)
{
    site_close(s);
    timeline_fini(&s->timeline);
    findings_fini(&s->findings);
    member_fini(&s->member);
}

static bool shares_wal(const struct timeline *t, const struct observation *o)
{
    for (size_t i = 0; i < o->wals.count; i++)
        if (timeline_has_wal(t, o->wals.list[i]))
            return true;
    return false;
}

/* Whether the observed cluster has had that history, or was told to continue it. */
static bool is_related_to(const struct site *s, const struct timeline *t)
{
    const char *continues = s->settings.continues;

    return shares_wal(t, &s->member.seen) ||
           (continues != NULL && t->id.cluster_id == strtoull(continues, NULL, 16));
}

enum status site_find_timeline(struct site *s, unsigned int spent, struct timeline_id *ret,
                               bool *ret_is_new, struct io_error *e)
{
    const struct observation *o = &s->member.seen;
    CLEANUP(catalog_fini) struct catalog c = {0};
    struct timeline_id own = {0}, newest = {0};
    bool is_related = false;

    if (layout_check_format(s->store, e) != 0 || catalog_load_ids(s->store, &c, e) != 0)
        return STATUS_FAILED;
    for (size_t i = 0; i < c.count; i++) {
        const struct timeline_id *id = &c.timelines[i].id;

        is_related = is_related || is_related_to(s, &c.timelines[i]);
        if (shares_wal(&c.timelines[i], o) && id->cluster_id == o->cluster_id &&
            id->incarnation == o->incarnation && id->number > MAX(own.number, spent))
            own = *id;
        if (id->number >= newest.number)
            newest = *id;
    }
    if (own.number == 0 && !o->is_current) /* The others' WALs may be there. */
        return REFUSE(e, STATUS_FAILED, "the member has no quorum");
    if (c.count > 0 && !is_related)
        return REFUSE(e, STATUS_FOREIGN,
                      "%s has the backups of another cluster%s, %" PRIx64
                      ". Choose another location, or if this cluster was restored from there or "
                      "has replaced all members since, %s %" PRIx64,
                      store_location(s->store),
                      newest.cluster_id == o->cluster_id ? " with the same ID" : "",
                      newest.cluster_id,
                      host_or_pod("run \"conclave backup\" with --continue",
                                  "set the Helm value backup.continue to"),
                      newest.cluster_id);
    *ret_is_new = own.number == 0;
    *ret = own.number != 0
               ? own
               : timeline_id_make(MAX(newest.number, spent) + 1, o->cluster_id, o->incarnation);
    return STATUS_OK;
}

static int put_origin(struct site *s, const struct timeline_id *id,
                      const struct timeline_id *origin, struct io_error *e)
{
    return layout_ensure_json(s->store, name_of_origin(id, origin).text, json_object(), e);
}

/* It follows the WALs, or else another member could take the timeline for another cluster's. */
static int record_origin(struct site *s, const struct timeline_id *id, struct io_error *e)
{
    CLEANUP(catalog_fini) struct catalog c = {0};
    struct timeline_id origin = {0};
    const struct timeline *own;

    if (catalog_load_ids(s->store, &c, e) != 0)
        return -1;
    own = catalog_find(&c, id->text);
    if (own == NULL || own->origin.number != 0)
        return 0;
    catalog_infer_origins(&c);
    for (const struct timeline *t = c.timelines; t < own; t++) {
        /* Those of release 0.3.0 keep their origin when the first timeline is deleted. */
        if (t->id.number > 1 && put_origin(s, &t->id, &t->origin, e) != 0)
            return -1;
        if (is_related_to(s, t))
            origin_inherit(&origin, id, t);
    }
    return put_origin(s, id, origin.number != 0 ? &origin : &own->origin, e);
}

int site_enroll(struct site *s, const struct timeline_id *id, struct io_error *e)
{
    const struct wals *wals = &s->member.seen.wals;
    uint64_t ca = offsite_authority_read_id(s->args->settings);

    for (size_t i = 0; i < wals->count; i++)
        if (layout_ensure_json(s->store, name_of_wal(id, wals->list[i]).text, json_object(), e) !=
            0)
            return -1;
    if (ca != 0 && layout_ensure_json(s->store, name_of_ca(id, ca).text, json_object(), e) != 0)
        return -1;
    if (id->number > 1 && record_origin(s, id, e) != 0)
        return -1;
    s->enrolled = *wals;
    return 0;
}

bool site_is_on_timeline(const struct site *s)
{
    return s->timeline.id.number != 0 && s->wal == s->member.seen.wal &&
           s->timeline.id.incarnation == s->member.seen.incarnation;
}

uint64_t site_recipients_digest(const struct site *s)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < s->settings.recipient_count; i++)
        sum += sha256_u64(bytes_str(s->settings.recipients[i]));
    return sum;
}

static int read_back(struct store *store, const char *name, const struct store_digest *written,
                     struct io_error *e)
{
    struct store_digest found = {0};

    if (layout_measure(store, name, &found, e) != 0)
        return -1;
    if (memcmp(found.sha256, written->sha256, SHA256_BYTES) != 0)
        return io_fail(e, IO_CORRUPT, "%s differs from what was uploaded", name);
    return 0;
}

static int put_packed(struct site *s, const char *name, struct bytes content, bool is_hurried,
                      struct store_digest *ret, struct io_error *e)
{
    CLEANUP(source_freep) struct source *packed = NULL;
    struct pack_options packing = s->packing;

    packing.is_hurried = is_hurried;
    packed = pack(source_of_bytes(content), &packing, e);
    return packed != NULL ? store_put(s->store, name, packed, ret, e) : -1;
}

int site_upload(struct site *s, const char *name, struct bytes content, struct store_digest *ret,
                struct io_error *e)
{
    struct io_error ignored;

    if (put_packed(s, name, content, false, ret, e) != 0)
        return -1;
    if (read_back(s->store, name, ret, e) == 0)
        return 0;
    store_delete(s->store, name, &ignored);
    return -1;
}

int site_put_receipt(struct site *s, const char *name, const struct store_digest *digest,
                     struct flaws flaws, const char *text, struct io_error *e)
{
    struct receipt r = {receipt_key(name), digest->bytes, receipt_checksum(digest), s->wal, flaws};
    CLEANUP(source_freep) struct source *in = source_of_bytes(bytes_str(text != NULL ? text : ""));

    return store_put(s->store, name_of_receipt(&s->timeline.id, &r).text, in, NULL, e);
}

int site_archive(struct site *s, const char *name, struct bytes content, struct flaws flaws,
                 const char *receipt, struct io_error *e)
{
    struct store_digest digest;

    return put_packed(s, name, content, content.len >= BUSY_SEGMENT_BYTES, &digest, e) == 0
               ? site_put_receipt(s, name, &digest, flaws, receipt, e)
               : -1;
}
