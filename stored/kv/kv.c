/*
 * The keyspace's life, its turns, and the execution of single entries. Txns are in kv_txn.c,
 * ranges in kv_range.c, the rest in the file of its name.
 *
 * The chain hash of entry i is H(h(i-1), index, term, outcome, revision after it; entry bytes), so
 * two members with the same hash at the same index executed the same entries with the same
 * results. Outcomes are hashed too: a member that refused what another one executed shows.
 *
 * After an entry that was carried over from etcd's log it begins anew, from index and term alone: members
 * that were taken over begin with the states that etcd had written, each as of another entry.
 */
#include "stored/kv/apply/kv_freeze.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/apply/kv_offsite.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <xxhash.h>

#include "lib/etcd/downgrade.h"
#include "lib/etcd/fields.h"
#include "lib/proto/entry.h"
#include "lib/proto/freeze.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/macros.h"
#include "lib/util/sim_bug.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/kv_xxh3.h"

enum { BATCH_BYTES_HINT_MAX = 512 << 10 };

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
        .lease_count = lease_table_count(&kv->leases) - kv->v2.root->children.timed,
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
    struct bytes all = buf_bytes(&kv->cluster_version);
    const uint8_t *slash = all.len != 0 ? memchr(all.data, '/', all.len) : NULL;
    size_t at = slash != NULL ? (size_t)(slash - all.data) : all.len;

    if (!second)
        return bytes_of(all.data, at);
    return slash != NULL ? bytes_of(slash + 1, all.len - at - 1) : BYTES_EMPTY;
}

struct bytes kv_cluster_version(const struct kv *kv)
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
    buf_fini(&kv->cluster_version);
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

/* ---- put and delete ---- */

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

/* ---- entries ---- */

/* Everything an entry's execution needs besides the payload. */
struct apply {
    struct kv_writer writer;
    const struct kv_header *header;
    struct buf *message; /* NULL: nobody waits */
    struct kv_answer *answer;
    bool is_carried;
    struct proto_carried carried; /* then */
};

int kv_check_alarms(const struct kv *kv, uint64_t cost)
{
    if (LIKELY(kv->alarms.count == 0))
        return OUT_OK;
    if (store_alarms_is_active(&kv->alarms, STORE_ALARM_CORRUPT))
        return OUT_CORRUPT;
    if (cost > 0 && store_alarms_is_active(&kv->alarms, STORE_ALARM_NOSPACE))
        return OUT_NO_SPACE;
    return OUT_OK;
}

static int apply_put(struct kv *kv, struct apply *a, struct bytes body)
{
    struct kv_put_request m;
    struct kv_reply reply;
    int outcome = kv_decode_put(body, &m);

    if (outcome == OUT_OK)
        outcome = kv_check_put(&m);
    if (outcome == OUT_OK)
        outcome = kv_check_alarms(kv, kv_put_cost(&m));
    if (outcome == OUT_OK)
        outcome = kv_check_put_state(kv, &m, false);
    if (outcome != OUT_OK)
        return outcome;
    if (kv_loads_wait(&kv->entry_loads))
        return -EAGAIN;
    if (a->answer == NULL)
        return kv_write_put(kv, &a->writer, &m, NULL, NULL);
    kv_reply_begin(&reply, kv, a->answer, KV_OP_PUT);
    outcome = kv_write_put(kv, &a->writer, &m, a->header, &reply);
    return outcome == OUT_OK ? kv_reply_end(&reply, &a->writer, a->answer) : outcome;
}

static int apply_delete(struct kv *kv, struct apply *a, struct bytes body)
{
    struct kv_delete_request m;
    struct kv_reply reply;
    int outcome = kv_decode_delete(body, &m);

    if (outcome == OUT_OK)
        outcome = kv_check_delete(&m);
    if (outcome == OUT_OK)
        outcome = kv_check_alarms(kv, 0);
    if (outcome != OUT_OK)
        return outcome;
    if (a->answer == NULL)
        return kv_write_delete(kv, &a->writer, &m, NULL, NULL);
    kv_reply_begin(&reply, kv, a->answer, KV_OP_DELETE);
    outcome = kv_write_delete(kv, &a->writer, &m, a->header, &reply);
    return outcome == OUT_OK ? kv_reply_end(&reply, &a->writer, a->answer) : outcome;
}

static int apply_compact(struct kv *kv, struct apply *a, struct bytes body)
{
    struct kv_compact_request m;
    int outcome = kv_decode_compact(body, &m);

    if (outcome == OUT_OK)
        outcome = kv_check_alarms(kv, 0);
    if (outcome != OUT_OK)
        return outcome;
    if (m.revision <= kv->compact_revision)
        return OUT_COMPACTED;
    if (m.revision > kv->revision)
        return OUT_FUTURE_REVISION;
    kv->compact_revision = m.revision;
    kv_compact_wake(kv);
    if (a->message != NULL) {
        kv_put_header(a->message, a->header, kv->revision);
        a->answer->wait_compact_revision = m.physical ? m.revision : 0;
    }
    return OUT_OK;
}

struct alarm_request {
    int64_t action; /* GET, ACTIVATE, DEACTIVATE */
    struct store_alarm alarm;
};

static int decode_alarm(struct bytes body, struct alarm_request *ret)
{
    struct pb_reader r = pb_reader(body);
    struct pb_field f;

    *ret = (struct alarm_request){0};
    while (pb_next(&r, &f)) {
        if (f.number == PB_ALARM_REQUEST__ACTION)
            ret->action = (int64_t)f.value;
        else if (f.number == PB_ALARM_REQUEST__MEMBER_ID)
            ret->alarm.member_id = f.value;
        else if (f.number == PB_ALARM_REQUEST__ALARM)
            ret->alarm.type = (uint32_t)f.value;
    }
    return r.bad ? OUT_MALFORMED : OUT_OK;
}

static void put_alarm(struct buf *b, const struct store_alarm *alarm)
{
    struct store_alarms one = {.list = (struct store_alarm *)alarm, .count = 1};

    store_alarms_put_list(&one, STORE_ALARM_NONE, b);
}

static int apply_freeze(struct kv *kv, struct apply *a, uint64_t sender,
                        const struct alarm_request *m)
{
    if (m->action == OFFSITE_MARK_ACTION && m->alarm.type == OFFSITE_MARK_ROW)
        kv_offsite_apply(kv, kv->applied_index + 1, m->alarm.member_id);
    else if (m->action == 1 || m->action == 2)
        kv_freeze_apply(kv, kv->applied_index + 1, sender, m->action == 1, m->alarm);
    if (a->message != NULL) {
        kv_put_header(a->message, a->header, kv->revision);
        kv_freeze_put_rows(kv, NULL, a->message);
    }
    return OUT_OK;
}

static int apply_alarm(struct kv *kv, struct apply *a, const struct proto_payload *payload)
{
    struct alarm_request m;
    int outcome = decode_alarm(payload->body, &m);
    bool answers = true;

    if (outcome != OUT_OK)
        return outcome;
    if (freeze_is_row(m.alarm.type))
        return apply_freeze(kv, a, payload->origin_member, &m);
    if (m.action == 1 && m.alarm.type != STORE_ALARM_NONE) {
        kv->alarms_changed |= store_alarms_add(&kv->alarms, m.alarm);
        kv_freeze_cancel(kv);
    } else if (m.action == 2 && store_alarms_remove(&kv->alarms, m.alarm)) {
        kv->alarms_changed = true;
    } else {
        answers = false;
    }
    if (a->message == NULL)
        return OUT_OK;
    kv_put_header(a->message, a->header, kv->revision);
    if (m.action == 0)
        store_alarms_put_list(&kv->alarms, m.alarm.type, a->message);
    else if (answers)
        put_alarm(a->message, &m.alarm);
    return OUT_OK;
}

static int apply_member_attr(struct kv *kv, struct bytes body)
{
    struct wire_reader r = wire_reader(body);
    const struct store_member *known;
    struct proto_member m;

    if (proto_member_read(&r, &m) != 0 || wire_reader_done(&r) != 0)
        return OUT_MALFORMED;
    known = store_members_find(&kv->members, m.id);
    if (known == NULL || known->removed)
        return OUT_MEMBER_NOT_FOUND;
    m.is_learner = known->is_learner; /* an attribute entry changes nothing but these two */
    m.removed = false;
    m.peer_urls = buf_bytes(&known->peer_urls);
    store_members_set(&kv->members, &m);
    kv->members_changed = true;
    return OUT_OK;
}

/* The answer of Cluster.MemberAdd, Remove, Update and Promote: no revision in the header. */
static void answer_conf_change(struct kv *kv, struct apply *a,
                               const struct proto_conf_change *change)
{
    bool is_add = change->op == PROTO_CONF_ADD_VOTER || change->op == PROTO_CONF_ADD_LEARNER;

    if (a->message == NULL)
        return;
    kv_put_header(a->message, a->header, 0);
    if (is_add)
        store_members_put_member(store_members_find(&kv->members, change->member.id), a->message,
                                 PB_MEMBER_ADD_RESPONSE__MEMBER);
    /* The responses to remove, update and promote have one layout. */
    store_members_put_list(&kv->members, a->message,
                           is_add ? PB_MEMBER_ADD_RESPONSE__MEMBERS
                                  : PB_MEMBER_REMOVE_RESPONSE__MEMBERS);
}

static int apply_conf_change(struct kv *kv, struct apply *a, struct bytes body)
{
    struct proto_conf_change change;
    int outcome;

    if (proto_conf_change_decode(body, &change) != 0)
        return OUT_MALFORMED;
    outcome = store_members_check(&kv->members, &change);
    if (outcome != OUT_OK)
        return outcome;
    store_members_apply(&kv->members, &change);
    kv->members_changed = true;
    kv_freeze_cancel(kv);
    answer_conf_change(kv, a, &change);
    return OUT_OK;
}

static int apply_cluster_version(struct kv *kv, struct bytes body)
{
    enum { CLUSTER_VERSION_BYTES_MAX = 64 };

    if (body.len == 0 || body.len > CLUSTER_VERSION_BYTES_MAX ||
        memchr(body.data, '/', body.len) != NULL)
        return OUT_MALFORMED;
    buf_clear(&kv->cluster_version);
    buf_append_bytes(&kv->cluster_version, body);
    kv->version_changed = true;
    return OUT_OK;
}

static int apply_downgrade(struct kv *kv, struct apply *a, struct bytes target)
{
    struct bytes version = kv_cluster_version(kv);
    bool under_way = kv_downgrade(kv).len != 0;
    int outcome = OUT_OK;

    if (target.len != 0)
        outcome = downgrade_check(version, under_way, target);
    else if (!under_way)
        outcome = OUT_NO_INFLIGHT_DOWNGRADE;
    if (outcome != OUT_OK)
        return outcome;
    kv->cluster_version.len = version.len;
    if (target.len != 0) {
        buf_append_u8(&kv->cluster_version, '/');
        buf_append_bytes(&kv->cluster_version, target);
    }
    kv->version_changed = true;
    if (a->message == NULL)
        return OUT_OK;
    kv_put_header(a->message, a->header, kv->revision);
    pb_put_bytes(a->message, PB_DOWNGRADE_RESPONSE__VERSION,
                 downgrade_shown(kv_cluster_version(kv)));
    return OUT_OK;
}

static int apply_payload(struct kv *kv, struct apply *a, const struct proto_entry *entry)
{
    struct proto_payload payload;
    int outcome;

    if (entry->data.len == 0)
        return OUT_OK; /* a new leader's first entry */
    if (proto_payload_decode(entry->data, &payload) != 0)
        return OUT_MALFORMED;
    a->is_carried = proto_carried_read(&payload, &a->carried);
    if ((entry->type == PROTO_ENTRY_CONF) != (payload.kind == PROTO_KIND_CONF_CHANGE))
        return OUT_MALFORMED;
    if (UNLIKELY(kv->path != NULL)) /* It has been admitted. */
        return kv_txn_resume(kv, &a->writer, a->answer);
    outcome = kv_freeze_admit_entry(kv, payload.kind);
    if (outcome == OUT_OK)
        outcome = kv_auth_admit_entry(kv, &payload);
    if (outcome != OUT_OK)
        return outcome;
    switch (payload.kind) {
    case PROTO_KIND_PUT:
        return apply_put(kv, a, payload.body);
    case PROTO_KIND_DELETE_RANGE:
        return apply_delete(kv, a, payload.body);
    case PROTO_KIND_TXN:
        return kv_txn_apply(kv, &a->writer, payload.body, a->answer);
    case PROTO_KIND_COMPACT:
        return apply_compact(kv, a, payload.body);
    case PROTO_KIND_ALARM:
        return apply_alarm(kv, a, &payload);
    case PROTO_KIND_MEMBER_ATTR:
        return apply_member_attr(kv, payload.body);
    case PROTO_KIND_CLUSTER_VERSION:
        return apply_cluster_version(kv, payload.body);
    case PROTO_KIND_DOWNGRADE:
        return apply_downgrade(kv, a, payload.body);
    case PROTO_KIND_CONF_CHANGE:
        return apply_conf_change(kv, a, payload.body);
    case PROTO_KIND_CONTENTS: /* a question to the daemon around this */
    case PROTO_KIND_NOTHING:
        return OUT_OK;
    case PROTO_KIND_LEASE_GRANT:
    case PROTO_KIND_LEASE_GRANT_RESERVED:
        return kv_apply_lease_grant(kv, &payload, a->header, a->message);
    case PROTO_KIND_LEASE_REVOKE:
        return kv_apply_lease_revoke(kv, &a->writer, payload.body, a->header, a->message);
    case PROTO_KIND_LEASE_KEEPER:
        return kv_apply_lease_keeper(kv, entry->term, payload.body);
    case PROTO_KIND_LEASE_CLOCK:
        return kv_apply_lease_clock(kv, entry->term, payload.body);
    case PROTO_KIND_LEASE_EXPIRE:
        return kv_apply_lease_expire(kv, &a->writer, entry->term, payload.body);
    case PROTO_KIND_AUTH_KEY:
    case PROTO_KIND_AUTH_ENABLE:
    case PROTO_KIND_AUTH_DISABLE:
    case PROTO_KIND_AUTH_TOKEN:
    case PROTO_KIND_USER_ADD:
    case PROTO_KIND_USER_DELETE:
    case PROTO_KIND_USER_CHANGE_PASSWORD:
    case PROTO_KIND_USER_GRANT_ROLE:
    case PROTO_KIND_USER_REVOKE_ROLE:
    case PROTO_KIND_ROLE_ADD:
    case PROTO_KIND_ROLE_DELETE:
    case PROTO_KIND_ROLE_GRANT_PERMISSION:
    case PROTO_KIND_ROLE_REVOKE_PERMISSION:
        return kv_auth_apply(kv, &payload, entry->index, a->header, a->message);
    case PROTO_KIND_V2_BEGIN:
    case PROTO_KIND_V2_WRITE:
    case PROTO_KIND_V2_AUTH:
    case PROTO_KIND_V2_EXPIRE:
        return kv_v2_apply(kv, &payload, entry, a->message);
    default:
        break;
    }
    return OUT_UNIMPLEMENTED;
}

static uint64_t chain(uint64_t prev, const struct proto_entry *entry, int outcome, int64_t revision)
{
    const uint64_t head[] = {prev,
                             entry->index,
                             entry->term,
                             (uint64_t)entry->type,
                             (uint64_t)outcome,
                             (uint64_t)revision};

    return kv_xxh3(entry->data, XXH3_64bits(head, sizeof(head)));
}

uint64_t kv_carried_hash(uint64_t index, uint64_t term)
{
    const uint64_t place[] = {index, term};

    return XXH3_64bits(place, sizeof(place));
}

void kv_begin_turn(struct kv *kv)
{
    assert(!kv->in_turn);
    assert(kv->batch.len == 0 || kv_is_ending(kv));
    kv->in_turn = true;
    kv->turn_prev_index = kv->applied_index;
    kv->turn_prev_hash = kv->chain_hash;
}

int kv_apply(struct kv *kv, const struct proto_entry *entry, struct kv_answer *answer)
{
    struct apply a = {
        .writer = {.main = kv->revision + 1},
        .header = answer != NULL ? answer->header : NULL,
        .message = answer != NULL ? answer->message : NULL,
        .answer = answer,
    };
    size_t at = answer != NULL ? answer->message->len : 0;
    int outcome;

    assert(kv->in_turn);
    if (answer != NULL) {
        answer->wait_compact_revision = 0;
        answer->rest = NULL;
    }
    if (entry->index <= kv->applied_index && !SIM_BUG(APPLY_TWICE))
        return OUT_OK;
    if (entry->index > kv->applied_index + 1)
        return -EPROTO;
    outcome = apply_payload(kv, &a, entry);
    if (outcome < 0)
        return outcome; /* Unless it is -EAGAIN, the process ends before this turn does. */
    if (UNLIKELY(kv->entry_loads.by_main.count > 0))
        kv_loads_fini(&kv->entry_loads);
    if (outcome != OUT_OK && answer != NULL)
        answer->message->len = at;
    if (a.writer.sub > 0) {
        assert(outcome == OUT_OK);
        kv->revision = a.writer.main;
    }
    if (UNLIKELY(a.is_carried))
        v2_store_go_on(&kv->v2, a.carried.v2_index);
    kv->chain_hash = UNLIKELY(a.is_carried) ? kv_carried_hash(entry->index, entry->term)
                                            : chain(kv->chain_hash, entry, outcome, kv->revision);
    kv->applied_index = MAX(kv->applied_index, entry->index);
    kv->applied_term = entry->term;
    return outcome;
}

bool kv_apply_waits(const struct kv *kv)
{
    return kv_loads_wait(&kv->entry_loads) || (kv->path != NULL && kv_loads_wait(&kv->path->loads));
}

uint64_t kv_end_turn(struct kv *kv)
{
    CLEANUP(buf_fini) struct buf members = BUF_INIT;
    CLEANUP(buf_fini) struct buf alarms = BUF_INIT;
    struct kv_batch_record record = {
        .prev_index = kv->turn_prev_index,
        .prev_hash = kv->turn_prev_hash,
        .hash = kv->chain_hash,
        .term = kv->applied_term,
        .revision = kv->revision,
        .compact_revision = kv->compact_revision,
        .has_members = kv->members_changed,
        .has_alarms = kv->alarms_changed,
        .has_version = kv->version_changed,
        .has_auth_ops = kv->auth_ops.len > 0,
        .auth_ops = buf_bytes(&kv->auth_ops),
        .version = buf_bytes(&kv->cluster_version),
        .has_lease_ops = kv->leases.ops.len > 0,
        .lease_ops = buf_bytes(&kv->leases.ops),
        .has_v2_ops = kv->v2.ops.len > 0,
        .v2_ops = buf_bytes(&kv->v2.ops),
    };
    uint8_t key[KV_BATCH_KEY_BYTES];

    assert(kv->in_turn);
    kv->in_turn = false;
    if (kv->applied_index == kv->turn_prev_index) {
        if (kv_is_ending(kv))
            return 0;
        assert(kv->batch.len == 0 || SIM_BUG(APPLY_TWICE));
        buf_clear(&kv->batch);
        return 0;
    }
    if (record.has_members)
        store_members_encode(&kv->members, &members);
    if (record.has_alarms)
        store_alarms_encode(&kv->alarms, &alarms);
    record.members = buf_bytes(&members);
    record.alarms = buf_bytes(&alarms);
    if (record.has_members || record.has_alarms || record.has_version)
        kv->tables_generation++;
    kv->members_changed = kv->alarms_changed = kv->version_changed = false;
    if (record.has_auth_ops || record.has_v2_ops)
        kv->reclaim.secrets_index = kv->applied_index;

    buf_clear(&kv->scratch);
    kv_batch_record_encode(&kv->scratch, &record);
    buf_clear(&kv->leases.ops);
    buf_clear(&kv->v2.ops);
    buf_clear(&kv->auth_ops);
    kv_batch_key(key, kv->revision, kv->applied_index);
    kv->batch_bytes_hint = MIN(kv->batch.len, (size_t)BATCH_BYTES_HINT_MAX);
    kv_extents_add_batch(&kv->extents, kv->scratch.len);
    if (!kv_is_ending(kv)) /* Its deletions belong before this record. */
        kv_extents_seal_if_full(&kv->extents, kv_position_now(kv));
    kv_batch_put(&kv->batch, bytes_of(key, sizeof(key)), buf_bytes(&kv->scratch));
    return kv_is_ending(kv) ? kv->sequence : kv_hand_over(kv, &kv->batch);
}

/* ---- small answers ---- */

void kv_member_list(struct kv *kv, const struct kv_header *header, struct buf *message)
{
    store_members_list_response(&kv->members, header, message);
}

void kv_alarm_list(struct kv *kv, struct bytes alarm_request, const struct kv_header *header,
                   struct buf *message)
{
    struct alarm_request m;

    if (decode_alarm(alarm_request, &m) != OUT_OK)
        m.alarm.type = STORE_ALARM_NONE;
    kv_put_header(message, header, kv->revision);
    store_alarms_put_list(&kv->alarms, m.alarm.type, message);
}
