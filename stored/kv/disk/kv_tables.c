/*
 * The small tables (members, alarms, cluster version, users and roles, leases) as of one index, in
 * the engine: what a start goes on from, because the batch records before it are trimmed.
 *
 * Part 0 holds all but the leases and the nodes of API 2. Parts with some thousand leases each come
 * after it, then those with nodes, if there ever were any; a checkpoint that finds the tree as the engine has
 * it says only where, and those parts outlive the others of their index. Whoever writes them does it part by part
 * while entries are executed (lease_view.h, v2_state.h). Parts of an index count from the
 * moment something durable names that index: a checkpoint in place, the mark of trimming, a base
 * record. From then on they are never written again: leases granted meanwhile take up room in the
 * parts, so those of two writings do not fit together.
 */
#include "stored/kv/kv_internal.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"

enum {
    PART_LEASES = 2048, /* 64 KiB, some tens of microseconds */
    PART_V2_BYTES = 64 << 10,
};

#define PREFIX KV_META_KEY("tables")

static void part_key(uint8_t out[KV_TABLES_KEY_BYTES], uint64_t index, uint32_t part)
{
    memcpy(out, PREFIX.data, PREFIX.len);
    wire_store_be64(out + PREFIX.len, index);
    wire_store_be32(out + PREFIX.len + 8, part);
}

/* ---- writing ---- */

void kv_tables_begin(struct kv_tables_writer *w, uint64_t index,
                     const struct kv_batch_record *tables, struct lease_table *leases,
                     struct v2_store *v2)
{
    CLEANUP(buf_fini) struct buf head = BUF_INIT;
    CLEANUP(buf_fini) struct buf v2_head = BUF_INIT;
    struct kv_batch_record record = *tables;

    *w = (struct kv_tables_writer){
        .index = index, .v2_changes = v2->change_count, .tree = tables->v2_at};
    lease_view_init(&w->leases, leases);
    lease_view_encode_head(&w->leases, &head);
    record.has_leases = true;
    record.leases = buf_bytes(&head);
    v2_state_begin(&w->v2, v2);
    if (!v2_state_is_blank(&w->v2)) {
        v2_state_head(&w->v2, &v2_head);
        record.has_v2 = true;
        record.v2 = buf_bytes(&v2_head);
    }
    if (w->tree.part != 0)
        v2_state_fini(&w->v2);
    kv_batch_record_encode(&w->value, &record);
}

void kv_tables_begin_now(struct kv_tables_writer *w, struct kv *kv, bool again)
{
    bool is_there = kv->tree.part != 0 && kv->tree_changes == kv->v2.change_count;
    CLEANUP(buf_fini) struct buf members = BUF_INIT;
    CLEANUP(buf_fini) struct buf alarms = BUF_INIT;
    CLEANUP(buf_fini) struct buf auth = BUF_INIT;

    store_members_encode(&kv->members, &members);
    store_alarms_encode(&kv->alarms, &alarms);
    auth_store_encode(&kv->auth, &auth);
    kv_tables_begin(w, kv->applied_index,
                    &(struct kv_batch_record){
                        .has_members = true,
                        .members = buf_bytes(&members),
                        .has_alarms = true,
                        .alarms = buf_bytes(&alarms),
                        .has_version = true,
                        .version = buf_bytes(&kv->etcd_version),
                        .cluster_version = kv->cluster_version,
                        .has_auth = true,
                        .auth = buf_bytes(&auth),
                        .v2_at = again && is_there ? kv->tree : (struct kv_tree_place){0}},
                    &kv->leases, &kv->v2);
}

void kv_tables_end(struct kv_tables_writer *w)
{
    lease_view_fini(&w->leases);
    v2_state_fini(&w->v2);
    buf_fini(&w->value);
}

static bool is_elsewhere(const struct kv_tables_writer *w)
{
    return w->tree.part != 0 && w->tree.index != w->index;
}

bool kv_tables_next(struct kv_tables_writer *w, struct bytes *ret_key, struct bytes *ret_value)
{
    if (w->next_part > 0) {
        buf_clear(&w->value);
        if (w->leases.left > 0)
            lease_view_encode_leases(&w->leases, PART_LEASES, &w->value);
        else if (is_elsewhere(w) || !v2_state_next(&w->v2, PART_V2_BYTES, &w->value))
            return false;
        else if (w->tree.part == 0)
            w->tree = (struct kv_tree_place){w->index, w->next_part};
    }
    part_key(w->key, w->index, w->next_part++);
    *ret_key = bytes_of(w->key, sizeof(w->key));
    *ret_value = buf_bytes(&w->value);
    return true;
}

/* ---- reading ---- */

bool kv_tables_key_parse(struct bytes key, uint64_t *ret_index, uint32_t *ret_part)
{
    if (key.len != KV_TABLES_KEY_BYTES || memcmp(key.data, PREFIX.data, PREFIX.len) != 0)
        return false;
    *ret_index = wire_load_be64(key.data + PREFIX.len);
    *ret_part = wire_load_be32(key.data + PREFIX.len + 8);
    return true;
}

static int get_part(struct kv *kv, uint64_t index, uint32_t part, struct buf *value)
{
    uint8_t key[KV_TABLES_KEY_BYTES];

    part_key(key, index, part);
    buf_clear(value);
    return kv->engine->ops->get(kv->engine, bytes_of(key, sizeof(key)), value);
}

int kv_tables_load(struct kv *kv, uint64_t index)
{
    CLEANUP(buf_fini) struct buf value = BUF_INIT;
    struct kv_batch_record record = {0};
    struct kv_tree_place tree = {0}, at;
    uint64_t from = index;
    int r = get_part(kv, index, 0, &value);

    if (r == 0)
        r = kv_batch_record_decode(buf_bytes(&value), &record);
    if (r == 0)
        r = kv_load_tables(kv, &record);
    at = record.v2_at;
    for (uint32_t part = 1; r == 0; part++) {
        bool has_leases = lease_table_is_loaded(&kv->leases);

        if (has_leases && (kv->v2_loader == NULL || v2_loader_is_done(kv->v2_loader)))
            break;
        if (has_leases && tree.part == 0) {
            tree = at.part != 0 ? at : (struct kv_tree_place){index, part};
            from = tree.index;
            part = tree.part;
        }
        r = get_part(kv, from, part, &value);
        if (r == 0)
            r = has_leases ? v2_loader_part(kv->v2_loader, buf_bytes(&value))
                           : lease_table_load_leases(&kv->leases, buf_bytes(&value));
    }
    v2_loader_free(TAKE(kv->v2_loader));
    if (r == 0) {
        kv->whole_tables_index = index;
        kv->tree = tree;
        kv->tree_changes = kv->v2.change_count;
    }
    return r == -ENOENT ? -EBADMSG : r;
}

/* ---- removing ---- */

void kv_tables_note(struct kv *kv, uint64_t index, uint32_t part, size_t bytes,
                    struct kv_tree_place tree)
{
    size_t count = kv->table_set_count;
    struct kv_tables_parts *last;

    if (count == 0 || kv->table_sets[count - 1].index != index) {
        kv->table_sets = xreallocarray(kv->table_sets, count + 1, sizeof(kv->table_sets[0]));
        kv->table_sets[count++] = (struct kv_tables_parts){.index = index, .first = part};
        kv->table_set_count = count;
    }
    last = &kv->table_sets[count - 1];
    if (part >= last->count) {
        last->count = part + 1;
        last->bytes += bytes;
    }
    if (tree.part != 0)
        last->tree = tree;
}

int kv_tables_note_all(struct kv *kv)
{
    const struct kv_engine_ops *ops = kv->engine->ops;
    struct kv_engine_iter *it = ops->iter_new(kv->engine, false);
    uint64_t index;
    uint32_t part;
    int r;

    for (ops->iter_seek(it, PREFIX);
         ops->iter_valid(it) && kv_tables_key_parse(ops->iter_key(it), &index, &part);
         ops->iter_next(it)) {
        struct kv_batch_record record = {0};

        if (part == 0)
            (void)kv_batch_record_decode(ops->iter_value(it),
                                         &record); /* else nothing goes on from it */
        kv_tables_note(kv, index, part, ops->iter_value(it).len, record.v2_at);
    }
    r = ops->iter_result(it);
    ops->iter_free(it);
    return r;
}

/* The first part that is still needed of the tables as of an older index; past the last: none is. */
static uint32_t needed_from(const struct kv *kv, const struct kv_tables_parts *old, uint64_t index)
{
    for (size_t i = 0; i < kv->table_set_count; i++)
        if (kv->table_sets[i].index >= index && kv->table_sets[i].tree.part != 0 &&
            kv->table_sets[i].tree.index == old->index)
            return kv->table_sets[i].tree.part;
    return old->count;
}

uint64_t kv_tables_bytes(const struct kv *kv)
{
    uint64_t bytes = 0;

    for (size_t i = 0; i < kv->table_set_count; i++)
        bytes += kv->table_sets[i].bytes;
    return bytes;
}

static void delete_part(struct kv *kv, struct kv_tables_parts *set, struct buf *batch)
{
    uint64_t bytes = set->bytes / (set->count - set->first);
    struct kv_reclaim *r = &kv->reclaim;
    uint8_t name[KV_TABLES_KEY_BYTES];
    struct bytes key;

    part_key(name, set->index, set->first++);
    key = bytes_of(name, sizeof(name));
    kv_batch_delete(batch, key);
    set->bytes -= bytes;
    r->unmerged_bytes += bytes;
    r->reclaimed_bytes += bytes;
    if (r->tables_from.len == 0 || bytes_cmp(key, buf_bytes(&r->tables_from)) < 0) {
        buf_clear(&r->tables_from);
        buf_append_bytes(&r->tables_from, key);
    }
    if (bytes_cmp(key, buf_bytes(&r->tables_to)) > 0) {
        buf_clear(&r->tables_to);
        buf_append_bytes(&r->tables_to, key);
    }
}

void kv_tables_delete_below(struct kv *kv, uint64_t index, struct buf *batch)
{
    size_t kept = 0;

    for (size_t i = 0; i < kv->table_set_count; i++) {
        struct kv_tables_parts *set = &kv->table_sets[i];
        uint32_t end = set->index >= index ? set->first : needed_from(kv, set, index);

        while (set->first < end)
            delete_part(kv, set, batch);
    }
    for (size_t i = 0; i < kv->table_set_count; i++)
        if (kv->table_sets[i].first < kv->table_sets[i].count)
            kv->table_sets[kept++] = kv->table_sets[i];
    kv->table_set_count = kept;
}
