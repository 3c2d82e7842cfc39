/*
 * At a start, reads the whole log to make its extents. That is needed without a checkpoint, for a
 * received or restored state, and after release 0.1.0, which knows no extents, has written.
 *
 * The log is verified against whatever else there is: the stored extents, and the checkpoint's index.
 */
#include "stored/kv/kv_internal.h"

#include <errno.h>
#include <inttypes.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"

struct rebuild {
    struct kv *kv;
    struct kv_replay *replay;
    struct kv_extents stored;
    size_t stored_at;        /* the next one to compare */
    bool differs;            /* the stored extents from the first that differs on are stale */
    struct kv_position last; /* of the latest record */
    uint64_t indexed_bytes;  /* of the puts that are in the index */
    struct buf *stale;
    char **ret_error;
};

/* Release 0.1.0 erases compacted versions without updating the digest. */
static bool is_explained(const struct rebuild *b, const struct kv_extent *stored)
{
    const struct kv_extents *x = &b->kv->extents;

    return b->kv->engine->is_foreign && kv_extents_open(x)->version_count < stored->version_count &&
           kv_extents_start(x, x->count - 1).revision < b->kv->compact_revision;
}

static int end_stored_extent(struct rebuild *b)
{
    const struct kv_extent *stored = &b->stored.list[b->stored_at];
    struct kv_extent *open = kv_extents_open(&b->kv->extents);

    if (open->digest != stored->digest && !is_explained(b, stored)) {
        *b->ret_error = xasprintf(
            "a record of the revisions %" PRId64 " to %" PRId64 " is missing or changed",
            kv_extents_start(&b->stored, b->stored_at).revision + 1, stored->end.revision);
        return -EBADMSG;
    }
    b->differs = b->differs || open->digest != stored->digest;
    open->is_stored = !b->differs;
    if (b->differs)
        kv_extents_delete(stored->end, b->stale);
    kv_extents_seal(&b->kv->extents, stored->end);
    b->stored_at++;
    return 0;
}

/* Ends the extents that lie before a record. */
static int reach(struct rebuild *b, struct kv_position at)
{
    int r = 0;

    while (r == 0 && kv_position_cmp(b->stored.list[b->stored_at].end, at) < 0)
        r = end_stored_extent(b);
    if (r == 0 && b->stored_at + 1 == b->stored.count && kv_position_cmp(b->last, at) < 0)
        kv_extents_seal_if_full(&b->kv->extents, b->last);
    b->last = at;
    return r;
}

static void look_up(struct rebuild *b, int64_t main, uint32_t sub, struct bytes value)
{
    struct kv *kv = b->kv;
    const struct kv_entry *e;
    struct kv_record record;

    if (kv_record_decode(value, &record) != 0)
        return; /* If the index has it, its bytes are missed. */
    e = main <= kv->compact_revision ? kv_index_find(&kv->index, record.key) : NULL;
    if (main <= kv->compact_revision && (e == NULL || !kv_entry_has(e, main, sub)))
        kv_extents_note_dead(&kv->extents, main, value.len, record.is_delete, -1);
    else if (!record.is_delete)
        b->indexed_bytes += value.len;
}

static int take(struct rebuild *b, struct bytes key, struct bytes value)
{
    struct kv_position at = {0};
    uint32_t sub = 0;
    bool is_version = kv_record_key_parse(key, &at.revision, &sub);
    int r;

    if (!is_version && !kv_batch_key_parse(key, &at.revision, &at.index))
        return 0;
    r = reach(b, at);
    if (!is_version) {
        kv_extents_add_batch(&b->kv->extents, value.len);
        return r;
    }
    kv_extents_add_version(&b->kv->extents, at.revision, sub, value);
    if (b->replay != NULL)
        kv_replay_take(b->replay, at.revision, sub, value);
    else
        look_up(b, at.revision, sub, value);
    return r;
}

static int read_log(struct rebuild *b)
{
    const struct kv_engine_ops *ops = b->kv->engine->ops;
    struct kv_engine_iter *it = ops->iter_new(b->kv->engine, false);
    uint8_t first[KV_RECORD_KEY_BYTES], last[KV_BATCH_KEY_BYTES];
    int r = 0;

    kv_record_key(first, 1, 0);
    kv_batch_key(last, b->kv->revision, b->kv->applied_index);
    for (ops->iter_seek(it, bytes_of(first, sizeof(first)));
         r == 0 && ops->iter_valid(it) &&
         bytes_cmp(ops->iter_key(it), bytes_of(last, sizeof(last))) <= 0;
         ops->iter_next(it))
        r = take(b, ops->iter_key(it), ops->iter_value(it));
    if (r == 0)
        r = ops->iter_result(it);
    ops->iter_free(it);
    while (r == 0 && b->stored_at + 1 < b->stored.count)
        r = end_stored_extent(b);
    return r;
}

int kv_rebuild_extents(struct kv *kv, struct kv_replay *replay, struct buf *stale, char **ret_error)
{
    struct rebuild b = {.kv = kv, .replay = replay, .stale = stale, .ret_error = ret_error};
    uint64_t bytes_max = kv->extents.bytes_max;
    int r;

    kv_extents_fini(&kv->extents);
    kv_extents_init(&kv->extents, bytes_max);
    kv_extents_init(&b.stored, bytes_max);
    r = kv_extents_load(&b.stored, kv->engine, kv_position_now(kv), stale);
    if (r == 0)
        r = read_log(&b);
    kv_extents_fini(&b.stored);
    if (r == 0 && replay == NULL && b.indexed_bytes != kv->index.record_bytes) {
        *ret_error = xasprintf("the checkpoint lists %" PRIu64 " bytes of records, but %" PRIu64
                               " were found",
                               kv->index.record_bytes, b.indexed_bytes);
        r = -EBADMSG;
    }
    return r;
}
