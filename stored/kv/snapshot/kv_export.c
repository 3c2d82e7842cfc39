/*
 * The small buckets are copied when the export begins, leases in slices from then on
 * (lease_view.h); the large one, of revisions, comes from a kv_view, which sees the state of that
 * moment as long as it lives, as a reference to the tree of API 2 does. The first walk takes the sizes
 * from the index. The second reads and verifies the versions, so a corrupt store yields no complete file.
 *
 * A frozen state (kv_freeze.h) has to compare equal between members and at any time, so its file lacks
 * what still moves: the applied index, the time that leases have left, and the v2 history.
 *
 * The cluster version is that of the release whose format the file has, as an etcd of that release
 * would have written: members of 3.6 and later refuse to start below what they find there.
 */
#include "stored/kv/snapshot/kv_export.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/bbolt/bbolt_writer.h"
#include "lib/etcd/fields.h"
#include "lib/proto/freeze.h"
#include "lib/util/arena.h"
#include "lib/util/macros.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/kv/snapshot/etcd_buckets.h"
#include "stored/kv/apply/kv_freeze.h"
#include "stored/kv/apply/kv_recovery.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/apply/kv_offsite.h"
#include "stored/kv/read/kv_view.h"
#include "stored/v2/v2_backup.h"
#include "stored/v2/v2_store.h"

#define FORMAT_VERSION "3.5.0" /* meta as 3.5 keeps it: no storageVersion */

struct small_item {
    enum etcd_bucket bucket;
    struct bytes key, value;
};

struct kv_export {
    struct kv_view *versions;
    int64_t revision;
    bool is_frozen;
    uint64_t index;
    struct lease_view view;      /* what is not in `leases` yet */
    struct lease_record *leases; /* by id, unsigned; those that end nodes of API 2 too */
    size_t lease_count, first_alias, alias_count;
    uint64_t lease_clock_ms;
    struct v2_backup v2;
    bool omits_v2;
    bool is_v2_migrated; /* Even an unused store has to tell a restore that its API is closed. */
    struct v2_store empty_v2; /* what `v2` has then */

    struct arena arena;       /* keys and values of the items */
    struct small_item *items; /* by bucket and key */
    size_t item_count, item_cap;

    /* the walk, once or twice; on whatever thread */
    struct bbolt_writer *writer; /* NULL: between walks */
    struct buf message;          /* of one lease */
    unsigned int bucket;
    bool in_bucket;
    size_t next_item, next_lease;
    bool measured, done;
    struct bbolt_layout layout;
    struct sha256 *sha;
};

/* ---- the small buckets ---- */

static struct bytes keep(struct kv_export *e, struct bytes v)
{
    uint8_t *p;

    if (v.len == 0)
        return BYTES_EMPTY;
    p = arena_alloc(&e->arena, v.len);
    memcpy(p, v.data, v.len);
    return bytes_of(p, v.len);
}

static void add(struct kv_export *e, enum etcd_bucket bucket, struct bytes key, struct bytes value)
{
    if (key.len == 0 || key.len > BBOLT_WRITER_KEY_BYTES_MAX)
        return; /* a name that etcd could not have stored either */
    if (e->item_count == e->item_cap) {
        e->item_cap = e->item_cap == 0 ? 64 : 2 * e->item_cap;
        e->items = xreallocarray(e->items, e->item_cap, sizeof(e->items[0]));
    }
    e->items[e->item_count++] = (struct small_item){bucket, keep(e, key), keep(e, value)};
}

static void add_number(struct kv_export *e, enum etcd_bucket bucket, const char *key, uint64_t v)
{
    uint8_t value[8];

    wire_store_be64(value, v);
    add(e, bucket, bytes_str(key), bytes_of(value, sizeof(value)));
}

static void add_revision(struct kv_export *e, const char *key, int64_t revision)
{
    uint8_t value[ETCD_TOMBSTONE_BYTES];

    etcd_revision_key(value, revision, 0);
    add(e, ETCD_META, bytes_str(key), bytes_of(value, ETCD_REVISION_BYTES));
}

static void put_json_text(struct buf *b, struct bytes text)
{
    buf_append_u8(b, '"');
    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];

        if (c == '"' || c == '\\')
            buf_appendf(b, "\\%c", c);
        else if (c < 0x20)
            buf_appendf(b, "\\u%04x", c);
        else
            buf_append_u8(b, c);
    }
    buf_append_u8(b, '"');
}

/* "a,b" as ["a","b"]. */
static void put_json_urls(struct buf *b, struct bytes list)
{
    const uint8_t *p = list.data, *end = bytes_end(list);

    buf_append_u8(b, '[');
    while (p < end) {
        const uint8_t *comma = memchr(p, ',', (size_t)(end - p));
        const uint8_t *stop = comma != NULL ? comma : end;

        put_json_text(b, bytes_of(p, (size_t)(stop - p)));
        if (comma != NULL)
            buf_append_u8(b, ',');
        p = comma != NULL ? comma + 1 : end;
    }
    buf_append_u8(b, ']');
}

static void add_member(struct kv_export *e, const struct store_member *m)
{
    CLEANUP(buf_fini) struct buf json = BUF_INIT;
    char key[17];

    snprintf(key, sizeof(key), "%" PRIx64, m->id);
    if (m->removed) {
        add(e, ETCD_MEMBERS_REMOVED, bytes_str(key), BYTES_LIT("removed"));
        return;
    }
    buf_appendf(&json, "{\"id\":%" PRIu64 ",\"peerURLs\":", m->id);
    put_json_urls(&json, buf_bytes(&m->peer_urls));
    if (m->is_learner)
        buf_appendf(&json, ",\"isLearner\":true");
    if (m->name.len > 0) {
        buf_appendf(&json, ",\"name\":");
        put_json_text(&json, buf_bytes(&m->name));
    }
    if (m->client_urls.len > 0) {
        buf_appendf(&json, ",\"clientURLs\":");
        put_json_urls(&json, buf_bytes(&m->client_urls));
    }
    buf_append_u8(&json, '}');
    add(e, ETCD_MEMBERS, bytes_str(key), buf_bytes(&json));
}

static void put_json_ids(struct buf *b, const struct store_members *m, bool learners)
{
    const char *sep = "";

    for (size_t i = 0; i < m->count; i++) {
        if (m->list[i].removed || m->list[i].is_learner != learners)
            continue;
        buf_appendf(b, "%s%" PRIu64, sep, m->list[i].id);
        sep = ",";
    }
}

static bool has_learners(const struct store_members *m)
{
    for (size_t i = 0; i < m->count; i++)
        if (!m->list[i].removed && m->list[i].is_learner)
            return true;
    return false;
}

static void add_conf_state(struct kv_export *e, const struct store_members *m)
{
    CLEANUP(buf_fini) struct buf json = BUF_INIT;

    buf_appendf(&json, "{\"voters\":[");
    put_json_ids(&json, m, false);
    if (has_learners(m)) {
        buf_appendf(&json, "],\"learners\":[");
        put_json_ids(&json, m, true);
    }
    buf_appendf(&json, "],\"auto_leave\":false}");
    add(e, ETCD_META, BYTES_LIT("confState"), buf_bytes(&json));
}

static void add_alarms(struct kv_export *e, const struct store_alarms *a)
{
    for (size_t i = 0; i < a->count; i++) {
        CLEANUP(buf_fini) struct buf message = BUF_INIT;

        if (freeze_is_row(a->list[i].type))
            continue;
        pb_put_u64(&message, PB_ALARM_MEMBER__MEMBER_ID, a->list[i].member_id);
        pb_put_u64(&message, PB_ALARM_MEMBER__ALARM, a->list[i].type);
        add(e, ETCD_ALARM, buf_bytes(&message), BYTES_EMPTY);
    }
}

static void add_user(struct kv_export *e, const struct auth_user *user)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;
    CLEANUP(buf_fini) struct buf options = BUF_INIT;

    pb_put_bytes(&message, PB_USER__NAME, buf_bytes(&user->name));
    pb_put_bytes(&message, PB_USER__PASSWORD, buf_bytes(&user->password));
    for (size_t i = 0; i < user->role_count; i++)
        pb_put_bytes(&message, PB_USER__ROLES, buf_bytes(&user->roles[i]));
    pb_put_bool(&options, PB_USER_ADD_OPTIONS__NO_PASSWORD, user->no_password);
    pb_put_message(&message, PB_USER__OPTIONS, buf_bytes(&options));
    add(e, ETCD_AUTH_USERS, buf_bytes(&user->name), buf_bytes(&message));
}

static void add_role(struct kv_export *e, const struct auth_role *role)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;

    pb_put_bytes(&message, PB_ROLE__NAME, buf_bytes(&role->name));
    for (size_t i = 0; i < role->permission_count; i++) {
        const struct auth_permission *p = &role->permissions[i];
        CLEANUP(buf_fini) struct buf permission = BUF_INIT;

        pb_put_i64(&permission, PB_PERMISSION__PERM_TYPE, p->type);
        pb_put_bytes(&permission, PB_PERMISSION__KEY, buf_bytes(&p->key));
        pb_put_bytes(&permission, PB_PERMISSION__RANGE_END, buf_bytes(&p->range_end));
        pb_put_message(&message, PB_ROLE__KEY_PERMISSION, buf_bytes(&permission));
    }
    add(e, ETCD_AUTH_ROLES, buf_bytes(&role->name), buf_bytes(&message));
}

static void add_auth(struct kv_export *e, const struct auth_store *auth)
{
    uint8_t enabled = auth->enabled;

    add(e, ETCD_AUTH, BYTES_LIT("authEnabled"), bytes_of(&enabled, 1));
    add_number(e, ETCD_AUTH, "authRevision", auth->revision);
    for (size_t i = 0; i < auth->user_count; i++)
        add_user(e, &auth->users[i]);
    for (size_t i = 0; i < auth->role_count; i++)
        add_role(e, &auth->roles[i]);
}

static void add_meta(struct kv_export *e, const struct kv *kv)
{
    add_number(e, ETCD_META, "consistent_index", e->index);
    add_number(e, ETCD_META, "term", e->is_frozen ? 1 : kv->applied_term);
    add_conf_state(e, &kv->members);
    if (kv_offsite_is_expected(kv) && !e->is_frozen) /* Frozen members must export equal files. */
        add_number(e, ETCD_META, ETCD_META_OWN_OFFSITE, 1);
    if (kv->compact_revision < 0)
        return;
    add_revision(e, "scheduledCompactRev", kv->compact_revision);
    /* etcd takes the revision from this when all above was deleted. */
    add_revision(e, "finishedCompactRev", kv->compact_revision);
}

static int item_cmp(const void *x, const void *y)
{
    const struct small_item *a = x, *b = y;

    if (a->bucket != b->bucket)
        return a->bucket < b->bucket ? -1 : 1;
    return bytes_cmp(a->key, b->key);
}

/* ---- life ---- */

struct kv_export *kv_export_new(struct kv *kv)
{
    struct kv_export *e = xcalloc(1, sizeof(*e));

    assert(!kv->in_turn);
    e->versions = kv_view_new(kv, KV_VIEW_FILE);
    e->revision = kv->revision;
    e->is_frozen = kv_freeze_index(kv) != 0;
    e->index = e->is_frozen ? kv_freeze_index(kv) : kv->applied_index;
    add_alarms(e, &kv->alarms);
    for (size_t i = 0; i < kv->members.count; i++)
        add_member(e, &kv->members.list[i]);
    lease_view_init(&e->view, &kv->leases);
    e->lease_clock_ms = kv->leases.clock_ms;
    v2_backup_begin(&e->v2, &kv->v2, kv->applied_index, kv->applied_term);
    e->is_v2_migrated = v2_store_is_migrated(&kv->v2);
    e->leases = xreallocarray(NULL, e->view.left + 1, sizeof(e->leases[0]));
    if (kv_etcd_version(kv).len > 0) /* once it is decided */
        add(e, ETCD_CLUSTER, BYTES_LIT("clusterVersion"), BYTES_LIT(FORMAT_VERSION));
    add_auth(e, &kv->auth);
    add_meta(e, kv);
    qsort(e->items, e->item_count, sizeof(e->items[0]), item_cmp);
    return e;
}

void kv_export_omit_v2(struct kv_export *e)
{
    uint64_t index = e->v2.index, term = e->v2.term;

    v2_store_init(&e->empty_v2);
    e->empty_v2.index = e->v2.state.index; /* v2_store_is_migrated */
    e->empty_v2.json_off = e->v2.state.json_off;
    v2_backup_fini(&e->v2);
    v2_backup_begin(&e->v2, &e->empty_v2, index, term);
    e->omits_v2 = true;
}

void kv_export_free(struct kv_export *e)
{
    if (e == NULL)
        return;
    kv_view_free(e->versions);
    bbolt_writer_free(e->writer);
    sha256_free(e->sha);
    arena_fini(&e->arena);
    lease_view_fini(&e->view);
    v2_backup_fini(&e->v2);
    v2_store_fini(&e->empty_v2);
    buf_fini(&e->message);
    free(e->leases);
    free(e->items);
    free(e);
}

static int compare_client_ids(const void *a, const void *b)
{
    const struct lease_record *x = a, *y = b;

    return (x->client_id > y->client_id) - (x->client_id < y->client_id);
}

bool kv_export_take_leases(struct kv_export *e, size_t max)
{
    size_t at = e->lease_count;

    if (e->view.left > 0)
        e->lease_count += lease_view_read(&e->view, e->leases + at, max);
    for (; at < e->lease_count; at++)
        if (lease_is_alias(e->leases[at].id) && e->alias_count++ == 0)
            e->first_alias = at;
    if (e->view.left > 0)
        return false;
    /* The aliases are adjacent, and lie in the same range as the IDs that the file gets. */
    qsort(e->leases + e->first_alias, e->alias_count, sizeof(e->leases[0]), compare_client_ids);
    lease_view_fini(&e->view);
    return true;
}

struct kv_view *kv_export_view(struct kv_export *e)
{
    return e->versions;
}

bool kv_export_ready(struct kv_export *e)
{
    return kv_view_ready(e->versions);
}

/* ---- the walk ---- */

static void walk_begin(struct kv_export *e, struct bbolt_writer *writer)
{
    e->writer = writer;
    e->bucket = 0;
    e->in_bucket = false;
    e->next_item = 0;
    v2_backup_rewind(&e->v2);
}

/* Returns 1 if there was one more, 0 at the end, or a negative errno. */
static int give_version(struct kv_export *e)
{
    uint8_t out[ETCD_TOMBSTONE_BYTES];
    struct kv_viewed v;
    int r = e->measured ? kv_view_next(e->versions, &v) : kv_view_next_size(e->versions, &v);

    if (r != 1)
        return r;
    etcd_revision_key(out, v.main, v.sub);
    bbolt_writer_add(e->writer,
                     bytes_of(out, v.is_delete ? ETCD_TOMBSTONE_BYTES : ETCD_REVISION_BYTES),
                     (struct bytes){e->measured ? v.record.data + v.is_delete : NULL,
                                    v.record.len - v.is_delete});
    return 1;
}

static bool give_item(struct kv_export *e)
{
    const struct small_item *item = &e->items[e->next_item];

    if (e->next_item == e->item_count || item->bucket != e->bucket)
        return false;
    bbolt_writer_add(e->writer, item->key, item->value);
    e->next_item++;
    return true;
}

/* 0: not known, or all of it, as etcd has it for a lease that was renewed since the last look. */
static int64_t remaining_ttl(const struct kv_export *e, const struct lease_record *l)
{
    uint64_t left_ms;

    if (l->deadline_ms == 0)
        return 0;
    left_ms = l->deadline_ms > e->lease_clock_ms ? l->deadline_ms - e->lease_clock_ms : 0;
    return MIN(MAX((int64_t)((left_ms + 999) / 1000), INT64_C(1)), l->ttl);
}

/* The next that ends nodes of API 2, or that does not. NULL: there are no more. */
static const struct lease_record *next_lease(struct kv_export *e, bool of_v2)
{
    while (e->next_lease < e->lease_count) {
        const struct lease_record *l = &e->leases[e->next_lease++];

        if (v2_lease_is(l->id) == of_v2 && l->id != KV_PAUSE_LEASE)
            return l;
    }
    return NULL;
}

static bool give_v2(struct kv_export *e)
{
    struct bytes key, value;

    if (!v2_backup_next(&e->v2, &key, &value)) {
        const struct lease_record *l = e->omits_v2 ? NULL : next_lease(e, true);

        if (l == NULL)
            return false;
        v2_backup_lease(&e->v2, l->id, l->ttl, remaining_ttl(e, l), &key, &value);
    }
    bbolt_writer_add(e->writer, key, value);
    return true;
}

static bool give_lease(struct kv_export *e)
{
    const struct lease_record *l = next_lease(e, false);
    uint8_t key[8];

    if (l == NULL)
        return false;
    wire_store_be64(key, (uint64_t)l->client_id);
    buf_clear(&e->message);
    pb_put_i64(&e->message, PB_LEASE__ID, l->client_id);
    pb_put_i64(&e->message, PB_LEASE__TTL, l->ttl);
    if (!e->is_frozen && remaining_ttl(e, l) > 0) {
        pb_put_i64(&e->message, ETCD_LEASE_OWN_REMAINING_TTL, remaining_ttl(e, l));
        pb_put_u64(&e->message, ETCD_LEASE_OWN_INDEX, e->index);
    }
    bbolt_writer_add(e->writer, bytes_of(key, sizeof(key)), buf_bytes(&e->message));
    return true;
}

static int give_one(struct kv_export *e)
{
    switch ((enum etcd_bucket)e->bucket) {
    case ETCD_KEY:
        return give_version(e);
    case ETCD_LEASE:
        return give_lease(e);
    case ETCD_CONCLAVE_V2:
        return give_v2(e);
    default:
        return give_item(e);
    }
}

/* One item, or the beginning or end of a bucket. 1: go on; 0: that was all; negative errno. */
static int walk_on(struct kv_export *e)
{
    int r;

    if (e->bucket == ETCD_BUCKET_COUNT)
        return 0;
    if (e->bucket == ETCD_CONCLAVE_V2 &&
        (e->is_frozen || (v2_state_is_unused(&e->v2.state) && !e->is_v2_migrated))) {
        e->bucket++;
        return 1;
    }
    if (!e->in_bucket) {
        bbolt_writer_begin(e->writer, bytes_str(etcd_bucket_names[e->bucket]));
        e->in_bucket = true;
        e->next_lease = 0;
        return 1;
    }
    r = give_one(e);
    if (r != 0)
        return r;
    bbolt_writer_end(e->writer);
    e->in_bucket = false;
    e->bucket++;
    return 1;
}

int kv_export_measure(struct kv_export *e, size_t max_records)
{
    int r = 1;

    assert(e->view.left == 0);
    if (e->measured)
        return 0;
    if (e->writer == NULL)
        walk_begin(e, bbolt_writer_new(NULL, NULL));
    while (r == 1 && max_records-- > 0)
        r = walk_on(e);
    if (r != 0)
        return r;
    bbolt_writer_finish(e->writer, &e->layout);
    bbolt_writer_free(TAKE(e->writer));
    e->measured = true;
    return 0;
}

uint64_t kv_export_total(const struct kv_export *e)
{
    assert(e->measured);
    return bbolt_layout_bytes(&e->layout) + SHA256_BYTES;
}

int64_t kv_export_revision(const struct kv_export *e)
{
    return e->revision;
}

static int produce(struct kv_export *e, size_t max_bytes, struct buf *out)
{
    size_t at = out->len;
    struct bbolt_layout layout;
    int r = 1;

    assert(e->measured);
    assert(!e->done);
    if (e->writer == NULL)
        walk_begin(e, bbolt_writer_new(&e->layout, out));
    else
        bbolt_writer_redirect(e->writer, out);
    kv_view_begin_piece(e->versions, max_bytes);
    while (r == 1 && out->len - at < max_bytes)
        r = walk_on(e);
    kv_view_end_piece(e->versions);
    e->done = r == 0;
    if (e->done)
        bbolt_writer_finish(e->writer, &layout);
    return r == -EAGAIN ? 1 : r;
}

int kv_export_step(struct kv_export *e, size_t max_bytes, struct buf *out)
{
    size_t at = out->len;
    uint8_t digest[SHA256_BYTES];
    int r;

    if (e->done)
        return 0;
    r = produce(e, max_bytes, out);
    if (r < 0)
        return r;
    if (e->sha == NULL)
        e->sha = sha256_new();
    if (out->len > at)
        sha256_add(e->sha, bytes_of(out->data + at, out->len - at));
    if (r == 0) {
        sha256_end(e->sha, digest);
        buf_append(out, digest, sizeof(digest));
    }
    return r;
}
