/* The keys of API 2 in a snapshot file: they come back as of its moment, and damage is named. */
#include <criterion/criterion.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/bbolt/bbolt_writer.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/proto/v2.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/snapshot/etcd_buckets.h"
#include "stored/kv/snapshot/kv_export.h"
#include "stored/kv/kv_internal.h"
#include "stored/v2/v2_list.h"
#include "tests/unit/kv_backup.h"
#include "tests/unit/kv_harness.h"

#define NOW_NS INT64_C(1795216420000000000)
enum { KEYS = 500 };

static void write_key(struct harness *h, enum proto_v2_op op, const char *path, uint64_t ttl_s)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    proto_v2_write_encode(&b, &(struct proto_v2_write){.op = op,
                                                       .flags = ttl_s > 0 ? PROTO_V2_TTL : 0,
                                                       .now_ns = NOW_NS,
                                                       .ttl_s = ttl_s,
                                                       .path = bytes_str(path),
                                                       .value = bytes_str(path)});
    cr_assert_eq(harness_apply(h, PROTO_KIND_V2_WRITE, buf_bytes(&b)), OUT_OK);
}

static void change_all(struct harness *h, enum proto_v2_op op)
{
    char path[32];

    for (int i = 0; i < KEYS; i++) {
        snprintf(path, sizeof(path), "/d%d/k%d", i % 7, i);
        write_key(h, op, path, i % 50 == 0 ? 60 : 0);
    }
}

static void fill(struct harness *h)
{
    harness_init(h, false);
    harness_put(h, "a", "1");
    cr_assert_eq(harness_apply(h, PROTO_KIND_V2_BEGIN, BYTES_EMPTY), OUT_OK);
    change_all(h, PROTO_V2_SET);
}

/* Everything as a client sees it at NOW_NS, without the line's head. */
static char *list_all(struct harness *h)
{
    struct buf out = BUF_INIT;
    struct v2_list list;

    cr_assert(v2_list_begin(
        &list, kv_v2(h->kv),
        &(struct proto_v2_get){.flags = PROTO_V2_GET_RECURSIVE, .path = BYTES_LIT("/")},
        (struct v2_raft){0}, NOW_NS, &out));
    while (v2_list_next(&list, 1000, &out)) {
    }
    v2_list_fini(&list);
    buf_consume(&out, PROTO_V2_HEAD_BYTES);
    buf_append_u8(&out, 0);
    return (char *)out.data;
}

static void must_import(struct bytes file, struct harness *to, struct kv_import_result *ret)
{
    CLEANUP(freep) char *error = NULL;

    cr_assert_eq(backup_import(file, 0, to, ret, &error), 0, "%s", error);
}

Test(v2_backup, is_as_of_the_moment_it_began)
{
    struct kv_import_result result;
    struct harness from, to;

    fill(&from);
    CLEANUP(freep) char *was = list_all(&from);
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    struct kv_export *e = kv_export_new(from.kv);

    change_all(&from, PROTO_V2_UPDATE);
    while (!kv_export_take_leases(e, 2)) {
    }
    cr_assert(kv_export_ready(e));
    while (kv_export_measure(e, 3) == 1) {
    }
    change_all(&from, PROTO_V2_DELETE);
    while (kv_export_step(e, 5000, &file) == 1) {
    }
    cr_assert_eq(file.len, kv_export_total(e));
    kv_export_free(e);

    must_import(buf_bytes(&file), &to, &result);
    CLEANUP(freep) char *is = list_all(&to);
    cr_assert_str_eq(is, was);
    cr_assert_eq(result.v2_count, KEYS + 7);
    cr_assert_eq(result.lease_count, 0);
    write_key(&to, PROTO_V2_UPDATE, "/d0/k0", 0); /* it goes on */
    cr_assert_eq(kv_v2(to.kv)->index, 3 + KEYS + 1);
    harness_fini(&from);
    harness_fini(&to);
}

Test(v2_backup, what_is_left_of_ttls)
{
    static const struct {
        uint64_t deadline_ms; /* the clock is at 100 s */
        const char *want;
    } rows[] = {{0, "\"ttl\":60"}, {130000, "\"ttl\":30"}, {90000, "\"ttl\":1"}};

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct kv_import_result result;
        struct harness from, to;
        struct lease_table *leases;

        harness_init(&from, false);
        harness_apply(&from, PROTO_KIND_V2_BEGIN, BYTES_EMPTY);
        write_key(&from, PROTO_V2_SET, "/timed", 60);
        leases = kv_leases(from.kv);
        lease_table_set_clock(leases, 100000);
        lease_table_set_deadline(leases, lease_table_find(leases, v2_lease_id(4)),
                                 rows[i].deadline_ms);
        CLEANUP(buf_fini) struct buf file = backup_export(&from);
        must_import(buf_bytes(&file), &to, &result);
        CLEANUP(freep) char *is = list_all(&to);
        cr_assert_not_null(strstr(is, rows[i].want), "row %zu: %s", i, is);
        leases = kv_leases(to.kv);
        cr_assert_eq(lease_table_find(leases, v2_lease_id(4))->keys.count, 1);
        lease_table_set_clock(leases, leases->clock_ms + 70000);
        CLEANUP(freep) char *later = list_all(&to);
        cr_assert_not_null(strstr(later, "\"ttl\":-"), "row %zu: %s", i, later);
        harness_fini(&from);
        harness_fini(&to);
    }
}

static bool has_bucket(struct bytes content)
{
    CLEANUP(freep) char *error = NULL;
    struct bbolt_bucket root, found;
    struct snapshot_file f;

    cr_assert_eq(snapshot_file_of(content, &f, &error), 0, "%s", error);
    root = bbolt_root(&f.db);
    return bbolt_bucket_find(&root, BYTES_LIT("conclave_v2"), &found) == 0;
}

Test(v2_backup, only_who_uses_it_has_the_bucket)
{
    struct harness h;

    harness_init(&h, false);
    harness_apply(&h, PROTO_KIND_V2_BEGIN, BYTES_EMPTY);
    CLEANUP(buf_fini) struct buf before = backup_export(&h);
    cr_assert(!has_bucket(buf_bytes(&before)));
    write_key(&h, PROTO_V2_SET, "/a", 0);
    write_key(&h, PROTO_V2_DELETE, "/a", 0);
    CLEANUP(buf_fini) struct buf after = backup_export(&h);
    cr_assert(has_bucket(buf_bytes(&after)));
    harness_fini(&h);
}

/* ---- files that are not as they were written ---- */

struct change {
    const char *what;
    const char *bucket, *key; /* the item; a key's last zero byte is not said */
    const char *value;        /* NULL: it is left out */
    size_t value_len;
    const char *want; /* in the error; NULL: it is taken, without the keys of API 2 */
};

static void copy_bucket(const struct bbolt_bucket *b, const char *name, const struct change *change,
                        struct bbolt_writer *w)
{
    struct bbolt_cursor c;
    struct bbolt_item item;

    bbolt_cursor_init(&c, b);
    bbolt_writer_begin(w, bytes_str(name));
    while (bbolt_cursor_next(&c, &item) == 1) {
        bool is_it = strcmp(name, change->bucket) == 0 && item.key.len >= strlen(change->key) &&
                     memcmp(item.key.data, change->key, strlen(change->key)) == 0;

        if (is_it && change->value == NULL)
            continue;
        bbolt_writer_add(w, item.key,
                         is_it ? bytes_of(change->value, change->value_len) : item.value);
    }
    bbolt_writer_end(w);
}

static struct buf changed(struct bytes content, const struct change *change)
{
    CLEANUP(freep) char *error = NULL;
    struct bbolt_writer *w = bbolt_writer_new(NULL, NULL);
    struct bbolt_layout layout;
    struct buf file = BUF_INIT;
    struct snapshot_file f;

    cr_assert_eq(snapshot_file_of(content, &f, &error), 0, "%s", error);
    for (int pass = 0; pass < 2; pass++) {
        for (unsigned int i = 0; i < ETCD_BUCKET_COUNT; i++) {
            struct bbolt_bucket root = bbolt_root(&f.db), b;

            cr_assert_eq(bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[i]), &b), 0);
            copy_bucket(&b, etcd_bucket_names[i], change, w);
        }
        bbolt_writer_finish(w, &layout);
        bbolt_writer_free(w);
        w = pass == 0 ? bbolt_writer_new(&layout, &file) : NULL;
    }
    return file;
}

#define V2 "conclave_v2"
#define VALUE(s) s, sizeof(s) - 1

Test(v2_backup, damage_is_named)
{
    static const struct change rows[] = {
        {"no head", V2, "head", NULL, 0, "it has no head"},
        {"nothing in it", V2, "", NULL, 0, "it has no head"},
        {"no keys", V2, "part", NULL, 0, "a part of it is missing"},
        {"damaged keys", V2, "part", VALUE("\1\0\1\0\0\0a\7"), "its keys are damaged"},
        {"no TTLs", V2, "ttl", NULL, 0, "its TTLs are not those of its keys"},
        {"short TTL", V2, "ttl", VALUE("\1"), "it has an impossible TTL"},
        {"more left than there was", V2, "ttl", VALUE("\1\0\0\0\0\0\0\0\2\0\0\0\0\0\0\0"),
         "it has an impossible TTL"},
        {"an etcd went on", "meta", "consistent_index", VALUE("\0\0\0\0\0\0\7\7"), NULL},
    };
    struct harness from;

    fill(&from);
    CLEANUP(buf_fini) struct buf good = backup_export(&from);
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(freep) char *error = NULL;
        struct kv_import_result result;
        struct harness to;

        CLEANUP(buf_fini) struct buf file = changed(buf_bytes(&good), &rows[i]);
        cr_assert_eq(backup_import(buf_bytes(&file), 0, &to, &result, &error),
                     rows[i].want != NULL ? -EBADMSG : 0, "%s: %s", rows[i].what, error);
        if (rows[i].want != NULL) {
            cr_assert_not_null(strstr(error, rows[i].want), "%s: %s", rows[i].what, error);
        } else {
            cr_assert(result.v2_is_older);
            cr_assert_eq(kv_v2(to.kv)->root->children.count, 0);
        }
        harness_fini(&to);
    }
    harness_fini(&from);
}
