/*
 * See snapshot_keys.h. The file has all versions in the order of their revisions. Those in the range
 * are collected, and whenever the array is full it is sorted and reduced to the newest of each key.
 * If too many remain, the highest are left to another pass over the file.
 */
#include "ctl/snapshot_keys.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include "lib/bbolt/snapshot_file.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/etcd_buckets.h"

struct version {
    const uint8_t *key, *record; /* in the file; a deletion has no record */
    uint32_t key_len, record_len;
    uint64_t order;
};

struct snapshot_keys {
    struct snapshot_keys_args args;
    struct bbolt_bucket bucket;
    struct bytes from, end; /* of this pass; empty: no limit */
    struct version *versions;
    size_t count, capacity, position;
    int64_t revision;
};

static struct bytes key_of(const struct version *v)
{
    return bytes_of(v->key, v->key_len);
}

static int newest_first(const void *pa, const void *pb)
{
    const struct version *a = pa, *b = pb;
    int order = bytes_cmp(key_of(a), key_of(b));

    return order != 0 ? order : (a->order < b->order) - (a->order > b->order);
}

static void reduce(struct snapshot_keys *s)
{
    struct bytes previous = BYTES_EMPTY;
    size_t kept = 0;

    if (s->count > 1)
        qsort(s->versions, s->count, sizeof(s->versions[0]), newest_first);
    for (size_t i = 0; i < s->count; i++) {
        const struct version v = s->versions[i];

        if (v.record != NULL && !bytes_eq(key_of(&v), previous))
            s->versions[kept++] = v;
        previous = key_of(&v);
    }
    s->count = kept;
}

static bool is_in_pass(const struct snapshot_keys *s, struct bytes key)
{
    return bytes_cmp(key, s->from) >= 0 && (s->end.len == 0 || bytes_cmp(key, s->end) < 0);
}

static void add(struct snapshot_keys *s, struct version v)
{
    if (s->count == s->capacity) {
        reduce(s);
        if (s->count > s->args.pass_keys) {
            s->count = s->args.pass_keys;
            s->end = key_of(&s->versions[s->count]);
        }
        s->capacity = MAX(s->capacity, 2 * s->count + 64);
        s->versions = xreallocarray(s->versions, s->capacity, sizeof(s->versions[0]));
    }
    if (is_in_pass(s, key_of(&v)))
        s->versions[s->count++] = v;
}

/* Makes the next pass. Returns the newest revision in the bucket, or -EBADMSG. */
static int64_t collect(struct snapshot_keys *s)
{
    const struct snapshot_keys_args *args = &s->args;
    int64_t revision = 0;
    struct bbolt_cursor cursor;
    struct bbolt_item item;
    int r;

    s->from = s->end;
    s->end = BYTES_EMPTY;
    s->count = s->position = 0;
    bbolt_cursor_init(&cursor, &s->bucket);
    for (uint64_t order = 0; (r = bbolt_cursor_next(&cursor, &item)) == 1; order++) {
        bool is_deletion = item.key.len == ETCD_TOMBSTONE_BYTES;
        struct key_value kv;
        struct bytes key;

        if (item.is_bucket || (item.key.len != ETCD_REVISION_BYTES && !is_deletion) ||
            !key_value_decode(item.value, &kv) || kv.key.len == 0)
            return -EBADMSG;
        revision = (int64_t)wire_load_be64(item.key.data);
        if ((args->revision != 0 && revision > args->revision) ||
            !bytes_has_prefix(kv.key, args->namespace))
            continue;
        key = bytes_of(kv.key.data + args->namespace.len, kv.key.len - args->namespace.len);
        if (key_range_has(&args->range, key) && is_in_pass(s, key))
            add(s, (struct version){key.data, is_deletion ? NULL : item.value.data,
                                    (uint32_t)key.len, (uint32_t)item.value.len, order});
    }
    reduce(s);
    return r < 0 ? r : revision;
}

static int64_t compaction_mark(const struct bbolt_bucket *meta, const char *name)
{
    struct bytes value;

    return bbolt_get(meta, bytes_str(name), &value) == 0 && value.len >= sizeof(uint64_t)
               ? (int64_t)wire_load_be64(value.data)
               : 0;
}

struct snapshot_keys *snapshot_keys_new(const struct snapshot_keys_args *args, char **ret_error)
{
    struct snapshot_keys *s = xcalloc(1, sizeof(*s));
    struct bbolt_bucket root = bbolt_root(&args->file->db), meta;
    int64_t oldest, newest;

    assert(args->pass_keys > 0);
    s->args = *args;
    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_KEY]), &s->bucket) != 0 ||
        bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_META]), &meta) != 0 ||
        (newest = collect(s)) < 0) {
        *ret_error = xstrdup("the keys in the snapshot cannot be read");
        snapshot_keys_free(s);
        return NULL;
    }
    oldest = MAX(compaction_mark(&meta, "scheduledCompactRev"),
                 compaction_mark(&meta, "finishedCompactRev"));
    oldest = MAX(oldest, 1);
    newest = MAX(newest, oldest);
    s->revision = args->revision != 0 ? args->revision : newest;
    if (s->revision < oldest || s->revision > newest) {
        *ret_error =
            xasprintf("the snapshot has the revisions %" PRId64 " to %" PRId64 ", and not %" PRId64,
                      oldest, newest, s->revision);
        snapshot_keys_free(s);
        return NULL;
    }
    return s;
}

NORETURN static void fail_changed(void)
{
    ctl_die(CTL_EXIT_ERROR, "the snapshot has changed while it was being read");
}

bool snapshot_keys_next(struct snapshot_keys *s, struct key_value *ret)
{
    const struct version *v;

    while (s->position == s->count && s->end.len != 0)
        if (collect(s) < 0)
            fail_changed();
    if (s->position == s->count)
        return false;
    v = &s->versions[s->position++];
    if (!key_value_decode(bytes_of(v->record, v->record_len), ret))
        fail_changed();
    ret->key = key_of(v);
    return true;
}

int64_t snapshot_keys_revision(const struct snapshot_keys *s)
{
    return s->revision;
}

void snapshot_keys_free(struct snapshot_keys *s)
{
    if (s == NULL)
        return;
    free(s->versions);
    free(s);
}
