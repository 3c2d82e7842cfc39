/*
 * No clock is involved: backups are ordered by revision and number. Only scheduled ones count, so a
 * series of gaps or of changes of users does not shorten the time that can be restored. An
 * interruption at any point leaves only objects that the next run removes. What precedes a fence
 * may be of another history, so it neither counts nor is removed.
 */
#include "archive/upload/retention.h"

#include <assert.h>
#include "archive/format/findings.h"
#include "lib/util/xmalloc.h"

/* Returns 1 if the object has the size that was verified, 0 if not, or -1. */
static int is_intact(struct store *store, const struct backup *b, struct manifest *ret,
                     struct io_error *e)
{
    if (b->bytes == 0)
        return 0;
    if (manifest_get(store, b->name, ret, e) != 0)
        return e->code == IO_CORRUPT || e->code == IO_NOT_FOUND ? 0 : -1;
    return ret->packed.bytes == b->bytes;
}

static int remove_backup(struct store *store, const struct backup *b, struct io_error *e)
{
    return store_delete(store, name_of_manifest(b->name).text, e) == 0
               ? store_delete(store, b->name, e)
               : -1;
}

static int remove_leases(struct store *store, struct timeline *t, int64_t raft_index,
                         struct io_error *e)
{
    if (timeline_load_leases(store, t, raft_index, e) != 0)
        return -1;
    for (size_t i = 0; i < t->lease_count; i++)
        if ((t->fence.revision == 0 || t->leases[i].revision > t->fence.revision) &&
            t->leases[i].last <= (uint64_t)raft_index &&
            store_delete(store, t->leases[i].name, e) != 0)
            return -1;
    return 0;
}

static int remove_before(struct store *store, struct timeline *t, const struct backup *oldest,
                         struct io_error *e)
{
    /* A verified scheduled backup of this history remains. */
    assert(oldest->reason == REASON_SCHEDULE && oldest->bytes > 0);
    assert(oldest->number > t->fence.number);
    for (const struct backup *b = t->backups; b < oldest; b++)
        if (b->number > t->fence.number && remove_backup(store, b, e) != 0)
            return -1;
    for (size_t i = 0; i < t->unverified_count; i++)
        if (t->unverified[i].number > t->fence.number &&
            strcmp(t->unverified[i].name, oldest->name) < 0 &&
            store_delete(store, t->unverified[i].name, e) != 0)
            return -1;
    if (timeline_load_segments(store, t, oldest->revision, e) != 0)
        return -1;
    for (size_t i = 0; i < t->segment_count; i++)
        if (t->segments[i].last > t->fence.revision && t->segments[i].last <= oldest->revision &&
            store_delete(store, t->segments[i].name, e) != 0)
            return -1;
    return 0;
}

/* Whether the segments up to a backup lead on to the next one, so that it begins no chain. */
static bool is_within_chain(const struct timeline *t, const struct backup *b)
{
    int64_t reached = b[-1].revision;

    for (size_t i = 0; i < t->segment_count && t->segments[i].first <= reached + 1; i++)
        reached = MAX(reached, t->segments[i].last);
    return b[-1].bytes > 0 && reached >= b->revision;
}

/* Changes of users can cause many backups. Beyond the newest, those go that no revision needs. */
static int thin_out(struct store *store, const struct timeline_id *id, int64_t keep,
                    const struct findings *f, struct io_error *e)
{
    CLEANUP(timeline_fini) struct timeline t = {.id = *id};
    bool is_listed = false;
    int64_t later = 0;

    if (timeline_load_backups(store, &t, e) != 0)
        return -1;
    for (size_t i = t.backup_count; i-- > 1;) {
        const struct backup *b = &t.backups[i];
        struct manifest m = {0};

        if (b->reason != REASON_ACCESS || b->number <= t.fence.number || later++ < keep)
            continue;
        if (f->damage_ms != 0 && (f->is_broken || b->number <= f->first_backup))
            break; /* Before the rehearsed range, the names do not tell which chains are whole. */
        /* Its manifest may be all that explains what a lower setting has removed. */
        if (manifest_get(store, b->name, &m, e) == 0 && m.keep != 0 && m.keep < keep)
            continue;
        if (!is_listed && timeline_load_segments(store, &t, b->revision + 1, e) != 0)
            return -1;
        is_listed = true;
        if ((t.segment_count == 0 || is_within_chain(&t, b)) && remove_backup(store, b, e) != 0)
            return -1;
    }
    return 0;
}

static void mark_receipt(const struct timeline *receipts, const char *name, bool *is_used)
{
    const struct receipt *r = timeline_find_receipt(receipts, name);

    if (r != NULL)
        is_used[r - receipts->receipts] = true;
}

/* A receipt is written after its object, and listed before it here. */
static int remove_receipts(struct store *store, const struct timeline_id *id, struct io_error *e)
{
    CLEANUP(timeline_fini) struct timeline r = {.id = *id}, t = {.id = *id};
    CLEANUP(freep) bool *is_used = NULL;

    if (timeline_load_receipts(store, &r, e) != 0 || timeline_load_backups(store, &t, e) != 0 ||
        timeline_load_segments(store, &t, INT64_MAX, e) != 0 ||
        timeline_load_leases(store, &t, INT64_MAX, e) != 0)
        return -1;
    is_used = xcalloc(r.receipt_count + 1, sizeof(*is_used));
    for (size_t i = 0; i < t.segment_count; i++)
        mark_receipt(&r, t.segments[i].name, is_used);
    for (size_t i = 0; i < t.lease_count; i++)
        mark_receipt(&r, t.leases[i].name, is_used);
    for (size_t i = 0; i < t.authority_count; i++)
        mark_receipt(&r, t.authorities[i].name, is_used);
    for (size_t i = 0; i < r.receipt_count; i++) {
        if (i > 0 && r.receipts[i].key == r.receipts[i - 1].key)
            is_used[i] = is_used[i - 1];
        if (!is_used[i] && store_delete(store, name_of_receipt(id, &r.receipts[i]).text, e) != 0)
            return -1;
    }
    return 0;
}

int retention_apply(struct store *store, const struct timeline_id *id, int64_t keep,
                    struct io_error *e)
{
    CLEANUP(timeline_fini) struct timeline t = {.id = *id};
    CLEANUP(findings_fini) struct findings f = {0};
    struct manifest m = {0};
    int64_t counted = 0;
    size_t oldest;

    assert(keep >= 1); /* The settings refuse less. */
    if (timeline_load_backups(store, &t, e) != 0 || findings_load(store, &t, &f, e) != 0)
        return -1;
    findings_apply(&f, &t);
    for (oldest = t.backup_count; oldest > 0 && counted < keep;) {
        const struct backup *b = &t.backups[--oldest];
        int intact = b->reason == REASON_SCHEDULE && b->number > t.fence.number
                         ? is_intact(store, b, &m, e)
                         : 0;

        if (intact < 0)
            return -1;
        counted += intact;
    }
    if (counted == keep && (remove_before(store, &t, &t.backups[oldest], e) != 0 ||
                            remove_leases(store, &t, (int64_t)m.provenance.index, e) != 0))
        return -1;
    for (size_t i = 0; (int64_t)(t.authority_count - i) > keep; i++)
        if (store_delete(store, t.authorities[i].name, e) != 0)
            return -1;
    if (thin_out(store, id, keep, &f, e) != 0)
        return -1;
    return counted == keep && oldest > 0 ? remove_receipts(store, id, e) : 0;
}

int64_t retention_count_later(const struct timeline *t, const char *name, bool is_access,
                              const struct backup *made)
{
    int64_t scheduled = 0, access = 0;

    for (const struct backup *b = t->backups; b < t->backups + t->backup_count; b++) {
        if (strcmp(b->name, name) <= 0 || b->number > made->number)
            continue;
        scheduled += b->reason == REASON_SCHEDULE;
        access += b->reason == REASON_ACCESS;
    }
    return is_access ? MAX(scheduled, access) : scheduled;
}
