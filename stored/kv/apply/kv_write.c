/*
 * Puts and deletes keys. Each write updates the index, the leases and the cache, and adds its
 * record to the current batch. Single requests, transactions and lease revocations all write
 * through these functions.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <errno.h>

#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"
#include "stored/engine/kv_engine.h"

/* etcd looks at the lease first in a put, and at the key first in a txn's put. */
int kv_check_put_state(struct kv *kv, const struct kv_put_request *m, bool in_txn)
{
    bool lease_missing = m->lease != 0 && !kv_lease_exists(kv, m->lease);
    const struct kv_entry *e = NULL;
    bool key_missing = false;
    struct kv_version v;
    int r;

    kv_ending_reach(kv, m->key);
    if (m->ignore_value || m->ignore_lease) {
        e = kv_index_find(&kv->index, m->key);
        key_missing = e == NULL || !kv_entry_is_live(e);
    }
    if (in_txn && key_missing)
        return OUT_KEY_NOT_FOUND;
    if (lease_missing)
        return OUT_LEASE_NOT_FOUND;
    if (key_missing || !m->ignore_value)
        return key_missing ? OUT_KEY_NOT_FOUND : OUT_OK;
    v = kv_entry_newest(e);
    r = kv_version_load(kv, &kv->entry_loads, &v, false);
    return r == -EAGAIN ? OUT_OK : r;
}

static void batch_record(struct kv *kv, const struct kv_writer *w, struct bytes record)
{
    uint8_t key[KV_RECORD_KEY_BYTES];

    if (kv->batch.cap == 0) /* Growing would copy the records again and again. */
        buf_reserve(&kv->batch, kv->batch_bytes_hint);
    kv_record_key(key, w->main, w->sub);
    kv_batch_put(&kv->batch, bytes_of(key, sizeof(key)), record);
    kv_extents_add_version(&kv->extents, w->main, w->sub, record);
    if (kv->observer != NULL && !kv_is_ending(kv))
        kv_observe(kv, w->main, w->sub, record);
}

static struct kv_entry *find_for_write(struct kv *kv, struct bytes key)
{
    struct kv_entry *e = kv_index_find(&kv->index, key);

    if (e != NULL && UNLIKELY(kv->endings.keys_left > 0))
        kv_ending_reach_entry(kv, e);
    return e;
}

static int append_prev_kv(struct kv *kv, const struct kv_writer *w, const struct kv_entry *e,
                          struct bytes key, struct kv_reply *reply)
{
    struct kv_version v = kv_entry_newest(e);
    size_t at = reply->out->len;
    int r = -EAGAIN;

    if (e->size <= kv_reply_room(reply)) {
        pb_put_tag(reply->out, PB_PUT_RESPONSE__PREV_KV, PB_LENGTH);
        pb_put_varint(reply->out, e->size);
        r = kv_load_record(kv, NULL, &v, false, reply->out);
    }
    if (r != -EAGAIN)
        return r;
    reply->out->len = at;
    return kv_reply_query(reply, w, key, BYTES_EMPTY);
}

int kv_write_put(struct kv *kv, struct kv_writer *w, const struct kv_put_request *m,
                 const struct kv_header *header, struct kv_reply *reply)
{
    const struct kv_entry *old = find_for_write(kv, m->key);
    bool was_live = old != NULL && kv_entry_is_live(old);
    int64_t old_lease = was_live ? old->lease : 0;
    /* Given `was_live ? old->version + 1 : 1`, gcc 14.2 reads through `old` even if it is NULL. */
    int64_t old_version = was_live ? old->version : 0;
    struct kv_record record = {
        .key = m->key,
        .value = m->value,
        .create_revision = was_live ? old->create_revision : w->main,
        .mod_revision = w->main,
        .version = old_version + 1,
        .lease = m->ignore_lease && was_live ? old->lease : m->lease,
    };
    const struct kv_entry *e;
    struct kv_record old_record;
    size_t size;
    uint8_t *p;
    int r;

    if (reply != NULL) {
        kv_put_header(reply->out, header, w->main);
        r = m->prev_kv && was_live ? append_prev_kv(kv, w, old, m->key, reply) : 0;
        if (r < 0)
            return r;
    }
    if (was_live && m->ignore_value) {
        struct kv_version v = kv_entry_newest(old);

        r = kv_version_record(kv, &kv->entry_loads, &v, &old_record);
        if (r < 0)
            return r;
        record.value = old_record.value;
    }
    if (was_live) /* for kv_cache_superseded */
        kv_cache_prefetch_slot(&kv->cache, old->mod_revision, old->mod_sub);
    size = kv_record_size(&record);
    assert(size <= KV_RECORD_BYTES_MAX);
    kv->put_total++;
    kv->put_bytes += m->key.len + record.value.len;
    p = kv_cache_add(&kv->cache, w->main, w->sub, size, kv->sequence);
    kv_record_encode(&record, p);
    batch_record(kv, w, bytes_of(p, size));
    if (was_live)
        kv_cache_superseded(&kv->cache, old->mod_revision, old->mod_sub, old->size);
    if (old_lease != 0)
        kv_checkpoint_note_lease(kv, old);
    e = kv_index_put(&kv->index, &(struct kv_put_args){
                                     .key = m->key,
                                     .main = w->main,
                                     .sub = w->sub,
                                     .create_revision = record.create_revision,
                                     .version = record.version,
                                     .lease = record.lease,
                                     .size = (uint32_t)size,
                                 });
    if (UNLIKELY(kv->endings.queued_count > 0))
        kv_ending_note_put(kv, e);
    kv->lease_seen = kv->lease_seen || record.lease != 0;
    if (old_lease != record.lease) {
        lease_table_detach(&kv->leases, old_lease, m->key);
        lease_table_attach_borrowed(&kv->leases, record.lease, kv_entry_key(e));
    }
    w->sub++;
    return OUT_OK;
}

static void delete_entry(struct kv *kv, struct kv_writer *w, struct kv_entry *e)
{
    struct kv_record record = {.key = kv_entry_key(e), .is_delete = true};

    buf_clear(&kv->scratch);
    kv_record_encode(&record, buf_reserve(&kv->scratch, kv_record_size(&record)));
    kv->scratch.len = kv_record_size(&record);
    batch_record(kv, w, buf_bytes(&kv->scratch));
    kv_cache_superseded(&kv->cache, e->mod_revision, e->mod_sub, e->size);
    if (e->lease != 0)
        lease_table_detach(&kv->leases, e->lease, record.key);
    kv_checkpoint_note_lease(kv, e);
    kv_index_delete(&kv->index, e, w->main, w->sub);
    w->sub++;
}

int kv_write_delete(struct kv *kv, struct kv_writer *w, const struct kv_delete_request *m,
                    const struct kv_header *header, struct kv_reply *reply)
{
    struct kv_bounds bounds = kv_bounds(m->key, m->range_end);
    uint64_t left = kv_is_ending(kv) ? kv_ending_count(kv, w, bounds) : kv_count_live(kv, &bounds);
    struct kv_index_iter it;
    int r = OUT_OK;

    kv->delete_total++;
    if (reply != NULL) {
        kv_put_header(reply->out, header, left > 0 || w->sub > 0 ? w->main : w->main - 1);
        pb_put_u64(reply->out, PB_DELETE_RANGE_RESPONSE__DELETED, left);
        if (m->prev_kv && left > 0)
            r = kv_reply_query(reply, w, m->key, m->range_end);
    }
    if (left == 0 || r < 0)
        return r;
    for (kv_index_seek(&kv->index, bounds.from, &it); left > 0; kv_index_iter_next(&it)) {
        struct kv_entry *e = kv_index_iter_get(&it);

        assert(e != NULL && !kv_bounds_past(&bounds, kv_entry_key(e)));
        if (!bounds.is_single && w->deleted++ >= kv->endings.keys_at_once &&
            kv_ending_has_room(kv)) {
            kv_ending_begin_range(kv, w, e, &bounds, left);
            break;
        }
        kv_ending_reach_entry(kv, e);
        if (kv_entry_is_live(e)) {
            delete_entry(kv, w, e);
            left--;
        }
    }
    return OUT_OK;
}

void kv_write_delete_key(struct kv *kv, struct kv_writer *w, struct bytes key)
{
    struct kv_entry *e = kv_index_find(&kv->index, key);

    if (e == NULL || !kv_entry_is_live(e))
        return;
    kv->delete_total++;
    delete_entry(kv, w, e);
}
