/*
 * At a start, puts the versions since the checkpoint into the index.
 *
 * The engine has them in the order of revisions, in which each would wait for memory several times
 * in a large index. So they are gathered by regions of the index, and put in region by region. The
 * versions of one key stay in their order.
 *
 * A version counts only up to kv->revision. Those beyond a gap in the chain are dropped at the end.
 */
#include "stored/kv/kv_internal.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    REGION_ENTRIES = 2048, /* They fit the processor's cache. */
    BYTES_PER_ENTRY = 10,  /* A round takes about a tenth of the index's memory. */
    ROUND_BYTES_MIN = 4096,
};

/* A gathered version. Its key follows it. */
struct version {
    int64_t main, create_revision, version, lease;
    uint32_t sub, size; /* size KV_CELL_DELETED: a deletion */
    uint32_t key_len;
};

/* Revisions without a record. */
struct hole {
    int64_t first, last;
};

struct kv_replay {
    struct kv *kv;
    struct buf *regions; /* NULL: nothing is gathered */
    size_t region_count, bytes;
    struct kv_revision last;    /* the newest version that was taken */
    struct buf holes;           /* struct hole, ascending */
    struct kv_revision damaged; /* the first such record; main 0: none */
};

struct kv_replay *kv_replay_new(struct kv *kv, int64_t after)
{
    struct kv_replay *r = xcalloc(1, sizeof(*r));

    r->kv = kv;
    r->last = (struct kv_revision){.main = after, .sub = UINT32_MAX};
    return r;
}

static void put_region(struct kv *kv, struct bytes region)
{
    struct version v;

    for (size_t at = 0; at < region.len; at += sizeof(v) + v.key_len) {
        struct bytes key;

        memcpy(&v, region.data + at, sizeof(v));
        if (v.main > kv->revision)
            return;
        kv->replayed++;
        kv->lease_seen = kv->lease_seen || v.lease != 0;
        key = bytes_of(region.data + at + sizeof(v), v.key_len);
        if (v.size == KV_CELL_DELETED)
            kv_index_replay_delete(&kv->index, key, v.main, v.sub);
        else
            kv_index_replay_put(&kv->index,
                                &(struct kv_put_args){.key = key,
                                                      .main = v.main,
                                                      .sub = v.sub,
                                                      .create_revision = v.create_revision,
                                                      .version = v.version,
                                                      .lease = v.lease,
                                                      .size = v.size});
    }
}

static void end_round(struct kv_replay *r)
{
    for (size_t i = 0; i < r->region_count; i++) {
        put_region(r->kv, buf_bytes(&r->regions[i]));
        buf_fini(&r->regions[i]);
    }
    free(TAKE(r->regions));
    r->region_count = r->bytes = 0;
}

static void gather(struct kv_replay *r, const struct version *v, struct bytes key)
{
    const struct kv_index *index = &r->kv->index;
    struct buf *region;

    if (r->last.main <= r->kv->revision &&
        r->bytes > ROUND_BYTES_MIN + index->entry_count * BYTES_PER_ENTRY)
        end_round(r);
    if (r->regions == NULL) {
        r->region_count = index->entry_count / REGION_ENTRIES + 1;
        r->regions = xcalloc(r->region_count, sizeof(*r->regions));
    }
    region = &r->regions[kv_index_region(index, key, r->region_count)];
    buf_append(region, v, sizeof(*v));
    buf_append_bytes(region, key);
    r->bytes += sizeof(*v) + key.len;
}

/* A hole is judged at the end, because a later compaction may explain it. */
static void note_hole(struct kv_replay *r, int64_t last)
{
    if (last > r->last.main && last > r->kv->compact_revision)
        buf_append(&r->holes, &(struct hole){r->last.main + 1, last}, sizeof(struct hole));
}

void kv_replay_take(struct kv_replay *r, int64_t main, uint32_t sub, struct bytes data)
{
    struct kv_record record;

    if (r->damaged.main != 0)
        return;
    if (main < r->last.main || (main == r->last.main && sub <= r->last.sub) ||
        kv_record_decode(data, &record) != 0 || data.len > KV_RECORD_BYTES_MAX ||
        (!record.is_delete && record.mod_revision != main)) {
        r->damaged = (struct kv_revision){main, sub};
        return;
    }
    note_hole(r, main - 1);
    gather(r,
           &(struct version){.main = main,
                             .sub = sub,
                             .create_revision = record.create_revision,
                             .version = record.version,
                             .lease = record.lease,
                             .size = record.is_delete ? KV_CELL_DELETED : (uint32_t)data.len,
                             .key_len = (uint32_t)record.key.len},
           record.key);
    r->last = (struct kv_revision){main, sub};
}

/* Every revision above the compact one has left a record, except the empty revision 1. */
static int check_holes(const struct kv_replay *r, char **ret_error)
{
    int64_t needed = MAX(r->kv->compact_revision, 1) + 1;
    struct hole hole;

    for (size_t at = 0; at < r->holes.len; at += sizeof(hole)) {
        memcpy(&hole, r->holes.data + at, sizeof(hole));
        hole.first = MAX(hole.first, needed);
        if (hole.first <= MIN(hole.last, r->kv->revision)) {
            *ret_error =
                xasprintf("the record of revision %" PRId64 " is missing, the newest is %" PRId64,
                          hole.first, r->kv->revision);
            return -EBADMSG;
        }
    }
    return 0;
}

int kv_replay_finish(struct kv_replay *r, char **ret_error)
{
    if (r->damaged.main != 0 && r->damaged.main <= r->kv->revision) {
        *ret_error = xasprintf("record of revision %" PRId64 ".%" PRIu32 " is damaged",
                               r->damaged.main, r->damaged.sub);
        return -EBADMSG;
    }
    end_round(r);
    note_hole(r, r->kv->revision);
    return check_holes(r, ret_error);
}

void kv_replay_free(struct kv_replay *r)
{
    for (size_t i = 0; i < r->region_count; i++)
        buf_fini(&r->regions[i]);
    free(r->regions);
    buf_fini(&r->holes);
    free(r);
}
