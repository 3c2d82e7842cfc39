/*
 * HashKV: etcd's own hash over stored versions, so that members of either kind can be compared.
 *
 * etcd hashes the history at each compaction, and repeats that hash when asked for that revision. Here
 * a compaction reads no record, so only a hash that a client has asked for before is repeated.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/util/crc32c.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_scan.h"

struct kv_hash {
    struct kv *kv;
    struct kv_pin pin;
    struct kv_header header;
    int64_t revision, current, compact_revision;
    int64_t scanned_revision; /* 0: keys are still being deleted in steps */
    uint64_t needs_sequence, digest;
    struct kv_scan *scan; /* NULL: the engine has not written enough yet */
    uint32_t crc;
    bool has_live_keys; /* at the hashed revision */
    bool is_cached;     /* the result is to be remembered */
    bool is_known;      /* it was */
    bool done;
};

static const struct kv_hash_result *find_result(const struct kv_hashes *hashes, int64_t revision)
{
    for (size_t i = 0; i < KV_HASHES_KEPT && revision > 0; i++)
        if (hashes->list[i].revision == revision)
            return &hashes->list[i];
    return NULL;
}

/* Replaces the result for that revision, or else the oldest. */
static void keep_result(struct kv_hashes *hashes, struct kv_hash_result result)
{
    const struct kv_hash_result *old = find_result(hashes, result.revision);
    size_t newer = old != NULL ? (size_t)(old - hashes->list) : KV_HASHES_KEPT - 1;

    memmove(&hashes->list[1], &hashes->list[0], newer * sizeof(result));
    hashes->list[0] = result;
}

void kv_hash_note_compaction(struct kv *kv)
{
    const struct kv_hash_result *asked = find_result(&kv->asked_hashes, kv->compact_revision);

    if (asked != NULL && find_result(&kv->compacted_hashes, asked->revision) == NULL)
        keep_result(&kv->compacted_hashes, *asked);
}

/* Some key is live at the revision. */
static bool has_live_keys(const struct kv *kv, int64_t revision)
{
    struct kv_index_iter it;
    struct kv_version v;

    if (revision == kv->revision)
        return kv->index.live_count > 0;
    kv_index_first(&kv->index, &it);
    for (; kv_index_iter_get(&it) != NULL; kv_index_iter_next(&it))
        if (kv_entry_at(kv_index_iter_get(&it), revision, &v))
            return true;
    return false;
}

/* The digest is known for the whole log, whenever no ending is under way. */
static void fix_end(struct kv_hash *h)
{
    struct kv *kv = h->kv;

    if (h->scanned_revision != 0 || kv_is_ending(kv))
        return;
    h->scanned_revision = kv->revision;
    h->needs_sequence = kv->sequence - 1;
    h->digest = kv->extents.added;
    h->has_live_keys = has_live_keys(kv, h->revision);
}

int kv_hash_new(struct kv *kv, int64_t revision, const struct kv_header *header,
                struct kv_hash **ret_hash)
{
    struct kv_hash *h;

    assert(!kv->in_turn);
    if (revision > 0 && revision < kv->compact_revision)
        return OUT_COMPACTED;
    if (revision > kv->revision)
        return OUT_FUTURE_REVISION;
    h = xcalloc(1, sizeof(*h));
    h->kv = kv;
    h->header = *header;
    h->revision = revision > 0 ? revision : kv->revision;
    h->current = kv->revision;
    h->compact_revision = kv->compact_revision;
    h->crc = crc32c(0, "key", 3); /* the name of etcd's bucket */
    fix_end(h);
    h->pin.revision = kv->compact_revision;
    list_push_back(&kv->pins, &h->pin.node);
    *ret_hash = h;
    return OUT_OK;
}

int kv_hash_new_cached(struct kv *kv, int64_t revision, const struct kv_header *header,
                       struct kv_hash **ret_hash)
{
    const struct kv_hash_result *known = find_result(&kv->compacted_hashes, revision);
    struct kv_hash *h;

    if (known == NULL) {
        int r = kv_hash_new(kv, revision, header, ret_hash);

        if (r == OUT_OK)
            (*ret_hash)->is_cached = true;
        return r;
    }
    h = xmalloc(sizeof(*h));
    *h = (struct kv_hash){.kv = kv,
                          .header = *header,
                          .revision = revision,
                          .current = kv->revision,
                          .compact_revision = known->compact_revision,
                          .crc = known->crc,
                          .is_known = true};
    list_init(&h->pin.node);
    *ret_hash = h;
    return OUT_OK;
}

void kv_hash_free(struct kv_hash *h)
{
    if (h == NULL)
        return;
    list_remove(&h->pin.node);
    kv_compact_wake(h->kv);
    kv_scan_free(h->scan);
    free(h);
}

static void add_version(struct kv_hash *h, int64_t main, uint32_t sub, struct bytes value)
{
    bool is_delete = value.len > 0 && value.data[0] == 0;
    uint8_t key[18] = {[8] = '_'};

    wire_store_be64(key, (uint64_t)main);
    wire_store_be64(key + 9, sub);
    key[17] = 't';
    h->crc = crc32c(h->crc, key, is_delete ? 18 : 17);
    h->crc = crc32c(h->crc, value.data + is_delete, value.len - is_delete);
}

/*
 * etcd's HashByRev counts a version at or below the compact revision when a read at the hashed
 * revision sees it. Only when such a read sees no key at all it skips none: then everything that a
 * compacted store still has counts.
 */
static bool is_kept(const struct kv_hash *h, int64_t main, uint32_t sub, struct bytes value)
{
    struct kv_record record;
    const struct kv_entry *e;

    if (main > h->compact_revision)
        return true;
    if (kv_record_decode(value, &record) != 0)
        return false;
    e = kv_index_find(&h->kv->index, record.key);
    return e != NULL &&
           kv_entry_keeps(e, main, sub, h->has_live_keys ? h->revision : h->compact_revision);
}

bool kv_hash_waits(const struct kv_hash *h)
{
    if (h->is_known)
        return false;
    if (h->scanned_revision == 0)
        return kv_is_ending(h->kv);
    return h->scan != NULL ? kv_scan_waits(h->scan) : !kv_has_written(h->kv, h->needs_sequence);
}

/* Returns 1 to be called again, 0 at the end, or a negative errno. */
static int add_versions(struct kv_hash *h, size_t max_records)
{
    struct kv_scanned v;
    int r = 1;

    fix_end(h);
    if (kv_hash_waits(h))
        return 1;
    if (h->scan == NULL)
        h->scan = kv_scan_new(&(struct kv_scan_args){.engine = h->kv->engine,
                                                     .last = {h->scanned_revision, 0},
                                                     .digest = h->digest - h->kv->extents.erased});
    while (max_records-- > 0 && (r = kv_scan_next(h->scan, &v)) == 1)
        if (v.main <= h->revision && is_kept(h, v.main, v.sub, v.data))
            add_version(h, v.main, v.sub, v.data);
    return r == -EAGAIN ? 1 : r;
}

int kv_hash_step(struct kv_hash *h, size_t max_records, struct buf *message)
{
    int r = h->done || h->is_known ? 0 : add_versions(h, max_records);

    if (h->done || r != 0)
        return r;
    if (h->is_cached) {
        keep_result(&h->kv->asked_hashes,
                    (struct kv_hash_result){h->revision, h->compact_revision, h->crc});
        kv_hash_note_compaction(h->kv); /* it may have overtaken the scan */
    }
    kv_put_header(message, &h->header, h->current);
    pb_put_u64(message, PB_HASH_KV_RESPONSE__HASH, h->crc);
    pb_put_i64(message, PB_HASH_KV_RESPONSE__COMPACT_REVISION, h->compact_revision);
    pb_put_i64(message, PB_HASH_KV_RESPONSE__HASH_REVISION, h->revision);
    h->done = true;
    return 0;
}
