/*
 * Opening: checkpoint, then the batch records, then the versions they cover.
 *
 * The chain of batch records decides what is there. Each names its predecessor's index and hash;
 * the first one that does not fit is beyond a gap that a crash of the host tore. It and everything
 * after it is removed, versions above the last good revision too: exactly the state after the last
 * good batch is left, because nothing is ever overwritten. The entries come again from the log.
 *
 * Without a usable checkpoint the chain begins at the first record ever, at a restored state's
 * base record, or where trimming ended ("trimmed"). At the latter two the tables are as kv_tables.c
 * has them, and from there on as the records say.
 *
 * Nothing is written before all that a start reads has been verified.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/engine/kv_engine.h"

enum { VERIFY_BYTES = 32 << 20 }; /* of the newest extents, about 30 ms; the scrub reads the rest */

static void iter_freep(struct kv_engine_iter **it, const struct kv *kv)
{
    kv->engine->ops->iter_free(*it);
    *it = NULL;
}

/* Numbers, 0 when there are none. */
static int read_meta(struct kv *kv, struct bytes key, uint64_t *ret, size_t count)
{
    CLEANUP(buf_fini) struct buf value = BUF_INIT;
    struct wire_reader r;
    int result = kv->engine->ops->get(kv->engine, key, &value);

    memset(ret, 0, count * sizeof(ret[0]));
    if (result == -ENOENT)
        return 0;
    if (result < 0)
        return result;
    r = wire_reader(buf_bytes(&value));
    for (size_t i = 0; i < count; i++)
        ret[i] = wire_get_u64(&r);
    return wire_reader_done(&r);
}

/* Any key tells: all have the format in their first byte. */
static int check_format(struct kv *kv, char **ret_error)
{
    struct kv_engine_iter *it = kv->engine->ops->iter_new(kv->engine, false);
    struct bytes key = BYTES_EMPTY;
    int r;

    kv->engine->ops->iter_seek(it, bytes_of("", 1));
    if (kv->engine->ops->iter_valid(it))
        key = kv->engine->ops->iter_key(it);
    if (key.len > 0 && key.data[0] != KV_FORMAT) {
        *ret_error =
            xasprintf("it is of another format (keys begin with byte 0x%02x, of this version "
                      "with 0x%02x): start it with the release that wrote it",
                      key.data[0], KV_FORMAT);
        r = -EPROTO;
    } else {
        r = kv->engine->ops->iter_result(it);
    }
    iter_freep(&it, kv);
    return r;
}

/* ---- the chain ---- */

struct chain {
    bool started;
    uint64_t trimmed; /* where trimming ended; 0: nowhere */
    int64_t trimmed_revision;
    uint64_t checkpoint_index; /* of a valid file, even if it does not fit the engine */
    bool has_checkpoint;
    bool has_extents; /* up to the checkpoint */
    struct buf deletes;
};

static bool continues(const struct kv *kv, const struct chain *c, uint64_t index,
                      const struct kv_batch_record *record)
{
    if (c->started)
        return record->prev_index == kv->applied_index && record->prev_hash == kv->chain_hash;
    return record->is_base || record->prev_index == 0 || index == c->trimmed;
}

static int take_batch(struct kv *kv, uint64_t index, const struct kv_batch_record *record,
                      bool has_whole_tables)
{
    int r = has_whole_tables ? kv_tables_load(kv, index) : kv_load_tables(kv, record);

    if (r == 0 && !has_whole_tables && record->has_lease_ops)
        r = lease_table_replay(&kv->leases, record->lease_ops);
    if (r == 0 && !has_whole_tables && record->has_auth_ops)
        r = kv_auth_replay(kv, record->auth_ops);
    if (r == 0 && !has_whole_tables && record->has_v2_ops)
        r = v2_store_replay(&kv->v2, record->v2_ops);
    lease_table_loaded_at(&kv->leases, index, record->revision);
    kv->applied_index = index;
    kv->applied_term = record->term;
    kv->chain_hash = record->hash;
    kv->revision = record->revision;
    kv->compact_revision = record->compact_revision;
    return r;
}

/* `replay` gets the versions that lie between the batch records; it may be NULL. */
static int read_chain(struct kv *kv, struct chain *c, struct kv_replay *replay, char **ret_error)
{
    const struct kv_engine_ops *ops = kv->engine->ops;
    struct kv_engine_iter *it = ops->iter_new(kv->engine, false);
    struct kv_extent open = *kv_extents_open(&kv->extents); /* as of the last good batch */
    uint8_t key[KV_BATCH_KEY_BYTES];
    int r = 0;

    if (c->started)
        kv_batch_key(key, kv->revision, kv->applied_index + 1);
    else
        kv_batch_key(key, c->trimmed_revision, c->trimmed);
    for (ops->iter_seek(it, bytes_of(key, sizeof(key))); ops->iter_valid(it); ops->iter_next(it)) {
        struct bytes k = ops->iter_key(it);
        struct kv_batch_record record;
        int64_t revision;
        uint64_t index;
        uint32_t sub;

        if (replay != NULL && kv_record_key_parse(k, &revision, &sub)) {
            kv_replay_take(replay, revision, sub, ops->iter_value(it));
            kv_extents_add_version(&kv->extents, revision, sub, ops->iter_value(it));
        }
        if (!kv_batch_key_parse(k, &revision, &index))
            continue;
        r = kv_batch_record_decode(ops->iter_value(it), &record);
        if (r == 0 && record.revision != revision)
            r = -EBADMSG;
        if (r < 0) {
            *ret_error = xasprintf("batch record of index %" PRIu64 " does not decode", index);
            break;
        }
        if (!kv_batch_record_is_sane(&record)) {
            *ret_error = xasprintf("batch record of index %" PRIu64 " has the revision %" PRId64
                                   ", compacted up to %" PRId64 ", which cannot be",
                                   index, record.revision, record.compact_revision);
            r = -EBADMSG;
            break;
        }
        if (!continues(kv, c, index, &record))
            break; /* a gap */
        if (c->started && index <= kv->applied_index) {
            *ret_error = xasprintf("batch record of index %" PRIu64 " comes after that of %" PRIu64,
                                   index, kv->applied_index);
            r = -EBADMSG;
            break;
        }
        r = take_batch(kv, index, &record, record.is_base || (!c->started && index == c->trimmed));
        c->started = true;
        if (r < 0) {
            *ret_error = xasprintf("the tables as of index %" PRIu64 " do not decode", index);
            break;
        }
        kv_extents_add_batch(&kv->extents, ops->iter_value(it).len);
        kv_extents_seal_if_full(&kv->extents, kv_position_now(kv));
        open = *kv_extents_open(&kv->extents);
    }
    kv->extents.added -= kv_extents_open(&kv->extents)->digest - open.digest;
    *kv_extents_open(&kv->extents) = open;
    if (r == 0)
        r = ops->iter_result(it);
    iter_freep(&it, kv);
    return r;
}

/* ---- the versions ---- */

static int verify_newest_extents(struct kv *kv, char **ret_error)
{
    const struct kv_engine_ops *ops = kv->engine->ops;
    struct kv_engine_iter *it = ops->iter_new(kv->engine, false);
    const struct kv_extents *x = &kv->extents;
    uint8_t key[KV_BATCH_KEY_BYTES];
    uint64_t bytes = 0, digest = 0;
    size_t first = x->count - 1;
    int64_t after, main;
    uint32_t sub;
    int r;

    for (; first > 0 && bytes < VERIFY_BYTES; first--) {
        bytes += x->list[first - 1].version_bytes + x->list[first - 1].batch_bytes;
        digest += x->list[first - 1].digest;
    }
    after = kv_extents_start(x, first).revision;
    kv_batch_key(key, after, UINT64_MAX);
    for (ops->iter_seek(it, bytes_of(key, sizeof(key))); ops->iter_valid(it); ops->iter_next(it)) {
        if (!kv_record_key_parse(ops->iter_key(it), &main, &sub))
            continue;
        if (main > kv->revision)
            break;
        digest -= kv_version_hash(main, sub, ops->iter_value(it));
    }
    r = ops->iter_result(it);
    iter_freep(&it, kv);
    if (r < 0 || digest == 0)
        return r;
    *ret_error =
        xasprintf("a record of the revisions %" PRId64 " to %" PRId64 " is missing or changed",
                  after + 1, kv->revision);
    return -EBADMSG;
}

/* After a checkpoint one pass reads both. Without one, versions also lie before the chain. */
static int read_chain_and_versions(struct kv *kv, struct chain *c, char **ret_error)
{
    struct kv_replay *replay = kv_replay_new(kv, c->has_checkpoint ? kv->revision : 0);
    int r = read_chain(kv, c, c->has_checkpoint ? replay : NULL, ret_error);

    if (r == 0 && kv->applied_index < c->trimmed) {
        *ret_error = xasprintf("the batch record of index %" PRIu64 " is missing", c->trimmed);
        r = -EBADMSG;
    }
    if (r == 0 && !c->has_checkpoint)
        r = kv_rebuild_extents(kv, replay, &c->deletes, ret_error);
    if (r == 0)
        r = kv_replay_finish(replay, ret_error);
    kv_replay_free(replay);
    if (r < 0)
        return r;
    kv->durable_index = kv->applied_index;
    if (c->has_extents)
        return 0;
    kv_compact_finish(kv); /* Otherwise garbage would count as in use. */
    return c->has_checkpoint ? kv_rebuild_extents(kv, NULL, &c->deletes, ret_error) : 0;
}

/* ---- cutting back ---- */

/* Adds deletes of everything from `from` on. */
static int delete_from(struct kv *kv, struct bytes from, struct buf *batch)
{
    const struct kv_engine_ops *ops = kv->engine->ops;
    struct kv_engine_iter *it = ops->iter_new(kv->engine, false);
    int r;

    for (ops->iter_seek(it, from); ops->iter_valid(it); ops->iter_next(it))
        kv_batch_delete(batch, ops->iter_key(it));
    r = ops->iter_result(it);
    iter_freep(&it, kv);
    return r;
}

/*
 * One batch, however large (it is what the engine had not synced): were the versions gone and a
 * batch record left, the chain could close again over it when its predecessor has been executed
 * anew. As one batch it may even get lost: what it deletes and what comes again are the same
 * bytes, because execution is deterministic.
 */
static int cut_back(struct kv *kv, struct chain *c, char **ret_error)
{
    uint8_t key[KV_BATCH_KEY_BYTES];
    size_t before = c->deletes.len;
    int r;

    /* versions of later revisions and all later batches are above */
    kv_batch_key(key, kv->revision, kv->applied_index + 1);
    r = delete_from(kv, bytes_of(key, sizeof(key)), &c->deletes);
    if (r == 0 && c->deletes.len > before && c->checkpoint_index > kv->applied_index) {
        *ret_error = xasprintf("there is a gap after index %" PRIu64 ", although index %" PRIu64
                               " was durable",
                               kv->applied_index, c->checkpoint_index);
        return -EBADMSG;
    }
    return r;
}

/* ---- opening ---- */

/* The batch record a checkpoint ends with is there, reclaiming keeps it: else the two are not of one
 * store. */
static bool belongs(struct kv *kv)
{
    CLEANUP(buf_fini) struct buf value = BUF_INIT;
    struct kv_batch_record record;
    uint8_t key[KV_BATCH_KEY_BYTES];

    if (kv->applied_index == 0)
        return true;
    kv_batch_key(key, kv->revision, kv->applied_index);
    return kv->engine->ops->get(kv->engine, bytes_of(key, sizeof(key)), &value) == 0 &&
           kv_batch_record_decode(buf_bytes(&value), &record) == 0 &&
           record.hash == kv->chain_hash && record.revision == kv->revision;
}

static struct kv *kv_new(const struct kv_args *args)
{
    struct kv *kv = xcalloc(1, sizeof(*kv));

    kv->engine = args->engine;
    kv->v2_history_bytes_max = args->v2_history_bytes_max;
    kv_index_init(&kv->index);
    lease_table_init(&kv->leases);
    kv->lease_ttls = (struct metrics_histogram){.first_ns = 1, .per_unit = 1, .buckets = 24};
    kv_cache_init(&kv->cache, args->cache_bytes != 0 ? args->cache_bytes : KV_CACHE_BYTES_DEFAULT);
    auth_store_init(&kv->auth);
    v2_store_init(&kv->v2);
    auth_tokens_init(&kv->auth_tokens, args->auth_token_ttl_ms);
    list_init(&kv->pins);
    list_init(&kv->checkpoints);
    list_init(&kv->reclaim.holds);
    list_init(&kv->reclaim.runs);
    list_init(&kv->endings.queue);
    kv->endings.keys_at_once = args->keys_at_once != 0 ? args->keys_at_once : SIZE_MAX;
    kv->sort_budget.bytes_max = args->sort_bytes != 0 ? args->sort_bytes : KV_SORT_BYTES_DEFAULT;
    kv->revision = 1;
    kv->compact_revision = -1;
    kv->compact.removed = -1;
    kv_extents_init(&kv->extents, args->extent_bytes != 0 ? args->extent_bytes : KV_EXTENT_BYTES);
    kv->reclaim.slack_bytes = args->slack_bytes != 0 ? args->slack_bytes : KV_SLACK_BYTES_DEFAULT;
    kv->sequence = 1;
    kv->entry_loads.queue = KV_QUEUE_WRITES;
    return kv;
}

static void forget(struct kv *kv)
{
    kv_index_fini(&kv->index);
    store_members_fini(&kv->members);
    store_alarms_fini(&kv->alarms);
    lease_table_fini(&kv->leases);
    buf_clear(&kv->etcd_version);
    kv->cluster_version = 0;
    auth_store_fini(&kv->auth);
    v2_store_fini(&kv->v2);
    v2_store_init(&kv->v2);
    kv->applied_index = kv->applied_term = kv->chain_hash = 0;
    kv->revision = 1;
    kv->compact_revision = -1;
}

static void load_checkpoint(struct kv *kv, struct chain *c, struct bytes file, char **ret_warning)
{
    if (kv_checkpoint_load(kv, file, ret_warning) != 0) {
        forget(kv);
        return;
    }
    c->checkpoint_index = kv->applied_index;
    if (kv->applied_index < c->trimmed || !belongs(kv) ||
        kv_tables_load(kv, kv->applied_index) != 0) {
        *ret_warning = xasprintf(
            "the checkpoint of index %" PRIu64 " is not of this store: ignored", kv->applied_index);
        forget(kv);
        return;
    }
    c->started = c->has_checkpoint = true;
    kv->reclaim.checkpoint_bytes = file.len;
}

static int load_lease_journal(struct kv *kv)
{
    CLEANUP(buf_fini) struct buf saved = BUF_INIT;
    int r = kv->engine->ops->get(kv->engine, KV_META_JOURNAL, &saved);

    lease_table_loaded_at(&kv->leases, kv->applied_index, kv->revision);
    if (r == 0)
        lease_journal_load(&kv->leases.journal, buf_bytes(&saved));
    return r == -ENOENT ? 0 : r;
}

/* The extents up to the checkpoint just loaded. Those of a directory of 0.1.0 are missing
 * or out of date; then has_extents stays false. */
static int load_extents(struct kv *kv, struct chain *c, char **ret_error)
{
    struct kv_extents *x = &kv->extents;
    int r = kv_extents_load(x, kv->engine, kv_position_now(kv), &c->deletes);

    if (r == 0)
        r = kv_extents_load_garbage(x, kv->engine, &kv->garbage_head);
    if (r < 0 && r != -ENOENT)
        return r;
    c->has_extents = r == 0 && !kv->engine->is_foreign &&
                     kv->garbage_head.index >= kv->applied_index &&
                     kv_position_cmp(kv_extents_start(x, x->count - 1), kv_position_now(kv)) == 0;
    if (!c->has_extents) {
        buf_clear(&c->deletes);
        return 0;
    }
    kv->checkpoint = kv_position_now(kv);
    kv->loaded_index = kv->applied_index;
    if (kv->garbage_head.index == kv->applied_index)
        kv->compact.removed = kv->garbage_head.compacted;
    return verify_newest_extents(kv, ret_error);
}

static int read_content(struct kv *kv, struct chain *c, struct bytes checkpoint, char **ret_error,
                        char **ret_warning)
{
    uint64_t trimmed[3] = {0}; /* kv_checkpoint_put_mark */
    int r = check_format(kv, ret_error);

    if (r == 0)
        r = read_meta(kv, KV_META_TRIMMED, trimmed, ARRAY_LEN(trimmed));
    if (r < 0)
        return r;
    c->trimmed = trimmed[0];
    c->trimmed_revision = (int64_t)trimmed[1];
    if (checkpoint.len > 0)
        load_checkpoint(kv, c, checkpoint, ret_warning);
    if (c->has_checkpoint)
        r = load_extents(kv, c, ret_error);
    if (r == 0 && c->has_checkpoint)
        r = load_lease_journal(kv);
    if (r == 0)
        r = read_chain_and_versions(kv, c, ret_error);
    if (r == 0)
        r = cut_back(kv, c, ret_error); /* also versions of a batch whose record is gone */
    return r == 0 ? kv_tables_note_all(kv) : r;
}

static int open_content(struct kv *kv, struct bytes checkpoint, char **ret_error,
                        char **ret_warning)
{
    struct chain chain = {0};
    int r = read_content(kv, &chain, checkpoint, ret_error, ret_warning);

    if (r == 0 && chain.deletes.len > 0)
        kv_hand_over(kv, &chain.deletes);
    buf_fini(&chain.deletes);
    if (r < 0)
        return r;
    kv_lease_attach_all(kv);
    v2_store_attach_leases(&kv->v2, &kv->leases);
    kv->written_revision = kv->revision;
    kv->reclaim.has_unknown_deletes = kv->applied_index > 0;
    kv->reclaim.secrets_index = kv->applied_index;
    if (chain.has_extents)
        kv_checkpoint_placed(kv, kv->loaded_index);
    kv_compact_wake(kv);
    return 0;
}

int kv_open(const struct kv_args *args, struct kv **ret_kv, char **ret_error, char **ret_warning)
{
    struct kv *kv = kv_new(args);
    int r;

    *ret_error = *ret_warning = NULL;
    r = open_content(kv, args->checkpoint, ret_error, ret_warning);
    if (r < 0) {
        if (*ret_error == NULL)
            *ret_error = xstrdup("the engine cannot be read");
        kv_free(kv);
        return r;
    }
    if (!args->keeps_checkpoint)
        kv_index_unpack_all(&kv->index);
    *ret_kv = kv;
    return 0;
}
