/*
 * The whole state as a stream, and back.
 *
 * Frames of {u32 length, payload}: first the head (a base batch record), then records of the engine
 * as {bytes key, bytes value}: the small tables (kv_tables.c), and versions in revision order. At
 * the end a frame of length 0 and the SHA-256 of everything before it.
 *
 * The SHA-256 only shows that the bytes arrived as they were read. So the sender verifies what it reads
 * (kv_view.h), and the head's prev_hash has a digest of the sender's index, with which the receiver
 * compares the versions. Its prev_index has the size of the versions' frames, for the receiver's progress.
 * In either, 0 stands for none.
 *
 * The receiver writes the base record last and only when the hash is right. Without it an opened
 * store is empty, so half a transfer can never pass for a state. It also refuses whatever kv_open
 * would: a state that is in place and does not open ends the member at every start.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/read/kv_view.h"

enum {
    SNAPSHOT_MAGIC = 0x53535643, /* "CVSS" */
    SNAPSHOT_VERSION = 3,        /* 1, 2: of another KV_FORMAT */
    FRAME_BYTES = 64 << 10,
    FRAME_BYTES_MAX = 64 << 20, /* one version and one part of the tables are far below */
};

/* ---- sending ---- */

struct kv_snapshot {
    struct kv_snapshot_meta meta;
    struct kv_view *view;
    int64_t last_main; /* of the last version in a frame */
    struct sha256 *sha;
    struct kv_tables_writer tables; /* until all of it was sent */
    struct buf frame;
    bool head_done, tables_done, done;
};

struct kv_snapshot *kv_snapshot_new(struct kv *kv, struct kv_snapshot_meta *ret_meta)
{
    struct kv_snapshot *s = xcalloc(1, sizeof(*s));

    assert(!kv->in_turn);
    s->view = kv_view_new(kv, KV_VIEW_STREAM);
    s->meta = (struct kv_snapshot_meta){
        .index = kv->applied_index,
        .term = kv->applied_term,
        .chain_hash = kv->chain_hash,
        .revision = kv->revision,
        .compact_revision = kv->compact_revision,
    };
    s->sha = sha256_new();
    kv_tables_begin_now(&s->tables, kv, false);
    *ret_meta = s->meta;
    return s;
}

void kv_snapshot_free(struct kv_snapshot *s)
{
    if (s == NULL)
        return;
    kv_view_free(s->view);
    sha256_free(s->sha);
    kv_tables_end(&s->tables);
    buf_fini(&s->frame);
    free(s);
}

struct kv_view *kv_snapshot_view(struct kv_snapshot *s)
{
    return s->view;
}

bool kv_snapshot_ready(struct kv_snapshot *s)
{
    return kv_view_ready(s->view);
}

uint64_t kv_snapshot_bytes(const struct kv_snapshot *s)
{
    struct kv_view_totals totals = kv_view_totals(s->view);

    return totals.record_bytes + totals.count * (2 * sizeof(uint32_t) + KV_RECORD_KEY_BYTES);
}

/* Never 0, which stands for none. */
static uint64_t announced(uint64_t list_digest)
{
    return list_digest | 1;
}

static void fill_head(struct kv_snapshot *s)
{
    wire_put_u32(&s->frame, SNAPSHOT_MAGIC);
    wire_put_u32(&s->frame, SNAPSHOT_VERSION);
    wire_put_u64(&s->frame, s->meta.index);
    kv_batch_record_encode(&s->frame,
                           &(struct kv_batch_record){
                               .is_base = true,
                               .prev_index = kv_snapshot_bytes(s),
                               .prev_hash = announced(kv_view_totals(s->view).list_digest),
                               .hash = s->meta.chain_hash,
                               .term = s->meta.term,
                               .revision = s->meta.revision,
                               .compact_revision = s->meta.compact_revision,
                           });
}

static void put_frame(struct kv_snapshot *s, struct buf *out)
{
    uint32_t len = (uint32_t)s->frame.len;

    sha256_add(s->sha, bytes_of(&len, sizeof(len)));
    sha256_add(s->sha, buf_bytes(&s->frame));
    wire_put_u32(out, len);
    buf_append_bytes(out, buf_bytes(&s->frame));
    buf_clear(&s->frame);
}

/* Fills a frame with a part of the tables. False: there are no more. */
static bool fill_tables(struct kv_snapshot *s)
{
    struct bytes key, value;

    if (!kv_tables_next(&s->tables, &key, &value)) {
        kv_tables_end(&s->tables);
        return false;
    }
    wire_put_bytes(&s->frame, key);
    wire_put_bytes(&s->frame, value);
    return true;
}

/* The receiver would refuse the gap and cancel the transfer before the view is verified at its end,
 * and this member would never learn that it is corrupt. */
static int report_gap(struct kv_snapshot *s)
{
    struct kv_viewed v;
    int r;

    kv_view_begin_piece(s->view, SIZE_MAX);
    do
        r = kv_view_next(s->view, &v);
    while (r == 1);
    return r < 0 ? r : -EBADMSG;
}

/* Fills a frame. Returns as kv_view_next does. */
static int fill_frame(struct kv_snapshot *s)
{
    uint8_t key[KV_RECORD_KEY_BYTES];
    struct kv_viewed v;
    int r = 1;

    while (s->frame.len < FRAME_BYTES && (r = kv_view_next(s->view, &v)) == 1) {
        if (v.main > MAX(MAX(s->last_main, s->meta.compact_revision), 1) + 1)
            return report_gap(s);
        s->last_main = v.main;
        kv_record_key(key, v.main, v.sub);
        wire_put_bytes(&s->frame, bytes_of(key, sizeof(key)));
        wire_put_bytes(&s->frame, v.record);
    }
    return r;
}

bool kv_snapshot_in_tables(const struct kv_snapshot *s)
{
    return !s->tables_done;
}

int kv_snapshot_step(struct kv_snapshot *s, size_t max_bytes, struct buf *out)
{
    size_t at = out->len;
    uint8_t digest[SHA256_BYTES];
    int r = 1;

    if (s->done)
        return 0;
    if (!s->head_done) {
        fill_head(s);
        put_frame(s, out);
        s->head_done = true;
    }
    while (!s->tables_done && out->len - at < max_bytes) {
        s->tables_done = !fill_tables(s);
        if (s->tables_done)
            return 1;
        put_frame(s, out);
    }
    if (!s->tables_done)
        return 1;
    kv_view_begin_piece(s->view, max_bytes);
    while (r == 1) {
        r = fill_frame(s);
        if (s->frame.len > 0)
            put_frame(s, out);
    }
    kv_view_end_piece(s->view);
    if (r != 0)
        return r == -EAGAIN ? 1 : r;
    put_frame(s, out); /* the empty one */
    sha256_end(s->sha, digest);
    buf_append(out, digest, sizeof(digest));
    s->done = true;
    return 0;
}

/* ---- receiving ---- */

struct kv_restore {
    struct kv_engine *engine;
    struct sha256 *sha;
    struct buf input; /* an incomplete frame */
    struct buf batch;
    struct buf base; /* the base record's value */
    struct kv_snapshot_meta meta;
    uint64_t sequence;
    uint32_t parts;               /* of the tables */
    struct store_members members; /* the tables, only to see that they can be read */
    struct store_alarms alarms;
    struct lease_table leases;
    struct auth_store auth;
    struct v2_store v2;
    struct v2_loader *v2_loader; /* NULL: nothing of API 2 was announced */
    int64_t last_main;
    uint32_t last_sub;
    uint64_t announced_digest, list_digest;
    uint64_t announced_bytes;
    bool head_done, ended, complete;
    int result;
    const char *problem;
};

struct kv_restore *kv_restore_new(struct kv_engine *engine)
{
    struct kv_restore *r = xcalloc(1, sizeof(*r));

    r->engine = engine;
    r->sha = sha256_new();
    lease_table_init(&r->leases);
    auth_store_init(&r->auth);
    v2_store_init(&r->v2);
    r->problem = "it is cut off";
    return r;
}

void kv_restore_free(struct kv_restore *r)
{
    if (r == NULL)
        return;
    sha256_free(r->sha);
    store_members_fini(&r->members);
    store_alarms_fini(&r->alarms);
    lease_table_fini(&r->leases);
    auth_store_fini(&r->auth);
    v2_loader_free(r->v2_loader);
    v2_store_fini(&r->v2);
    buf_fini(&r->input);
    buf_fini(&r->batch);
    buf_fini(&r->base);
    free(r);
}

uint64_t kv_restore_sequence(const struct kv_restore *r)
{
    return r->sequence;
}

uint64_t kv_restore_bytes(const struct kv_restore *r)
{
    return r->announced_bytes;
}

const char *kv_restore_problem(const struct kv_restore *r)
{
    return r->problem;
}

static int refuse(struct kv_restore *r, const char *problem)
{
    r->problem = problem;
    return -EBADMSG;
}

static void hand_over(struct kv_restore *r)
{
    if (r->batch.len > 0)
        r->engine->ops->write(r->engine, ++r->sequence, &r->batch);
}

static int take_head(struct kv_restore *r, struct bytes payload)
{
    struct wire_reader in = wire_reader(payload);
    uint32_t magic = wire_get_u32(&in), version = wire_get_u32(&in);
    struct kv_batch_record base;
    struct bytes rest;

    r->meta.index = wire_get_u64(&in);
    rest = wire_rest(&in);
    if (magic != SNAPSHOT_MAGIC || version != SNAPSHOT_VERSION ||
        kv_batch_record_decode(rest, &base) != 0 || !base.is_base)
        return refuse(r, "its head cannot be read");
    if (!kv_batch_record_is_sane(&base) || base.revision > KV_REVISION_MAX)
        return refuse(r, "its head names an impossible revision");
    r->announced_digest = base.prev_hash;
    r->announced_bytes = base.prev_index;
    r->meta.term = base.term;
    r->meta.chain_hash = base.hash;
    r->meta.revision = base.revision;
    r->meta.compact_revision = base.compact_revision;
    buf_append_bytes(&r->base, rest);
    return 0;
}

/* In the order of kv_tables.c: all but leases and nodes of API 2, then these, then those. */
static int check_part(struct kv_restore *r, uint32_t part, struct bytes value)
{
    struct kv_batch_record t;
    int e;

    if (part > 0 && !lease_table_is_loaded(&r->leases))
        return lease_table_load_leases(&r->leases, value);
    if (part > 0)
        return r->v2_loader != NULL ? v2_loader_part(r->v2_loader, value) : -EBADMSG;
    e = kv_batch_record_decode(value, &t);
    if (e == 0 && t.v2_at.part != 0)
        e = -EBADMSG; /* all that there is, is in here */
    if (e == 0 && t.has_members)
        e = store_members_decode(&r->members, t.members);
    if (e == 0 && t.has_alarms)
        e = store_alarms_decode(&r->alarms, t.alarms);
    if (e == 0 && t.has_auth)
        e = auth_store_decode(&r->auth, t.auth);
    if (e == 0 && t.has_leases)
        e = lease_table_load_head(&r->leases, t.leases);
    if (e == 0 && t.has_v2) {
        r->v2_loader = v2_loader_new(&r->v2);
        e = v2_loader_head(r->v2_loader, t.v2);
    }
    return e;
}

/* Above the compact revision none is missing (kv_open.c, replay). */
static int check_version(struct kv_restore *r, int64_t main, uint32_t sub, struct bytes value)
{
    struct kv_record record;

    if (main < r->last_main || (main == r->last_main && sub <= r->last_sub) ||
        main > r->meta.revision)
        return refuse(r, "its revisions are out of order");
    if (main > MAX(MAX(r->last_main, r->meta.compact_revision), 1) + 1)
        return refuse(r, "a revision is missing");
    if (value.len > KV_RECORD_BYTES_MAX || kv_record_decode(value, &record) != 0 ||
        !kv_record_is_sane(&record, main))
        return refuse(r, "a version in it is damaged");
    r->list_digest += kv_view_list_hash(main, sub, value);
    r->last_main = main;
    r->last_sub = sub;
    return 0;
}

static int take_record(struct kv_restore *r, struct bytes key, struct bytes value)
{
    uint64_t index;
    int64_t main;
    uint32_t part, sub;

    if (kv_record_key_parse(key, &main, &sub))
        return check_version(r, main, sub, value);
    if (!kv_tables_key_parse(key, &index, &part) || index != r->meta.index || part != r->parts ||
        r->last_main != 0)
        return refuse(r, "a record in it has no place there");
    if (check_part(r, r->parts++, value) != 0)
        return refuse(r, "its tables are damaged");
    r->announced_bytes += r->announced_bytes != 0 ? value.len : 0;
    return 0;
}

static int take_records(struct kv_restore *r, struct bytes payload)
{
    struct wire_reader in = wire_reader(payload);

    while (in.pos < in.end) {
        struct bytes key = wire_get_bytes(&in), value = wire_get_bytes(&in);
        int e = in.bad ? refuse(r, "a record in it is cut off") : take_record(r, key, value);

        if (e != 0)
            return e;
        kv_batch_put(&r->batch, key, value);
    }
    hand_over(r);
    return 0;
}

/* The frame at the front of the input. 1: it is not complete yet. */
static int take_frame(struct kv_restore *r, size_t *consumed)
{
    struct bytes rest = {r->input.data + *consumed, r->input.len - *consumed};
    uint8_t digest[SHA256_BYTES];
    uint32_t len;

    if (r->ended) {
        if (rest.len > SHA256_BYTES || r->complete)
            return rest.len > 0 ? refuse(r, "trailing data") : 1;
        if (rest.len < SHA256_BYTES)
            return 1;
        sha256_end(r->sha, digest);
        if (memcmp(digest, rest.data, SHA256_BYTES) != 0)
            return refuse(r, "checksum mismatch");
        r->complete = true;
        *consumed += SHA256_BYTES;
        return 0;
    }
    if (rest.len < sizeof(len))
        return 1;
    memcpy(&len, rest.data, sizeof(len));
    if (len > FRAME_BYTES_MAX)
        return refuse(r, "a part of it is too large");
    if (rest.len < sizeof(len) + len)
        return 1;
    sha256_add(r->sha, bytes_of(rest.data, sizeof(len) + len));
    *consumed += sizeof(len) + len;
    if (!r->head_done) {
        r->head_done = true;
        return take_head(r, bytes_of(rest.data + sizeof(len), len));
    }
    if (len == 0) {
        r->ended = true;
        return 0;
    }
    return take_records(r, bytes_of(rest.data + sizeof(len), len));
}

int kv_restore_feed(struct kv_restore *r, struct bytes data)
{
    size_t consumed = 0;
    int result = r->result;

    if (result != 0)
        return result;
    buf_append_bytes(&r->input, data);
    while (result == 0 && consumed < r->input.len)
        result = take_frame(r, &consumed);
    buf_consume(&r->input, consumed);
    r->result = result < 0 ? result : 0;
    return r->result;
}

int kv_restore_finish(struct kv_restore *r, struct kv_snapshot_meta *ret_meta)
{
    uint8_t key[KV_BATCH_KEY_BYTES];

    if (r->result != 0 || !r->complete)
        return -EBADMSG;
    if (r->parts == 0 || !lease_table_is_loaded(&r->leases) ||
        (r->v2_loader != NULL && !v2_loader_is_done(r->v2_loader)))
        return refuse(r, "its tables are not whole");
    if (MAX(MAX(r->last_main, r->meta.compact_revision), 1) < r->meta.revision)
        return refuse(r, "its newest revision is missing");
    if (r->announced_digest != 0 && r->announced_digest != announced(r->list_digest))
        return refuse(r, "its versions are not those that the sender's index lists");
    kv_batch_key(key, r->meta.revision, r->meta.index);
    kv_batch_put(&r->batch, bytes_of(key, sizeof(key)), buf_bytes(&r->base));
    hand_over(r);
    r->result = -EBADMSG; /* once */
    *ret_meta = r->meta;
    return 0;
}
