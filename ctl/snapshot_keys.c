/*
 * See snapshot_keys.h. The file has all versions in the order of their revisions. Those in the range
 * are collected, and whenever the array is full it is sorted and reduced to the newest of each key.
 */
#include "ctl/snapshot_keys.h"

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

static void add(struct snapshot_keys *s, struct version v)
{
    if (s->count == s->capacity) {
        reduce(s);
        s->capacity = MAX(s->capacity, 2 * s->count + 64);
        s->versions = xreallocarray(s->versions, s->capacity, sizeof(s->versions[0]));
    }
    s->versions[s->count++] = v;
}

/* Sets s->revision to the newest one in the bucket. Returns 0 or -EBADMSG. */
static int collect(struct snapshot_keys *s, const struct snapshot_keys_args *args,
                   const struct bbolt_bucket *bucket)
{
    struct bbolt_cursor cursor;
    struct bbolt_item item;
    int r;

    bbolt_cursor_init(&cursor, bucket);
    for (uint64_t order = 0; (r = bbolt_cursor_next(&cursor, &item)) == 1; order++) {
        bool is_deletion = item.key.len == ETCD_TOMBSTONE_BYTES;
        struct key_value kv;
        struct bytes key;

        if (item.is_bucket || (item.key.len != ETCD_REVISION_BYTES && !is_deletion) ||
            !key_value_decode(item.value, &kv) || kv.key.len == 0)
            return -EBADMSG;
        s->revision = (int64_t)wire_load_be64(item.key.data);
        if ((args->revision != 0 && s->revision > args->revision) ||
            !bytes_has_prefix(kv.key, args->namespace))
            continue;
        key = bytes_of(kv.key.data + args->namespace.len, kv.key.len - args->namespace.len);
        if (key_range_has(&args->range, key))
            add(s, (struct version){key.data, is_deletion ? NULL : item.value.data,
                                    (uint32_t)key.len, (uint32_t)item.value.len, order});
    }
    reduce(s);
    return r;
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
    struct bbolt_bucket root = bbolt_root(&args->file->db), keys, meta;
    int64_t oldest, newest;

    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_KEY]), &keys) != 0 ||
        bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_META]), &meta) != 0 ||
        collect(s, args, &keys) != 0) {
        *ret_error = xstrdup("the keys in the snapshot cannot be read");
        snapshot_keys_free(s);
        return NULL;
    }
    oldest = MAX(compaction_mark(&meta, "scheduledCompactRev"),
                 compaction_mark(&meta, "finishedCompactRev"));
    oldest = MAX(oldest, 1);
    newest = MAX(s->revision, oldest);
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

bool snapshot_keys_next(struct snapshot_keys *s, struct key_value *ret)
{
    const struct version *v;

    if (s->position == s->count)
        return false;
    v = &s->versions[s->position++];
    if (!key_value_decode(bytes_of(v->record, v->record_len), ret))
        ctl_die(CTL_EXIT_ERROR, "the snapshot has changed while it was being read");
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
