/*
 * The index as a file. Blocks of {u32 length, u32 CRC-32C, payload}: a head block, blocks of
 * entries in key order, an end block with their number. The small tables go to the engine, where a
 * start finds them with this file or without it (kv_tables.c).
 *
 * The content is the state exactly as of the moment it was begun, although entries are applied
 * while it is written: a version above that revision is left out, and what was the newest version
 * then is found among the older ones now. The pin keeps compaction from them. (Rejected: taking
 * entries as they are when their turn comes. It needs no history, but the file is then of no
 * single revision and useless until everything up to its end is durable.)
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/index/kv_packed.h"
#include "stored/kv/disk/kv_scan.h"

enum {
    CHECKPOINT_MAGIC = 0x4b435643, /* "CVCK" */
    CHECKPOINT_VERSION = 3,
    BLOCK_BYTES = 32 << 10,
    BLOCK_BYTES_MAX = 1 << 30,
    WALK_SLICE = 8 * KV_PACKED_RUN_MAX,
    CELLS_AT_ONCE = 4096,
};

enum block_kind { BLOCK_HEAD = 1, BLOCK_ENTRIES = 2, BLOCK_END = 3 };

/* A history that is too long for one step ends its block. It is read twice in slices, because the
 * checksum stands before it. Its cells stay in place: puts only append, and compaction is held. */
struct long_history {
    uint32_t cells; /* 0: there is none */
    uint32_t summed, copied;
    uint32_t crc;
};

struct kv_checkpoint {
    struct kv *kv;
    struct list node; /* in kv->checkpoints */
    struct kv_pin pin;
    /* The leases that keys had before they changed; the index keeps only that of the newest version. */
    struct hmap leases; /* from the entry's address to an int64_t in `arena` */
    struct arena arena;
    uint64_t index;
    int64_t compacted; /* the index had dropped everything up to here when it began */
    uint64_t bytes;
    struct kv_tables_writer tables; /* while in_tables */
    bool in_tables;
    struct kv_tree_place older_tree; /* that they name */
    struct buf head;                 /* the first block, then empty */
    struct buf cursor;
    struct buf block;
    struct buf last_key;         /* in this block */
    struct long_history history; /* of last_key */
    uint64_t entry_count;
    bool done;
};

/* ---- writing ---- */

static void put_block_start(struct buf *out, size_t len, uint32_t crc, struct bytes first)
{
    wire_put_u32(out, (uint32_t)len);
    wire_put_u32(out, crc);
    buf_append_bytes(out, first);
}

static void put_block(struct buf *out, struct bytes payload)
{
    put_block_start(out, payload.len, crc32c(0, payload.data, payload.len), payload);
}

static void begin_history(struct kv_checkpoint *c, uint32_t cells)
{
    c->history =
        (struct long_history){.cells = cells, .crc = crc32c(0, c->block.data, c->block.len)};
    c->kv->compact.holds++;
    buf_clear(&c->cursor);
    buf_append_bytes(&c->cursor, buf_bytes(&c->last_key));
    buf_append_u8(&c->cursor, 0); /* the next possible key */
}

static void end_history(struct kv_checkpoint *c)
{
    if (c->history.cells > 0)
        c->kv->compact.holds--;
    c->history.cells = 0;
}

static struct bytes take_cells(const struct kv_checkpoint *c, uint32_t *position)
{
    const struct kv_entry *e = kv_index_find(&c->kv->index, buf_bytes(&c->last_key));
    uint32_t count = MIN(c->history.cells - *position, (uint32_t)CELLS_AT_ONCE);

    assert(e->history->count >= c->history.cells);
    *position += count;
    return kv_packed_cells(e, *position - count, count);
}

static void step_history(struct kv_checkpoint *c, struct buf *out)
{
    struct long_history *h = &c->history;

    if (h->summed < h->cells) {
        struct bytes cells = take_cells(c, &h->summed);

        h->crc = crc32c(h->crc, cells.data, cells.len);
        return;
    }
    if (h->copied == 0)
        put_block_start(out, c->block.len + h->cells * sizeof(struct kv_cell), h->crc,
                        buf_bytes(&c->block));
    buf_append_bytes(out, take_cells(c, &h->copied));
    if (h->copied == h->cells)
        end_history(c);
}

struct kv_checkpoint *kv_checkpoint_new(struct kv *kv)
{
    struct kv_checkpoint *c = xcalloc(1, sizeof(*c));

    assert(!kv->in_turn);
    kv_ending_finish(kv);
    c->kv = kv;
    c->index = kv->applied_index;
    c->pin.revision = kv->revision;
    c->pin.is_brief = true;
    c->compacted = kv->compact.removed;
    kv->checkpoint = kv_position_now(kv);
    kv_extents_seal(&kv->extents, kv->checkpoint);
    list_push_back(&kv->pins, &c->pin.node);
    list_push_back(&kv->checkpoints, &c->node);

    wire_put_u8(&c->head, BLOCK_HEAD);
    wire_put_u32(&c->head, CHECKPOINT_MAGIC);
    wire_put_u32(&c->head, CHECKPOINT_VERSION);
    wire_put_u64(&c->head, kv->applied_index);
    wire_put_u64(&c->head, kv->applied_term);
    wire_put_u64(&c->head, kv->chain_hash);
    wire_put_i64(&c->head, kv->revision);
    wire_put_i64(&c->head, kv->compact_revision);
    wire_put_u8(&c->head, kv->lease_seen);
    c->in_tables = c->index == 0 || c->index != kv->whole_tables_index;
    if (c->in_tables)
        kv_tables_begin_now(&c->tables, kv, true);
    c->older_tree = c->tables.tree;
    return c;
}

uint64_t kv_checkpoint_index(const struct kv_checkpoint *c)
{
    return c->index;
}

bool kv_checkpoint_in_tables(const struct kv_checkpoint *c)
{
    return c->in_tables;
}

void kv_checkpoint_free(struct kv_checkpoint *c)
{
    if (c == NULL)
        return;
    end_history(c);
    list_remove(&c->node);
    hmap_fini(&c->leases);
    arena_fini(&c->arena);
    list_remove(&c->pin.node);
    kv_compact_wake(c->kv);
    kv_tables_end(&c->tables);
    buf_fini(&c->head);
    buf_fini(&c->cursor);
    buf_fini(&c->block);
    buf_fini(&c->last_key);
    free(c);
}

/* What of the entry existed at the checkpoint's revision: its newest version then, and how many
 * cells of its history were history then. False: nothing. */
static bool entry_then(const struct kv_entry *e, int64_t revision, struct kv_entry *ret,
                       uint32_t *ret_cells)
{
    *ret = *e;
    *ret_cells = e->history != NULL ? e->history->count : 0;
    if (e->mod_revision <= revision)
        return true;
    return kv_entry_before(e, revision, ret, ret_cells);
}

void kv_checkpoint_note_lease(struct kv *kv, const struct kv_entry *e)
{
    LIST_FOREACH(it, &kv->checkpoints) {
        struct kv_checkpoint *c = LIST_ENTRY(it, struct kv_checkpoint, node);

        if (e->lease != 0 && e->mod_revision <= c->pin.revision)
            hmap_put(&c->leases, (uintptr_t)e, arena_copy(&c->arena, &e->lease, sizeof(e->lease)));
    }
}

static void put_entry(struct kv_checkpoint *c, const struct kv_entry *e)
{
    const void *lease =
        e->mod_revision > c->pin.revision ? hmap_get(&c->leases, (uintptr_t)e) : NULL;
    struct kv_entry then;
    uint32_t cells;

    if (!entry_then(e, c->pin.revision, &then, &cells))
        return;
    if (lease != NULL)
        memcpy(&then.lease, lease, sizeof(then.lease));
    kv_packed_put(&c->block, &c->last_key, kv_entry_key(e), &then, cells);
    if (cells > CELLS_AT_ONCE)
        begin_history(c, cells);
    else
        buf_append_bytes(&c->block, kv_packed_cells(e, 0, cells));
    c->entry_count++;
}

static void begin_block(struct kv_checkpoint *c)
{
    buf_clear(&c->block);
    buf_clear(&c->last_key);
    wire_put_u8(&c->block, BLOCK_ENTRIES);
}

/* One block of entries. 1: more. */
static int put_entries(struct kv_checkpoint *c, struct buf *out)
{
    struct kv_index_iter it;
    const struct kv_entry *e;
    size_t looked = 0;

    if (c->cursor.len > 0)
        kv_index_seek(&c->kv->index, buf_bytes(&c->cursor), &it);
    else
        kv_index_first(&c->kv->index, &it);
    begin_block(c);
    for (; (e = kv_index_iter_get(&it)) != NULL; kv_index_iter_next_with_history(&it)) {
        if (c->block.len >= BLOCK_BYTES || looked++ == WALK_SLICE) {
            buf_clear(&c->cursor);
            buf_append_bytes(&c->cursor, kv_entry_key(e));
            break;
        }
        put_entry(c, e);
        if (c->history.cells > 0)
            return 1;
    }
    if (c->block.len > 1)
        put_block(out, buf_bytes(&c->block));
    return e != NULL;
}

static void write_tables_part(struct kv_checkpoint *c)
{
    CLEANUP(buf_fini) struct buf batch = BUF_INIT;
    struct bytes key, value;

    if (!kv_tables_next(&c->tables, &key, &value)) {
        kv_tables_end(&c->tables);
        c->in_tables = false;
        c->kv->whole_tables_index = c->index;
        c->kv->tree = c->tables.tree;
        c->kv->tree_changes = c->tables.v2_changes;
        return;
    }
    kv_tables_note(c->kv, c->index, c->tables.next_part - 1, value.len, c->older_tree);
    kv_batch_put(&batch, key, value);
    /* Most stores have only this part. A table for each of thousands would cost more than it saves. */
    c->kv->checkpoint_sequence =
        c->tables.next_part == 1 ? kv_hand_over_apart(c->kv, &batch) : kv_hand_over(c->kv, &batch);
}

static void put_lease_journal(const struct kv_checkpoint *c, struct buf *batch)
{
    CLEANUP(buf_fini) struct buf saved = BUF_INIT;

    if (c->kv->leases.granted == 0)
        return;
    lease_journal_save(&c->kv->leases.journal, c->index, &saved);
    kv_batch_put(batch, KV_META_JOURNAL, buf_bytes(&saved));
}

/* This comes last, because the garbage must include all that the file lacks. */
static void write_extents(struct kv_checkpoint *c)
{
    CLEANUP(buf_fini) struct buf batch = BUF_INIT;
    struct kv *kv = c->kv;

    for (size_t i = 0; kv->extents.list[i].end.index <= c->index; i++)
        if (!kv->extents.list[i].is_stored)
            kv_extents_put(&kv->extents, i, &batch);
    /* An earlier file of this index may stay in place, and it may have dropped less. */
    if (kv->garbage_head.index != c->index)
        kv->garbage_head = (struct kv_garbage_head){c->index, c->compacted};
    kv_extents_put_garbage(&kv->extents, kv->garbage_head, &batch);
    put_lease_journal(c, &batch);
    kv->checkpoint_sequence = kv_hand_over_apart(kv, &batch);
    kv->reclaim.checkpoint_bytes = c->bytes;
}

bool kv_checkpoint_is_durable(const struct kv *kv)
{
    return kv->durable_sequence >= kv->checkpoint_sequence;
}

int kv_checkpoint_step(struct kv_checkpoint *c, size_t max_bytes, struct buf *out)
{
    size_t at = out->len;
    int r = 1;

    assert(!c->kv->in_turn);
    if (c->done)
        return 0;
    if (c->in_tables) {
        write_tables_part(c);
        return 1;
    }
    if (c->head.len > 0) {
        put_block(out, buf_bytes(&c->head));
        buf_clear(&c->head);
    }
    if (c->history.cells > 0)
        step_history(c, out);
    while (r == 1 && c->history.cells == 0 && out->len - at < max_bytes)
        r = put_entries(c, out);
    if (r == 0) {
        buf_clear(&c->block);
        wire_put_u8(&c->block, BLOCK_END);
        wire_put_u64(&c->block, c->entry_count);
        put_block(out, buf_bytes(&c->block));
        c->done = true;
    }
    c->bytes += out->len - at;
    if (c->done)
        write_extents(c);
    return r;
}

void kv_checkpoint_put_mark(const struct kv *kv, struct buf *batch)
{
    CLEANUP(buf_fini) struct buf mark = BUF_INIT;

    wire_put_u64(&mark, kv->placed.index);
    wire_put_i64(&mark, kv->placed.revision);
    wire_put_i64(&mark, 0); /* unused, but part of the stored record */
    kv_batch_put(batch, KV_META_TRIMMED, buf_bytes(&mark));
}

void kv_checkpoint_placed(struct kv *kv, uint64_t index)
{
    CLEANUP(buf_fini) struct buf batch = BUF_INIT;

    assert(!kv->in_turn);
    assert(index <= kv->durable_index);
    if (index != kv->checkpoint.index)
        return; /* a newer one is begun, and stands for both */
    if (index != kv->placed.index)
        kv->reclaim.placed_batch_bytes = 0;
    kv->placed = kv->checkpoint;
    kv_tables_delete_below(kv, index, &batch);
    if (batch.len == 0)
        return;
    kv_checkpoint_put_mark(kv, &batch);
    kv->reclaim.tables_sequence = kv_hand_over_apart(kv, &batch);
}

/* ---- checking ---- */

bool kv_checkpoint_check(struct kv_checkpoint_check *c, struct bytes piece)
{
    while (piece.len > 0 && !c->is_complete) {
        uint32_t header[2]; /* length and CRC */
        size_t n = 1;

        memcpy(header, c->start, sizeof(header));
        if (c->at < sizeof(c->start))
            c->start[c->at] = piece.data[0];
        else
            n = MIN(piece.len, sizeof(header) + header[0] - c->at);
        if (c->at >= sizeof(header))
            c->crc = crc32c(c->crc, piece.data, n);
        c->at += n;
        piece = bytes_of(piece.data + n, piece.len - n);
        if (c->at < sizeof(c->start) || c->at < sizeof(header) + header[0])
            continue;
        if (c->crc != header[1] || header[0] == 0)
            return false;
        *c = (struct kv_checkpoint_check){.is_complete = c->start[sizeof(header)] == BLOCK_END};
    }
    return piece.len == 0;
}

/* ---- loading ---- */

static struct bytes get_run(struct wire_reader *r, uint64_t len)
{
    struct bytes v = {r->pos, (size_t)len};

    if (r->bad || (uint64_t)(r->end - r->pos) < len) {
        r->bad = true;
        return BYTES_EMPTY;
    }
    r->pos += len;
    return v;
}

static int load_entries(struct kv *kv, struct bytes in, struct buf *last_key)
{
    while (in.len > 0) {
        struct kv_packed_run run;

        buf_clear(&kv->scratch);
        buf_append_bytes(&kv->scratch, buf_bytes(last_key));
        if (kv_packed_scan(&in, last_key, kv->revision, &run) != 0)
            return -EBADMSG;
        kv_index_append(&kv->index, &run, buf_bytes(&kv->scratch));
    }
    return 0;
}

static int load_head(struct kv *kv, struct wire_reader *r)
{
    if (wire_get_u32(r) != CHECKPOINT_MAGIC || wire_get_u32(r) != CHECKPOINT_VERSION)
        return -EBADMSG;
    kv->applied_index = wire_get_u64(r);
    kv->applied_term = wire_get_u64(r);
    kv->chain_hash = wire_get_u64(r);
    kv->revision = wire_get_i64(r);
    kv->compact_revision = wire_get_i64(r);
    kv->lease_seen = wire_get_u8(r) != 0;
    return wire_reader_done(r);
}

static int load_blocks(struct kv *kv, struct bytes file, size_t *ret_offset)
{
    struct wire_reader in = wire_reader(file);
    enum block_kind expected = BLOCK_HEAD;
    CLEANUP(buf_fini) struct buf last_key = BUF_INIT;

    for (;;) {
        uint32_t len, crc;
        struct bytes payload;
        struct wire_reader r;
        uint8_t kind;
        int result;

        *ret_offset = (size_t)(in.pos - file.data);
        len = wire_get_u32(&in);
        crc = wire_get_u32(&in);
        payload = get_run(&in, len);
        if (in.bad || len > BLOCK_BYTES_MAX || crc32c(0, payload.data, payload.len) != crc)
            return -EBADMSG;
        r = wire_reader(payload);
        kind = wire_get_u8(&r);
        if ((kind == BLOCK_HEAD) != (expected == BLOCK_HEAD))
            return -EBADMSG;
        expected = BLOCK_ENTRIES;
        switch (kind) {
        case BLOCK_HEAD:
            result = load_head(kv, &r);
            if (result == 0 && kv->engine->is_large) /* for the replay */
                kv_scan_warm(kv->engine, kv_position_now(kv));
            break;
        case BLOCK_ENTRIES:
            result = load_entries(kv, bytes_of(r.pos, (size_t)(r.end - r.pos)), &last_key);
            break;
        case BLOCK_END:
            return wire_get_u64(&r) == kv->index.entry_count && wire_reader_done(&r) == 0 &&
                           in.pos == in.end
                       ? 0
                       : -EBADMSG;
        default:
            result = -EBADMSG;
        }
        if (result < 0)
            return result;
    }
}

int kv_checkpoint_load(struct kv *kv, struct bytes file, char **ret_warning)
{
    size_t offset = 0;
    int r = load_blocks(kv, file, &offset);

    if (r < 0)
        *ret_warning =
            xasprintf("the checkpoint is damaged in the block at offset %zu: ignored", offset);
    return r;
}
