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
#include "lib/util/hash/crc32c.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/engine/engine_pace.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/read/kv_view.h"

struct kv_hash {
    struct kv *kv;
    struct kv_pin pin; /* until the view has its own */
    struct kv_header header;
    int64_t revision, current, compact_revision;
    bool is_cached; /* the result is to be remembered */
    bool is_ready;  /* the view is */
    bool job_running, abandoned, done;
    struct engine_pace pace;

    /* A running job owns the fields below. */
    struct kv_view *view; /* NULL: keys are still being deleted in steps, or the result is known */
    uint32_t crc;
    int result; /* 1: there are more versions */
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

/*
 * etcd's HashByRev counts a version at or below the compact revision when a read at the hashed
 * revision sees it. Only when such a read sees no key at all it skips none: then everything that a
 * compacted store still has counts.
 */
static void begin_view(struct kv_hash *h)
{
    struct kv *kv = h->kv;

    if (h->view != NULL || kv_is_ending(kv))
        return;
    h->view =
        kv_view_new_hashed(kv, h->compact_revision, h->revision,
                           has_live_keys(kv, h->revision) ? h->revision : h->compact_revision);
    kv_unpin(kv, &h->pin);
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
    h->result = 1;
    h->pin.revision = kv->compact_revision;
    list_push_back(&kv->pins, &h->pin.node);
    begin_view(h);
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
                          .is_ready = true};
    list_init(&h->pin.node);
    *ret_hash = h;
    return OUT_OK;
}

void kv_hash_free(struct kv_hash *h)
{
    if (h == NULL)
        return;
    h->abandoned = true;
    if (h->job_running)
        return;
    kv_unpin(h->kv, &h->pin);
    kv_view_free(h->view);
    free(h);
}

static void add_version(struct kv_hash *h, const struct kv_viewed *v)
{
    uint8_t key[18] = {[8] = '_'};

    wire_store_be64(key, (uint64_t)v->main);
    wire_store_be64(key + 9, v->sub);
    key[17] = 't';
    h->crc = crc32c(h->crc, key, v->is_delete ? 18 : 17);
    h->crc = crc32c(h->crc, v->record.data + v->is_delete, v->record.len - v->is_delete);
}

static void job_run(void *arg)
{
    struct kv_hash *h = arg;
    struct kv_viewed v;
    int r;

    kv_view_begin_piece(h->view, engine_pace_piece_bytes(&h->pace));
    while ((r = kv_view_next(h->view, &v)) == 1)
        add_version(h, &v);
    kv_view_end_piece(h->view);
    h->result = r == -EAGAIN ? 1 : r;
}

static void job_done(void *arg)
{
    struct kv_hash *h = arg;

    h->job_running = false;
    if (h->abandoned)
        kv_hash_free(h);
}

bool kv_hash_waits(const struct kv_hash *h)
{
    if (h->is_ready)
        return h->job_running;
    return h->view != NULL ? kv_view_waits(h->view) : kv_is_ending(h->kv);
}

bool kv_hash_holds_history(const struct kv_hash *h)
{
    return !h->is_ready;
}

void kv_hash_hurry(struct kv_hash *h)
{
    h->pace.urgency = ENGINE_URGENT;
}

/* Returns 1 to be called again, 0 at the end, or a negative errno. */
static int add_versions(struct kv_hash *h, size_t max_records)
{
    if (!h->is_ready) {
        begin_view(h);
        h->is_ready =
            h->view != NULL && kv_view_prepare(h->view, max_records) && kv_view_ready(h->view);
    }
    if (!h->is_ready || h->job_running)
        return 1;
    if (h->result != 1)
        return h->result;
    h->job_running = true;
    kv_engine_submit(h->kv->engine, (struct kv_engine_job){.run = job_run,
                                                           .done = job_done,
                                                           .arg = h,
                                                           .cancelled = &h->abandoned,
                                                           .pace = &h->pace});
    return 1;
}

int kv_hash_step(struct kv_hash *h, size_t max_records, struct buf *message)
{
    int r = add_versions(h, max_records);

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
