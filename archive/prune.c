/*
 * prune: removes a timeline that the member's cluster has left behind. Without --delete it only
 * checks, and prints what would go.
 *
 * The manifests go first, oldest first, so whatever an interrupted run leaves in the listing can be
 * restored. The markers below timelines/ stay: a setting `continues` may name that cluster, and the
 * timeline's number must not be given out again.
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include "archive/reader/plan.h"
#include "archive/rehearsal/rehearse.h"
#include "archive/site/site.h"
#include "lib/offsite/status.h"
#include "lib/util/xmalloc.h"

/* All below TIMELINE/, also what this release does not know. */
struct inventory {
    struct name prefix;
    char **names;
    size_t count;
    uint64_t bytes;
    int64_t modified_ms; /* the latest */
    int64_t modern_ms;   /* likewise, of the objects that release 0.3.0 does not write */
};

static bool visit(void *user, const struct store_object *o)
{
    struct inventory *v = user;

    APPEND(v->names, v->count) = xstrdup(o->name);
    v->bytes += o->bytes;
    if (!name_is_trial(o->name))
        v->modified_ms = MAX(v->modified_ms, o->modified_ms);
    if (strstr(o->name, "/backups/rehearsal-") != NULL || strstr(o->name, "/receipts/") != NULL)
        v->modern_ms = MAX(v->modern_ms, o->modified_ms);
    return true;
}

static int inventory_load(struct store *store, const struct timeline_id *id, struct inventory *ret,
                          struct io_error *e)
{
    snprintf(ret->prefix.text, sizeof(ret->prefix.text), "%s/", id->text);
    return store_list(store, ret->prefix.text, visit, ret, e);
}

static void inventory_fini(struct inventory *v)
{
    for (size_t i = 0; i < v->count; i++)
        free(v->names[i]);
    free(v->names);
}

/* ---- the checks, which return 0 or -1 ---- */

static int check_was_pruned(const struct reader *r, const char *name, struct io_error *e)
{
    CLEANUP(catalog_fini) struct catalog c = {0};

    if (catalog_load_ids(r->store, &c, e) != 0)
        return -1;
    for (size_t i = 0; i < c.count; i++)
        if (c.timelines[i].is_pruned && timeline_is_named(&c.timelines[i], name))
            return 0;
    return io_fail(e, IO_FAILED, "%s has no timeline %s; \"conclave backup\" lists them",
                   store_location(r->store), name);
}

static int find_own(const struct arguments *a, struct timeline_id *ret, struct io_error *e)
{
    CLEANUP(site_fini) struct site s = {.args = a};
    bool is_new;

    if (site_open(&s, &(struct store_options){0}, e) != 0 ||
        member_init(&s.member, a->endpoint, e) != 0 || member_observe(&s.member, e) != 0)
        return -1;
    /* It may be a former member, whose cluster has gone on in another timeline. */
    if (!s.member.seen.is_current)
        return io_fail(e, IO_FAILED, "the member has no quorum");
    return site_find_timeline(&s, 0, ret, &is_new, e) == STATUS_OK ? 0 : -1;
}

static int check_own(const struct arguments *a, const struct reader *r,
                     const struct timeline_id *id, const struct timeline *target, struct plan *ret,
                     struct io_error *e)
{
    if (strcmp(id->text, target->id.text) == 0)
        return io_fail(e, IO_FAILED, "%s is this cluster's own timeline", id->text);
    if (plan_make(r, &(struct moment){0}, 0, id->text, ret, e) != STATUS_OK ||
        (a->deletes && rehearse_newest(a, id, e) != 0))
        return io_fail(e, IO_FAILED,
                       "this cluster has no good backup of its own; run \"conclave backup --now\" "
                       "first: %s",
                       e->text);
    if (name_is_encrypted(ret->backup->name) && ret->timeline->ca != 0 &&
        ret->timeline->authority_count == 0)
        return io_fail(e, IO_FAILED,
                       "this cluster's CA is not stored; run \"conclave backup --now\" first");
    return 0;
}

/* Both times are the store's, so no host's clock matters. */
static int check_silent(const struct arguments *a, struct store *store, const struct timeline *own,
                        const struct inventory *target, struct io_error *e)
{
    CLEANUP(inventory_fini) struct inventory v = {0};

    if (inventory_load(store, &own->id, &v, e) != 0)
        return -1;
    if (v.modified_ms - target->modified_ms >= OFFSITE_SILENT_S * INT64_C(1000))
        return 0;
    return io_fail(e, IO_FAILED,
                   "timeline %s may be live: it was last written at %s. Stop its cluster, or "
                   "switch its backups off, and try again once this cluster has uploaded for "
                   "%d s beyond that time",
                   a->timeline, moment_format(target->modified_ms).text, OFFSITE_SILENT_S);
}

/* Whether the target may be all that shows an earlier timeline's copy of the CA to be outdated. */
static bool depends_on(const struct timeline *t, const struct timeline *target,
                       const struct timeline *own)
{
    bool own_succeeds = own > t && own->ca != 0 && (own->ca == t->ca || own->ca == target->ca);

    return t != own && t->authority_count > 0 && !cas_differ(t, target) && !own_succeeds &&
           target->backup_count + target->authority_count > 0;
}

static int check_dependents(const struct reader *r, const struct timeline *target,
                            const struct timeline *own, struct io_error *e)
{
    for (const struct timeline *t = r->catalog.timelines; t < target; t++)
        if (depends_on(t, target, own))
            return io_fail(e, IO_FAILED,
                           "without timeline %s, an earlier one could be restored with an outdated "
                           "CA. Prune timeline %s first",
                           target->id.text, t->id.text);
    return 0;
}

/* ---- the removal ---- */

static int remove_one(struct reader *r, void *names, size_t i, struct io_error *e)
{
    return store_delete(r->store, ((char **)names)[i], e);
}

static int remove_timeline(const struct reader *r, const struct timeline *t,
                           const struct inventory *v, struct io_error *e)
{
    struct io_error ignored;

    /* Without this marker, the members would report the backups as lost. */
    if (layout_ensure_json(r->store, name_of_pruning(&t->id).text, json_object(), e) != 0)
        return -1;
    for (size_t i = 0; i < t->backup_count; i++)
        if (store_delete(r->store, name_of_manifest(t->backups[i].name).text, e) != 0)
            return -1;
    /* In this order, no older copy ever passes for the newest. */
    for (size_t i = 0; i < t->authority_count; i++)
        if (store_delete(r->store, t->authorities[i].name, e) != 0)
            return -1;
    if (reader_run_all(r, remove_one, v->names, v->count, e) != 0)
        return -1;
    /* That permission is optional. In a directory, a recent upload may be of any timeline. */
    (void)store_clean(r->store, v->prefix.text, OFFSITE_SILENT_S, &ignored);
    return layout_put_json(r->store, name_of_pruned(&t->id).text, json_object(), e);
}

static void print_json(const struct timeline *t, const struct timeline *own,
                       const struct inventory *v)
{
    struct span extent = extent_of(t);
    CLEANUP(freep) char *text = extent.first != 0 ? span_text(&extent) : NULL;
    bool keeps_ca = t->ca != 0 && t->ca == own->ca && current_authority_of(own) != NULL;
    /* Without an archive, release 0.3.0 is silent between backups, and records neither setting. */
    bool may_be_idle =
        t->backup_count > 0 && v->modified_ms - v->modern_ms >= OFFSITE_SILENT_S * INT64_C(1000);
    json_auto_t *o = json_pack("{ss sI sI sI ss* sb sb}", "timeline", t->id.text, "objects",
                               (json_int_t)v->count, "bytes", (json_int_t)v->bytes, "backups",
                               (json_int_t)t->backup_count, "extent", text, "may_lose_ca",
                               t->authority_count > 0 && !keeps_ca, "may_be_idle", may_be_idle);

    json_dumpf(o, stdout, JSON_COMPACT);
    putchar('\n');
}

enum status command_prune(const struct arguments *a, struct io_error *e)
{
    CLEANUP(reader_fini) struct reader r = {0};
    CLEANUP(inventory_fini) struct inventory v = {0};
    enum status status = reader_open(a, &r, e);
    const struct timeline *target;
    struct timeline_id id;
    struct plan own = {0};

    if (status != STATUS_OK)
        return status;
    if (reader_find_named(&r, a->timeline, &target, e) != 0 ||
        (target == NULL && check_was_pruned(&r, a->timeline, e) != 0))
        return STATUS_FAILED;
    if (target == NULL) {
        puts("{\"objects\":0,\"bytes\":0}");
        return STATUS_OK;
    }
    if (find_own(a, &id, e) != 0 || check_own(a, &r, &id, target, &own, e) != 0 ||
        inventory_load(r.store, &target->id, &v, e) != 0 ||
        check_silent(a, r.store, own.timeline, &v, e) != 0 ||
        check_dependents(&r, target, own.timeline, e) != 0)
        return STATUS_FAILED;
    if (a->deletes && remove_timeline(&r, target, &v, e) != 0)
        return REFUSE(e, STATUS_FAILED, "%s. To remove the rest, run the command again", e->text);
    print_json(target, own.timeline, &v);
    return STATUS_OK;
}
