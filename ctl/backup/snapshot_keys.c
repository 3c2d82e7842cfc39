/*
 * See snapshot_keys.h. The file has all versions in the order of their revisions. Those in the range
 * are collected, and whenever the array is full it is sorted and reduced to the newest of each key.
 * If too many remain, the highest are left to another pass over the file.
 */
#include "ctl/backup/snapshot_keys.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include "lib/bbolt/snapshot_file.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/snapshot/etcd_buckets.h"

struct version {
    const uint8_t *key, *record; /* in the file; a deletion has no record */
    uint32_t key_len, record_len;
    uint64_t order;
};

struct snapshot_keys {
    struct snapshot_keys_args args;
    struct snapshot_span span;
    uint64_t order;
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

static void take_record(void *user, const struct snapshot_record *record)
{
    struct snapshot_keys *s = user;
    struct bytes key = record->kv.key;

    if ((s->args.revision == 0 || record->revision <= s->args.revision) &&
        key_range_strip(&s->args.range, s->args.namespace, &key) && is_in_pass(s, key))
        add(s, (struct version){key.data, record->is_deletion ? NULL : record->encoded.data,
                                (uint32_t)key.len, (uint32_t)record->encoded.len, s->order++});
}

/* Makes the next pass. False if the file is corrupt. */
static bool collect(struct snapshot_keys *s)
{
    s->from = s->end;
    s->end = BYTES_EMPTY;
    s->count = s->position = 0;
    if (!snapshot_walk(s->args.file, take_record, s, &s->span))
        return false;
    reduce(s);
    return true;
}

static int64_t compaction_mark(const struct bbolt_bucket *meta, const char *name)
{
    struct bytes value;

    return bbolt_get(meta, bytes_str(name), &value) == 0 && value.len >= sizeof(uint64_t)
               ? (int64_t)wire_load_be64(value.data)
               : 0;
}

bool snapshot_walk(const struct snapshot_file *file, snapshot_visitor visit, void *user,
                   struct snapshot_span *ret)
{
    struct bbolt_bucket root = bbolt_root(&file->db), keys, meta;
    struct snapshot_record record = {0};
    struct bbolt_cursor cursor;
    struct bbolt_item item;
    int r;

    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_KEY]), &keys) != 0 ||
        bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_META]), &meta) != 0)
        return false;
    bbolt_cursor_init(&cursor, &keys);
    while ((r = bbolt_cursor_next(&cursor, &item)) == 1) {
        record.is_deletion = item.key.len == ETCD_TOMBSTONE_BYTES;
        if (item.is_bucket || (item.key.len != ETCD_REVISION_BYTES && !record.is_deletion))
            return false;
        record.revision = (int64_t)wire_load_be64(item.key.data);
        record.encoded = item.value;
        /* etcd's --bump-revision leaves an empty record. */
        if (visit == NULL || item.value.len == 0)
            continue;
        if (!key_value_decode(item.value, &record.kv) || record.kv.key.len == 0)
            return false;
        visit(user, &record);
    }
    ret->oldest = MAX(compaction_mark(&meta, "scheduledCompactRev"),
                      compaction_mark(&meta, "finishedCompactRev"));
    ret->oldest = MAX(ret->oldest, 1);
    ret->newest = MAX(record.revision, ret->oldest);
    return r == 0;
}

struct snapshot_keys *snapshot_keys_new(const struct snapshot_keys_args *args, char **ret_error)
{
    struct snapshot_keys *s = xcalloc(1, sizeof(*s));

    assert(args->pass_keys > 0);
    s->args = *args;
    if (!collect(s)) {
        *ret_error = xstrdup(SNAPSHOT_UNREADABLE);
        snapshot_keys_free(s);
        return NULL;
    }
    s->revision = args->revision != 0 ? args->revision : s->span.newest;
    if (s->revision < s->span.oldest || s->revision > s->span.newest) {
        *ret_error =
            xasprintf("the snapshot has the revisions %" PRId64 " to %" PRId64 ", and not %" PRId64,
                      s->span.oldest, s->span.newest, s->revision);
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
        if (!collect(s))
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
