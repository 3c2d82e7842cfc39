/*
 * The objects are in three groups, and each group is read once in a pass of some rehearsals. The hash
 * of a name says in which of them, so nothing has to be remembered. The length of a pass is a power of
 * two, so an object keeps its place in the rotation while its group grows or shrinks.
 */
#include "archive/rehearsal/scrub.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>
#include "archive/reader/join.h"
#include "archive/format/lease_log.h"
#include "archive/reader/replay.h"
#include "archive/format/segment.h"
#include "lib/stream/pack.h"
#include "lib/util/xmalloc.h"

enum {
    SHARE_BYTES = 1 << 20, /* of a group in one rehearsal, unless its pass would be too long */
    SHARE_OBJECTS = 128,
    REFUSALS_MAX = 3,
    DAMAGED_MAX = 2048, /* of each kind. Only the newest are kept, since they end the range. */
};

enum group { GROUP_BASE, GROUP_CHAIN, GROUP_EARLIER, GROUP_COUNT };
static const uint64_t pass_max[GROUP_COUNT] = {256, 256, 2048}; /* 18 hours, and 6 days */

enum kind { KIND_BACKUP, KIND_AUTHORITY, KIND_SEGMENT, KIND_LEASES, KIND_COUNT };

struct item {
    const struct timeline *timeline;
    enum kind kind;
    const void *object;
    const char *name;
    uint64_t bytes;
    enum group group;
    bool is_new;
};

struct scrub {
    struct reader *reader;
    const struct timeline *own;
    bool is_first;         /* There are no earlier findings. */
    bool has_failed_trial; /* A trial restore has failed since them. */
    const char *dir;
    struct item *items; /* the oldest of each kind first */
    size_t count;
    int64_t *unjoined;
};

/* ---- one object: these return 0 or -1 ---- */

/* Replays the revisions that a segment shares with a neighbor, as if a backup preceded them. */
static int compare_overlap(const struct scrub *s, const struct item *item, struct io_error *e)
{
    const struct segment_object *o = item->object;
    struct timeline view = *item->timeline;
    size_t at = (size_t)(o - view.segments), first = at, last = at;
    struct backup before = {.name = o->name, .revision = o->first - 1};
    CLEANUP(replay_fini) struct replay replay = {.events.dir = s->dir};
    enum status status;

    while (first > 0 && view.segments[first - 1].last >= o->first &&
           !name_is_encrypted(view.segments[first - 1].name))
        first--;
    while (last + 1 < view.segment_count && view.segments[last + 1].first <= o->last &&
           !name_is_encrypted(view.segments[last + 1].name))
        last++;
    if (first == last)
        return 0;
    view.segments += first;
    view.segment_count = last - first + 1;
    status = replay_collect(
        s->reader, &(struct plan){.timeline = &view, .backup = &before, .revision = o->last},
        &replay, e);
    if (status == STATUS_NOT_RESTORABLE)
        return io_fail(e, IO_FAILED, "it disagrees with another segment");
    return status == STATUS_OK ? 0 : -1;
}

static int parse(const struct scrub *s, const struct item *item, struct store_digest *ret,
                 struct io_error *e)
{
    CLEANUP(scratch_fini) struct scratch file = {.dir = s->dir};
    CLEANUP(segment_fini) struct segment segment = {0};
    struct bytes content;

    if (reader_download(s->reader, item->name, &file, ret, e) != STATUS_OK ||
        scratch_view(&file, &content, e) != 0)
        return -1;
    if (item->kind == KIND_LEASES)
        return lease_log_parse(content, item->timeline, item->object, &(struct lease_log){0}, e);
    return segment_parse(content, item->timeline, item->object, &segment, e) == 0
               ? compare_overlap(s, item, e)
               : -1;
}

/* Its content was verified before the upload, so equal bytes need no room on the member's disk. */
static int check_backup(const struct scrub *s, const struct item *item, bool is_due,
                        struct io_error *e)
{
    const struct backup *b = item->object;
    const struct receipt *unproven = NULL;
    struct store_digest found;
    struct manifest m;

    if (item->bytes == 0)
        return io_fail(e, IO_NOT_FOUND, "it is missing");
    if (manifest_get(s->reader->store, item->name, &m, e) != 0 ||
        (is_due && layout_measure(s->reader->store, item->name, &found, e) != 0))
        return -1;
    if (item->bytes != m.packed.bytes ||
        (is_due && memcmp(found.sha256, m.packed.sha256, SHA256_BYTES) != 0))
        return io_fail(e, IO_CORRUPT, "it is not what was uploaded");
    if (item->timeline == s->own &&
        join_find_unproven(s->reader->store, s->own, b, &m.provenance, &unproven, e) != 0)
        return -1;
    if (unproven != NULL)
        *s->unjoined = MAX(*s->unjoined, b->number);
    return 0;
}

static int check_other(const struct scrub *s, const struct item *item, bool is_due,
                       struct io_error *e)
{
    const struct timeline *t = item->timeline;
    const struct receipt *first = timeline_find_receipt(t, item->name), *r;
    struct store_digest found = {0};

    if (is_due &&
        (name_is_encrypted(item->name) ? layout_measure(s->reader->store, item->name, &found, e)
                                       : parse(s, item, &found, e)) != 0)
        return -1;
    if (first == NULL)
        return 0;
    /* An upload that is repeated is encrypted anew, so there can be several. */
    for (r = first; r < t->receipts + t->receipt_count && r->key == first->key; r++) {
        if (r->bytes != item->bytes || (is_due && r->checksum != receipt_checksum(&found)))
            continue;
        if (item->kind != KIND_AUTHORITY && t->wal_count > 0 && !timeline_has_wal(t, r->wal))
            return io_fail(e, IO_CORRUPT, "it needs %s, which is missing",
                           name_of_wal(&t->id, r->wal).text);
        return 0;
    }
    return io_fail(e, IO_CORRUPT, "it is not what was uploaded");
}

/* A refusal is the object's fault, as with a lost KMS key, if it recurs while another can be read. */
static int check(const struct scrub *s, const struct item *item, bool is_due, bool *ret_is_refused,
                 struct io_error *e)
{
    for (int attempt = 0; attempt < REFUSALS_MAX; attempt++) {
        struct io_error ignored;

        if ((item->kind == KIND_BACKUP ? check_backup : check_other)(s, item, is_due, e) == 0)
            return 0;
        if ((e->code != IO_DENIED && e->code != IO_FAILED) ||
            layout_check_format(s->reader->store, &ignored) != 0)
            return -1;
    }
    e->code = IO_CORRUPT;
    *ret_is_refused = true;
    return -1;
}

/* ---- all of them ---- */

/* `is_needed`: by the newest state of its timeline. */
static void add(struct scrub *s, struct item item, bool is_needed, bool is_new)
{
    bool is_own = item.timeline == s->own;

    item.group = !is_own || !is_needed      ? GROUP_EARLIER
                 : item.kind < KIND_SEGMENT ? GROUP_BASE
                                            : GROUP_CHAIN;
    item.is_new =
        is_own && (s->is_first ? is_needed : is_new || (s->has_failed_trial && is_needed));
    APPEND(s->items, s->count) = item;
}

#define ITEM(t, k, o)                                                                              \
    (struct item)                                                                                  \
    {                                                                                              \
        .timeline = (t), .kind = (k), .object = (o), .name = (o)->name, .bytes = (o)->bytes        \
    }

static void gather(struct scrub *s, const struct timeline *t, const struct findings *previous)
{
    const struct backup *newest = &t->backups[t->backup_count - 1];
    const struct authority_object *a = timeline_newest_authority(t);

    /* A backup is read back when it is uploaded. */
    for (const struct backup *b = t->backups; b <= newest; b++)
        add(s, ITEM(t, KIND_BACKUP, b), b == newest, false);
    if (a != NULL)
        add(s, ITEM(t, KIND_AUTHORITY, a), true, true);
    for (size_t i = 0; i < t->segment_count; i++) {
        const struct segment_object *o = &t->segments[i];

        add(s, ITEM(t, KIND_SEGMENT, o), o->last > newest->revision,
            o->last > previous->read_revision);
    }
    for (size_t i = 0; i < t->lease_count; i++) {
        const struct lease_object *o = &t->leases[i];

        add(s, ITEM(t, KIND_LEASES, o),
            i + 1 == t->lease_count || o[1].revision >= newest->revision,
            o->last > (uint64_t)previous->read_index);
    }
}

static uint64_t length_of_pass(const struct scrub *s, enum group group)
{
    uint64_t bytes = 0, count = 0, length = 1;

    for (size_t i = 0; i < s->count; i++)
        if (s->items[i].group == group) {
            bytes += s->items[i].bytes;
            count++;
        }
    while (length < pass_max[group] &&
           (bytes > length * SHARE_BYTES || count > length * SHARE_OBJECTS))
        length *= 2;
    return length;
}

/* Without its receipt, any content passes. */
static bool can_verify(const struct item *item)
{
    return item->kind == KIND_BACKUP || !name_is_encrypted(item->name) ||
           timeline_find_receipt(item->timeline, item->name) != NULL;
}

static int check_all(const struct scrub *s, const struct findings *previous, struct findings *f,
                     struct io_error *e)
{
    uint64_t passes[GROUP_COUNT];
    size_t damaged[KIND_COUNT] = {0};

    for (enum group g = 0; g < GROUP_COUNT; g++)
        passes[g] = length_of_pass(s, g);
    for (size_t i = s->count; i-- > 0;) {
        const struct item *item = &s->items[i];
        bool is_due = item->is_new ||
                      (receipt_key(item->name) + (uint64_t)f->number) % passes[item->group] == 0;
        bool was_bad = findings_condemn(previous, item->name);
        bool was_altered = json_is_false(json_object_get(previous->damaged, item->name));
        bool is_refused = json_is_true(json_object_get(previous->damaged, item->name));
        int r = check(s, item, is_due, &is_refused, e);

        if (r != 0 && e->code != IO_CORRUPT && e->code != IO_NOT_FOUND) {
            if (item->timeline == s->own)
                return -1;
            r = 0; /* It has to wait for the next round, or it could stop all rehearsals. */
            is_due = false;
        }
        if (r == 0 && (!was_bad || (is_due && (!was_altered || can_verify(item)))))
            continue;
        if (damaged[item->kind]++ >= DAMAGED_MAX)
            continue;
        json_object_set_new(f->damaged, item->name,
                            is_refused || was_altered || can_verify(item) ? json_boolean(is_refused)
                                                                          : json_null());
        /* Retention or pruning may have removed it since the listing. The chains show whether it was needed. */
        if (was_bad ||
            (e->code == IO_NOT_FOUND && (item->kind >= KIND_SEGMENT || item->timeline != s->own)))
            continue;
        if (strstr(e->text, item->name) == NULL)
            io_fail(e, e->code, "%s: %s", item->name, e->text);
        findings_note_damage(f, e->text);
    }
    return 0;
}

int scrub(struct reader *r, const struct timeline *t, const char *dir,
          const struct findings *previous, struct findings *f, int64_t *ret_unjoined,
          struct io_error *e)
{
    struct scrub s = {.unjoined = ret_unjoined,
                      .reader = r,
                      .own = t,
                      .is_first = previous->number == 0,
                      .dir = dir};
    int result;

    if (access(dir, W_OK) != 0) /* Otherwise the objects would get the blame. */
        return io_fail_errno(e, errno, dir);
    f->failed_trial_ms = timeline_failed_trial_ms(t);
    s.has_failed_trial = f->failed_trial_ms != 0 && f->failed_trial_ms != previous->failed_trial_ms;
    for (size_t i = 0; i < r->catalog.count; i++)
        if (&r->catalog.timelines[i] != t && r->catalog.timelines[i].backup_count > 0)
            gather(&s, &r->catalog.timelines[i], previous);
    gather(&s, t, previous);
    f->number = timeline_newest_note(t, NOTE_REHEARSAL).number + 1;
    f->damaged = json_object();
    result = check_all(&s, previous, f, e);
    if (length_of_pass(&s, GROUP_EARLIER) > 1)
        f->read_backup =
            previous->number != 0 ? previous->read_backup : t->backups[t->backup_count - 1].number;
    f->read_revision = t->segment_count > 0 ? t->segments[t->segment_count - 1].last : 0;
    /* A head that is lost, or of release 0.3.0, does not say how far the lease logs have reached. */
    f->read_index = (int64_t)t->head.leases.index;
    if (f->read_index == 0)
        f->read_index = MAX(previous->read_index,
                            t->lease_count > 0 ? (int64_t)t->leases[t->lease_count - 1].last : 0);
    free(s.items);
    return result;
}
