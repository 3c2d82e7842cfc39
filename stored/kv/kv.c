/*
 * The keyspace's state, the hand-over of batches to the engine, and the loading of values. Entries
 * are applied in apply/kv_apply.c.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <stdlib.h>

#include "stored/kv/apply/kv_recovery.h"
#include "lib/proto/cluster_version.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

/* ---- state ---- */

void kv_get_state(const struct kv *kv, struct kv_state *ret)
{
    *ret = (struct kv_state){
        .applied_index = kv->applied_index,
        .applied_term = kv->applied_term,
        .chain_hash = kv->chain_hash,
        .revision = kv->revision,
        .compact_revision = kv->compact_revision,
    };
}

uint64_t kv_applied_index(const struct kv *kv)
{
    return kv->applied_index;
}

void kv_get_stats(const struct kv *kv, struct kv_stats *ret)
{
    *ret = (struct kv_stats){
        .key_count = kv->index.live_count - kv->endings.keys_left,
        .index_bytes = kv->index.memory_bytes,
        .cache_bytes = kv->cache.bytes,
        .record_bytes = kv->index.record_bytes + kv_v2_used_bytes(kv),
        .put_total = kv->put_total,
        .delete_total = kv->delete_total,
        .txn_total = kv->txn_total,
        .range_total = kv->range_total,
        .put_bytes = kv->put_bytes,
        .history_removed = kv->compact.dropped,
        .cache_hits = kv->cache.hits,
        .cache_misses = kv->cache.misses,
        .loaded_index = kv->loaded_index,
        .change_count = kv->replayed + kv->put_total + kv->delete_total + kv->v2.change_count,
        .lease_count =
            lease_table_count(&kv->leases) - kv->v2.root->children.timed - kv_pauses_grants(kv),
        .lease_granted_total = kv->lease_granted_total,
        .lease_revoked_total = kv->lease_revoked_total,
        .lease_expired_total = kv->lease_expired_total,
        .lease_ttls = &kv->lease_ttls,
        .kv_compacting = kv->compact.is_walking,
    };
}

const struct store_members *kv_members(const struct kv *kv)
{
    return &kv->members;
}

const struct store_alarms *kv_alarms(const struct kv *kv)
{
    return &kv->alarms;
}

/* The table holds "3.7.0", or "3.7.0/3.6.0" while a downgrade to the second is under way. */
static struct bytes version_part(const struct kv *kv, bool second)
{
    struct bytes all = buf_bytes(&kv->etcd_version);
    const uint8_t *slash = all.len != 0 ? memchr(all.data, '/', all.len) : NULL;
    size_t at = slash != NULL ? (size_t)(slash - all.data) : all.len;

    if (!second)
        return bytes_of(all.data, at);
    return slash != NULL ? bytes_of(slash + 1, all.len - at - 1) : BYTES_EMPTY;
}

unsigned int kv_cluster_version(const struct kv *kv)
{
    return kv->cluster_version != 0 ? kv->cluster_version : CLUSTER_VERSION_MIN;
}

struct bytes kv_etcd_version(const struct kv *kv)
{
    return version_part(kv, false);
}

struct bytes kv_downgrade(const struct kv *kv)
{
    return version_part(kv, true);
}

uint64_t kv_tables_generation(const struct kv *kv)
{
    return kv->tables_generation;
}

void kv_leave_index(struct kv *kv)
{
    static const void *volatile reachable; /* for leak checkers */

    assert(reachable == NULL);
    reachable = TAKE(kv->index.root);
}

void kv_free(struct kv *kv)
{
    if (kv == NULL)
        return;
    assert(list_empty(&kv->pins));
    assert(list_empty(&kv->reclaim.holds));
    kv_ending_drop(kv);
    kv_path_free(kv->path);
    kv_index_fini(&kv->index);
    kv_cache_fini(&kv->cache);
    store_members_fini(&kv->members);
    store_alarms_fini(&kv->alarms);
    lease_table_fini(&kv->leases);
    kv_orphans_fini(kv);
    free(kv->table_sets);
    buf_fini(&kv->etcd_version);
    buf_fini(&kv->auth_ops);
    auth_store_fini(&kv->auth);
    v2_loader_free(kv->v2_loader);
    v2_store_fini(&kv->v2);
    auth_tokens_fini(&kv->auth_tokens);
    auth_stamps_fini(&kv->auth_stamps);
    buf_fini(&kv->batch);
    buf_fini(&kv->compact.cursor);
    kv_reclaim_cancel(kv);
    buf_fini(&kv->reclaim.erased);
    buf_fini(&kv->reclaim.tables_from);
    buf_fini(&kv->reclaim.tables_to);
    kv_extents_fini(&kv->extents);
    buf_fini(&kv->scratch);
    buf_fini(&kv->record);
    kv_loads_fini(&kv->entry_loads);
    buf_fini(&kv->reply_nodes);
    arena_fini(&kv->arena);
    free(kv->handed);
    free(kv);
}

/* ---- handing batches over ---- */

uint64_t kv_hand_over(struct kv *kv, struct buf *batch)
{
    uint64_t sequence;

    assert(!kv->in_turn);
    kv_ending_before_batch(kv);
    sequence = kv->sequence;
    if (kv->handed_count == kv->handed_cap) {
        kv->handed_count -= kv->handed_first;
        if (kv->handed_first > 0)
            memmove(kv->handed, kv->handed + kv->handed_first,
                    kv->handed_count * sizeof(kv->handed[0]));
        kv->handed_written -= kv->handed_first;
        kv->handed_first = 0;
        if (kv->handed_count * 2 >= kv->handed_cap) {
            kv->handed_cap = kv->handed_cap * 2 + 64;
            kv->handed = xreallocarray(kv->handed, kv->handed_cap, sizeof(kv->handed[0]));
        }
    }
    kv->handed[kv->handed_count++] = (struct kv_handed){sequence, kv->applied_index, kv->revision};
    kv->sequence++;
    kv->engine->ops->write(kv->engine, sequence, batch);
    kv_on_written(kv, kv->engine->ops->written(kv->engine)); /* an engine may write at once */
    return sequence;
}

uint64_t kv_hand_over_apart(struct kv *kv, struct buf *batch)
{
    kv_ending_before_batch(kv);
    if (kv->engine->ops->set_apart != NULL)
        kv->engine->ops->set_apart(kv->engine);
    return kv_hand_over(kv, batch);
}

void kv_on_written(struct kv *kv, uint64_t sequence)
{
    if (sequence <= kv->written_sequence)
        return;
    kv->written_sequence = sequence;
    for (; kv->handed_written < kv->handed_count &&
           kv->handed[kv->handed_written].sequence <= sequence;
         kv->handed_written++)
        kv->written_revision = kv->handed[kv->handed_written].revision;
    kv_cache_written(&kv->cache, kv_ending_puts_written(kv, sequence));
}

void kv_on_durable(struct kv *kv, uint64_t sequence)
{
    if (sequence <= kv->durable_sequence)
        return;
    kv_on_written(kv, sequence);
    kv->durable_sequence = sequence;
    while (kv->handed_first < kv->handed_count && kv->handed[kv->handed_first].sequence <= sequence)
        kv->durable_index = kv->handed[kv->handed_first++].index;
}

uint64_t kv_durable_index(const struct kv *kv)
{
    return kv->durable_index;
}

/* ---- values ---- */

static bool is_latest_record(const struct kv *kv, const struct kv_version *v)
{
    return kv->record.len > 0 && kv->record_at.main == v->main && kv->record_at.sub == v->sub;
}

static int note_record(struct kv *kv, const struct kv_version *v, int result)
{
    kv->record_at = (struct kv_revision){v->main, v->sub};
    if (result < 0)
        buf_clear(&kv->record);
    return result;
}

int kv_version_load(struct kv *kv, struct kv_loads *loads, const struct kv_version *v, bool keep)
{
    if (is_latest_record(kv, v))
        return 0;
    buf_clear(&kv->record);
    return note_record(kv, v, kv_load_record(kv, loads, v, keep, &kv->record));
}

int kv_version_record(struct kv *kv, const struct kv_loads *loads, const struct kv_version *v,
                      struct kv_record *ret)
{
    int r = 0;

    if (!is_latest_record(kv, v)) {
        buf_clear(&kv->record);
        r = note_record(kv, v, kv_get_record(kv, loads, v, &kv->record));
    }
    return r == 0 ? kv_record_decode(buf_bytes(&kv->record), ret) : r;
}

int kv_version_lease(struct kv *kv, const struct kv_entry *e, const struct kv_version *v,
                     int64_t *ret)
{
    struct kv_record record = {.lease = e->lease};
    int r = 0;

    if (!kv_index_knows_lease(kv, e, v))
        r = kv_version_record(kv, NULL, v, &record);
    if (r == 0)
        *ret = record.lease;
    return r;
}

struct kv_bounds kv_bounds(struct bytes key, struct bytes range_end)
{
    if (range_end.len == 0)
        return (struct kv_bounds){.from = key, .is_single = true};
    if (range_end.len == 1 && range_end.data[0] == 0)
        return (struct kv_bounds){.from = key};
    return (struct kv_bounds){.from = key, .to = range_end, .has_to = true};
}

uint64_t kv_count_live(const struct kv *kv, const struct kv_bounds *b)
{
    uint64_t from, to;

    if (b->is_single) {
        const struct kv_entry *e = kv_index_find(&kv->index, b->from);

        return e != NULL && kv_entry_is_live(e);
    }
    to = b->has_to ? kv_index_rank(&kv->index, b->to) : kv->index.live_count;
    from = kv_index_rank(&kv->index, b->from);
    return to > from ? to - from : 0;
}
