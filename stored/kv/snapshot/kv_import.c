#include "stored/kv/snapshot/kv_import.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/bbolt/snapshot_file.h"
#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/kv/snapshot/etcd_buckets.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/apply/kv_offsite.h"
#include "stored/kv/snapshot/kv_lineage.h"
#include "stored/v2/v2_backup.h"

enum { LEASES_MAX = 16 << 20, NAMES_MAX = 1 << 20, ALARMS_MAX = 1000 };

struct kv_import {
    struct kv_import_args args;
    struct bbolt_bucket buckets[ETCD_BUCKET_COUNT];
    bool has_bucket[ETCD_BUCKET_COUNT];
    struct bbolt_cursor versions;
    bool versions_over;
    struct store_alarms alarms;
    struct lease_table leases;
    struct auth_store auth;
    struct v2_store v2;
    struct v2_backup_reader v2_reader;
    int64_t compacted; /* -1: never, which a compaction at revision 0 changes */
    int64_t last_main;
    uint32_t last_sub;
    struct kv_lineage lineage;
    struct buf batch, value;
    uint64_t sequence;
    struct kv_import_result result;
};

static int refuse(char **ret_error, const char *what, struct bytes name)
{
    *ret_error = xasprintf("snapshot: %s \"%.*s\"", what, (int)MIN(name.len, (size_t)80),
                           (const char *)name.data);
    return -EBADMSG;
}

static int refuse_v2(char **ret_error, const char *problem)
{
    *ret_error = xasprintf(
        "snapshot: the keys of API 2 (bucket \"conclave_v2\") cannot be restored: %s", problem);
    return -EBADMSG;
}

/* Members migrate as of different entries. What a restore drops as meaningless must then be kept as
 * in etcd, or those that apply the entries in between would differ from those that import them. */
static bool is_migration(const struct kv_import *m)
{
    return m->args.chain_hash != 0;
}

/* ---- small buckets ---- */

static int find_buckets(struct kv_import *m, char **ret_error)
{
    struct bbolt_bucket root = bbolt_root(&m->args.file->db);

    for (unsigned int i = 0; i < ETCD_BUCKET_COUNT; i++) {
        struct bytes name = bytes_str(etcd_bucket_names[i]);
        int r = bbolt_bucket_find(&root, name, &m->buckets[i]);

        if (r == -EBADMSG)
            return refuse(ret_error, "cannot read bucket", name);
        m->has_bucket[i] = r == 0;
    }
    if ((!m->has_bucket[ETCD_KEY] && !m->args.without_v3) || !m->has_bucket[ETCD_META]) {
        *ret_error = xstrdup("snapshot: not a database of etcd: no bucket \"key\" or \"meta\"");
        return -EBADMSG;
    }
    return 0;
}

/* Calls take for each item of a bucket that is there. */
static int each(struct kv_import *m, enum etcd_bucket which,
                int (*take)(struct kv_import *m, const struct bbolt_item *item, char **ret_error),
                char **ret_error)
{
    struct bbolt_cursor c;
    struct bbolt_item item;
    int r;

    if (!m->has_bucket[which])
        return 0;
    bbolt_cursor_init(&c, &m->buckets[which]);
    while ((r = bbolt_cursor_next(&c, &item)) == 1) {
        r = item.is_bucket ? -EBADMSG : take(m, &item, ret_error);
        if (r != 0)
            break;
    }
    if (r != 0 && *ret_error == NULL)
        refuse(ret_error, "cannot read bucket", bytes_str(etcd_bucket_names[which]));
    return r;
}

/* The main revision of a compaction mark; 0 when there is none. */
static int read_mark(struct kv_import *m, const char *name, int64_t *ret, char **ret_error)
{
    struct bytes value;
    int r = bbolt_get(&m->buckets[ETCD_META], bytes_str(name), &value);

    *ret = -1;
    if (r == -ENOENT)
        return 0;
    if (r != 0 || value.len < sizeof(uint64_t))
        return refuse(ret_error, "cannot read", bytes_str(name));
    *ret = (int64_t)wire_load_be64(value.data);
    return *ret < 0 || *ret > KV_REVISION_MAX
               ? refuse(ret_error, "impossible revision in", bytes_str(name))
               : 0;
}

/* Alarms stay, under the ids of the old members, until they are disarmed: as with etcd. */
static int take_alarm(struct kv_import *m, const struct bbolt_item *item, char **ret_error)
{
    struct pb_reader r = pb_reader(item->key);
    struct store_alarm alarm = {0};
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_ALARM_MEMBER__MEMBER_ID && f.type == PB_VARINT)
            alarm.member_id = f.value;
        else if (f.number == PB_ALARM_MEMBER__ALARM && f.type == PB_VARINT)
            alarm.type = (uint32_t)MIN(f.value, (uint64_t)UINT32_MAX);
    }
    if (r.bad || m->alarms.count >= ALARMS_MAX) {
        *ret_error =
            xstrdup(r.bad ? "snapshot: an alarm cannot be read" : "snapshot: too many alarms");
        return -EBADMSG;
    }
    if (alarm.type == STORE_ALARM_NOSPACE || alarm.type == STORE_ALARM_CORRUPT)
        store_alarms_add(&m->alarms, alarm);
    return 0;
}

static uint64_t read_number(struct kv_import *m, const char *name)
{
    struct bytes value;

    return bbolt_get(&m->buckets[ETCD_META], bytes_str(name), &value) == 0 &&
                   value.len == sizeof(uint64_t)
               ? wire_load_be64(value.data)
               : 0;
}

/* What is left of a lease runs on from the first start. */
static int take_lease(struct kv_import *m, const struct bbolt_item *item, char **ret_error)
{
    struct pb_reader r = pb_reader(item->value);
    struct lease *lease;
    struct pb_field f;
    int64_t id = 0, ttl = 0, remaining = 0, own_remaining = 0;
    uint64_t own_index = 0;

    while (pb_next(&r, &f)) {
        if (f.number == PB_LEASE__ID && f.type == PB_VARINT)
            id = (int64_t)f.value;
        else if (f.number == PB_LEASE__TTL && f.type == PB_VARINT)
            ttl = (int64_t)f.value;
        else if (f.number == PB_LEASE__REMAINING_TTL && f.type == PB_VARINT)
            remaining = (int64_t)f.value;
        else if (f.number == ETCD_LEASE_OWN_REMAINING_TTL && f.type == PB_VARINT)
            own_remaining = (int64_t)f.value;
        else if (f.number == ETCD_LEASE_OWN_INDEX && f.type == PB_VARINT)
            own_index = f.value;
    }
    if (own_remaining > 0 && own_index == read_number(m, "consistent_index"))
        remaining = own_remaining;
    if (r.bad || lease_table_count(&m->leases) >= LEASES_MAX ||
        lease_table_grant(&m->leases, id, ttl, 1, &lease) != OUT_OK) {
        *ret_error = xasprintf("snapshot: impossible lease %" PRIx64 " with a TTL of %" PRId64 " s",
                               id, ttl);
        return -EBADMSG;
    }
    if (remaining > 0)
        lease_table_set_deadline(&m->leases, lease,
                                 m->leases.clock_ms + (uint64_t)MIN(remaining, lease->ttl) * 1000);
    return 0;
}

static int take_v2(struct kv_import *m, const struct bbolt_item *item, char **ret_error)
{
    const char *problem = v2_backup_take(&m->v2_reader, item->key, item->value);

    return problem != NULL ? refuse_v2(ret_error, problem) : 0;
}

static int read_v2(struct kv_import *m, char **ret_error)
{
    struct bytes head;
    const char *problem;
    int r;

    if (m->args.fill_v2 != NULL) {
        r = m->args.fill_v2(m->args.user, &m->v2, &m->leases, ret_error);
        m->result.v2_count = m->v2.root->children.count;
        return r;
    }
    if (!m->has_bucket[ETCD_CONCLAVE_V2])
        return 0;
    if (bbolt_get(&m->buckets[ETCD_CONCLAVE_V2], BYTES_LIT("head"), &head) == 0 &&
        !v2_backup_is_of(head, read_number(m, "consistent_index"), read_number(m, "term"))) {
        m->result.v2_is_older = true;
        return 0;
    }
    m->v2_reader = (struct v2_backup_reader){.store = &m->v2, .leases = &m->leases};
    r = each(m, ETCD_CONCLAVE_V2, take_v2, ret_error);
    if (r != 0)
        return r;
    problem = v2_backup_finish(&m->v2_reader);
    if (problem != NULL)
        return refuse_v2(ret_error, problem);
    m->result.v2_count = m->v2.root->children.count;
    return 0;
}

static int take_permission(struct kv_import *m, struct bytes role, struct bytes message)
{
    struct auth_permission_args args = {.role = role, .given = true};
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_PERMISSION__PERM_TYPE && f.type == PB_VARINT)
            args.type = (int32_t)f.value;
        else if (f.number == PB_PERMISSION__KEY && f.type == PB_LENGTH)
            args.key = f.bytes;
        else if (f.number == PB_PERMISSION__RANGE_END && f.type == PB_LENGTH)
            args.range_end = f.bytes;
    }
    return r.bad || auth_store_role_import(&m->auth, &args) != OUT_OK ? -EBADMSG : 0;
}

static int take_role(struct kv_import *m, const struct bbolt_item *item, char **ret_error)
{
    struct pb_reader r = pb_reader(item->value);
    struct pb_field f;

    if (m->auth.role_count >= NAMES_MAX || auth_store_role_add(&m->auth, item->key) != OUT_OK)
        return refuse(ret_error, "impossible role", item->key);
    while (pb_next(&r, &f)) {
        if (f.number == PB_ROLE__KEY_PERMISSION && f.type == PB_LENGTH &&
            take_permission(m, item->key, f.bytes) != 0)
            return refuse(ret_error, "impossible permission of role", item->key);
    }
    return r.bad ? refuse(ret_error, "cannot read role", item->key) : 0;
}

static int read_user(struct bytes message, struct auth_user_args *ret)
{
    struct pb_reader r = pb_reader(message), options = {0};
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_USER__PASSWORD && f.type == PB_LENGTH)
            ret->password = f.bytes;
        else if (f.number == PB_USER__OPTIONS && f.type == PB_LENGTH)
            options = pb_reader(f.bytes);
    }
    while (pb_next(&options, &f))
        ret->no_password =
            ret->no_password || (f.number == PB_USER_ADD_OPTIONS__NO_PASSWORD && f.value != 0);
    return r.bad || options.bad ? -EBADMSG : 0;
}

/* After the roles. A missing one allows nothing until it is added again. */
static int take_user(struct kv_import *m, const struct bbolt_item *item, char **ret_error)
{
    struct auth_user_args args = {.name = item->key};
    struct pb_reader r = pb_reader(item->value);
    struct pb_field f;
    bool changed;

    if (m->auth.user_count >= NAMES_MAX || read_user(item->value, &args) != 0)
        return refuse(ret_error, "impossible user", item->key);
    if (m->args.convert_password != NULL && !args.no_password)
        args.password = m->args.convert_password(args.name, args.password);
    if (auth_store_user_add(&m->auth, &args) != OUT_OK)
        return refuse(ret_error, "impossible user", item->key);
    while (pb_next(&r, &f)) {
        if (f.number == PB_USER__ROLES && f.type == PB_LENGTH &&
            auth_store_user_grant(&m->auth, item->key, f.bytes, &changed) != OUT_OK &&
            is_migration(m))
            auth_user_import_role(auth_store_user(&m->auth, item->key), f.bytes);
    }
    return 0;
}

static int take_auth(struct kv_import *m, const struct bbolt_item *item, char **ret_error)
{
    if (bytes_eq(item->key, BYTES_LIT("authEnabled")))
        m->auth.enabled = bytes_eq(item->value, BYTES_LIT("\x01"));
    else if (bytes_eq(item->key, BYTES_LIT("authRevision")) && item->value.len == sizeof(uint64_t))
        m->auth.revision = wire_load_be64(item->value.data);
    return m->auth.revision > KV_REVISION_MAX ? refuse(ret_error, "impossible number in", item->key)
                                              : 0;
}

static int read_tables(struct kv_import *m, char **ret_error)
{
    int64_t scheduled, finished;
    int r;

    m->auth.revision = 1;
    if (m->args.without_v3) {
        m->versions_over = true;
        return read_v2(m, ret_error);
    }
    r = read_mark(m, "scheduledCompactRev", &scheduled, ret_error);

    if (r == 0)
        r = read_mark(m, "finishedCompactRev", &finished, ret_error);
    if (r != 0)
        return r;
    m->compacted = MAX(scheduled, finished);
    if (m->args.expects_offsite || read_number(m, ETCD_META_OWN_OFFSITE) != 0)
        store_alarms_add(&m->alarms, (struct store_alarm){OFFSITE_MARK_INFERRED, OFFSITE_MARK_ROW});
    r = each(m, ETCD_ALARM, take_alarm, ret_error);
    if (r == 0)
        r = each(m, ETCD_LEASE, take_lease, ret_error);
    if (r == 0)
        r = read_v2(m, ret_error);
    if (r == 0)
        r = each(m, ETCD_AUTH_ROLES, take_role, ret_error);
    if (r == 0)
        r = each(m, ETCD_AUTH_USERS, take_user, ret_error);
    if (r == 0)
        r = each(m, ETCD_AUTH, take_auth, ret_error); /* last: it has the revision */
    m->auth.revision = MAX(m->auth.revision, UINT64_C(1));
    if (m->auth.user_count > 0)
        m->auth.revision += m->args.bump_auth_revision;
    return r;
}

/* ---- life ---- */

int kv_import_new(const struct kv_import_args *args, struct kv_import **ret, char **ret_error)
{
    struct kv_import *m = xcalloc(1, sizeof(*m));
    int r;

    m->args = *args;
    m->compacted = -1;
    m->last_main = 1; /* an empty store is at revision 1 */
    m->last_sub = UINT32_MAX;
    lease_table_init(&m->leases);
    auth_store_init(&m->auth);
    v2_store_init(&m->v2);
    r = find_buckets(m, ret_error);
    if (r == 0)
        r = read_tables(m, ret_error);
    kv_lineage_init(&m->lineage, m->compacted);
    if (r != 0) {
        kv_import_free(m);
        return r;
    }
    bbolt_cursor_init(&m->versions, &m->buckets[ETCD_KEY]);
    *ret = m;
    return 0;
}

void kv_import_free(struct kv_import *m)
{
    if (m == NULL)
        return;
    store_alarms_fini(&m->alarms);
    lease_table_fini(&m->leases);
    auth_store_fini(&m->auth);
    v2_backup_reader_fini(&m->v2_reader);
    v2_store_fini(&m->v2);
    kv_lineage_fini(&m->lineage);
    buf_fini(&m->batch);
    buf_fini(&m->value);
    free(m);
}

/* ---- versions ---- */

static int refuse_version(char **ret_error, const char *what, int64_t main)
{
    *ret_error = xasprintf("snapshot: %s revision %" PRId64, what, main);
    return -EBADMSG;
}

/* In order, and none missing above what was compacted: without it a start would find a hole. */
static int check_order(struct kv_import *m, int64_t main, uint64_t sub, char **ret_error)
{
    if (main < 1 || main > KV_REVISION_MAX || sub >= UINT32_MAX || main < m->last_main ||
        (main == m->last_main && m->last_sub != UINT32_MAX && sub <= m->last_sub))
        return refuse_version(ret_error, "out of order:", main);
    if (main > m->last_main + 1 && main > m->compacted + 1)
        return refuse_version(ret_error, "nothing before", main);
    return 0;
}

static int check_lineage(struct kv_import *m, const struct kv_record *record, char **ret_error)
{
    CLEANUP(freep) char *problem = kv_lineage_take(&m->lineage, m->last_main, m->last_sub, record);

    m->result.inconsistent_count += problem != NULL;
    if (problem == NULL || m->args.accepts_inconsistency)
        return 0;
    *ret_error = xasprintf("snapshot: the history is incomplete: %s", problem);
    return -EBADMSG;
}

/* A view computes the size of a deletion from its key, so any other field of `message` is left out. */
static void put_deletion(struct buf *b, struct bytes message)
{
    struct kv_record record;

    (void)kv_record_decode(message, &record);
    buf_clear(b);
    buf_append_u8(b, 0);
    pb_put_bytes(b, PB_KEY_VALUE__KEY, record.key);
}

/* `message` is the KeyValue of a put, which has been decoded before. */
static void put_without_value(struct buf *b, struct bytes message)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    buf_clear(b);
    while (pb_next(&r, &f)) {
        if (f.number == PB_KEY_VALUE__KEY)
            pb_put_bytes(b, f.number, f.bytes);
        else if (f.number != PB_KEY_VALUE__VALUE)
            pb_put_u64(b, f.number, f.value);
    }
}

static int take_version(struct kv_import *m, const struct bbolt_item *item, char **ret_error)
{
    bool is_delete = item->key.len == ETCD_TOMBSTONE_BYTES;
    uint8_t key[KV_RECORD_KEY_BYTES];
    struct bytes value = item->value;
    struct kv_record record;
    int64_t main;
    uint64_t sub;
    int r;

    if (item->is_bucket || (item->key.len != ETCD_REVISION_BYTES && !is_delete) ||
        (is_delete && item->key.data[ETCD_REVISION_BYTES] != ETCD_TOMBSTONE_MARK))
        return refuse(ret_error, "not a revision:", item->key);
    main = (int64_t)wire_load_be64(item->key.data);
    sub = wire_load_be64(item->key.data + 9);
    r = check_order(m, main, sub, ret_error);
    if (r != 0)
        return r;
    m->last_main = main;
    m->last_sub = (uint32_t)sub;
    if (item->value.len == 0 && main <= m->compacted)
        return 0; /* etcd marks a raised revision so, and everything up to it as compacted */
    if (item->value.len == 0)
        return refuse_version(ret_error, "no key in", main);
    if (is_delete) {
        buf_clear(&m->value);
        buf_append_u8(&m->value, 0);
        buf_append_bytes(&m->value, item->value);
        value = buf_bytes(&m->value);
    }
    if (value.len > KV_RECORD_BYTES_MAX || item->value.data[0] == 0 ||
        kv_record_decode(value, &record) != 0 || !kv_record_is_sane(&record, main))
        return refuse_version(ret_error, "damaged:", main);
    r = check_lineage(m, &record, ret_error);
    if (r != 0)
        return r;
    if (is_delete) {
        put_deletion(&m->value, item->value);
        value = buf_bytes(&m->value);
    } else if (m->args.without_values) {
        put_without_value(&m->value, item->value);
        value = buf_bytes(&m->value);
    }
    kv_record_key(key, main, (uint32_t)sub);
    kv_batch_put(&m->batch, bytes_of(key, sizeof(key)), value);
    m->result.version_count++;
    return 0;
}

static void hand_over(struct kv_import *m)
{
    if (m->batch.len > 0)
        m->args.engine->ops->write(m->args.engine, ++m->sequence, &m->batch);
}

int kv_import_step(struct kv_import *m, size_t max_bytes, char **ret_error)
{
    struct bbolt_item item;

    for (size_t bytes = 0; !m->versions_over && bytes < max_bytes;) {
        int r = bbolt_cursor_next(&m->versions, &item);

        bytes += r == 1 ? item.key.len + item.value.len : 0;
        if (r == 1)
            r = take_version(m, &item, ret_error);
        else if (r == 0)
            m->versions_over = true;
        else
            refuse(ret_error, "cannot read bucket", BYTES_LIT("key"));
        if (r < 0)
            return r;
    }
    hand_over(m);
    return m->versions_over ? 0 : 1;
}

/* ---- the end ---- */

/* What the state is, in eight bytes: the same for everybody with the same file and arguments. */
static uint64_t state_hash(const struct kv_import *m)
{
    uint8_t digest[SHA256_BYTES];
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    uint64_t hash;

    if (m->args.chain_hash != 0)
        return m->args.chain_hash;
    if (m->args.file->has_hash) {
        buf_append(&b, m->args.file->hash, SNAPSHOT_HASH_BYTES);
    } else {
        sha256_of(m->args.file->image, digest);
        buf_append(&b, digest, sizeof(digest));
    }
    wire_put_u64(&b, m->args.bump_revision);
    wire_put_u64(&b, m->args.index);
    buf_append_bytes(&b, m->args.members);
    sha256_of(buf_bytes(&b), digest);
    memcpy(&hash, digest, sizeof(hash));
    return hash;
}

static bool is_locked_out(const struct auth_store *a)
{
    for (size_t i = 0; i < a->user_count; i++)
        if (auth_user_is_root(&a->users[i]))
            return false;
    return a->enabled;
}

static void write_tables(struct kv_import *m)
{
    CLEANUP(buf_fini) struct buf alarms = BUF_INIT;
    CLEANUP(buf_fini) struct buf auth = BUF_INIT;
    struct kv_tables_writer w;
    struct bytes key, value;

    store_alarms_encode(&m->alarms, &alarms);
    auth_store_encode(&m->auth, &auth);
    kv_tables_begin(&w, m->args.index,
                    &(struct kv_batch_record){.has_members = true,
                                              .members = m->args.members,
                                              .has_alarms = true,
                                              .alarms = buf_bytes(&alarms),
                                              .has_version = true,
                                              .has_auth = true,
                                              .auth = buf_bytes(&auth)},
                    &m->leases, &m->v2);
    while (kv_tables_next(&w, &key, &value)) {
        kv_batch_put(&m->batch, key, value);
        hand_over(m);
    }
    kv_tables_end(&w);
}

int kv_import_finish(struct kv_import *m, char **ret_error)
{
    CLEANUP(buf_fini) struct buf base = BUF_INIT;
    uint8_t key[KV_BATCH_KEY_BYTES];
    int64_t revision = MAX(m->last_main, m->compacted);
    int64_t compact_revision = m->compacted;

    assert(m->versions_over);
    if (m->args.bump_revision > 0) {
        if (m->args.bump_revision > (uint64_t)(KV_REVISION_MAX - revision)) {
            *ret_error = xstrdup("the revision would be raised beyond what there is");
            return -EBADMSG;
        }
        revision += (int64_t)m->args.bump_revision;
        compact_revision = revision;
    }
    write_tables(m);
    kv_batch_record_encode(&base, &(struct kv_batch_record){.is_base = true,
                                                            .hash = state_hash(m),
                                                            .term = m->args.term,
                                                            .revision = revision,
                                                            .compact_revision = compact_revision});
    kv_batch_key(key, revision, m->args.index);
    kv_batch_put(&m->batch, bytes_of(key, sizeof(key)), buf_bytes(&base));
    hand_over(m);
    m->result.key_count = m->lineage.live_count;
    m->result.revision = revision;
    m->result.compact_revision = compact_revision;
    m->result.lease_count = lease_table_count(&m->leases) - m->v2.root->children.timed;
    m->result.alarm_count = m->alarms.count - store_alarms_is_active(&m->alarms, OFFSITE_MARK_ROW);
    m->result.user_count = m->auth.user_count;
    m->result.role_count = m->auth.role_count;
    m->result.locked_out = is_locked_out(&m->auth);
    return 0;
}

void kv_import_get_result(const struct kv_import *m, struct kv_import_result *ret)
{
    *ret = m->result;
}

int kv_import_open(struct kv_engine *engine, uint64_t index, const struct kv_import_result *result,
                   struct kv **ret_kv, char **ret_error)
{
    CLEANUP(freep) char *why = NULL;
    CLEANUP(freep) char *warning = NULL;
    struct kv *kv;
    int r = kv_open(&(struct kv_args){.engine = engine}, &kv, &why, &warning);

    if (r != 0) {
        *ret_error = xasprintf("the restored keyspace does not open: %s", why);
        return r;
    }
    if (kv->applied_index != index || kv->revision != result->revision ||
        kv->index.live_count != result->key_count) {
        kv_free(kv);
        *ret_error = xstrdup("the restored keyspace is not what was written");
        return -EBADMSG;
    }
    *ret_kv = kv;
    return 0;
}
