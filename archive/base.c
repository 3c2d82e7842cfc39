/* The buckets are described in stored/kv/etcd_buckets.h. */
#include "archive/base.h"

#include "archive/segment.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/etcd_buckets.h"

static struct bytes value_of(const struct base *b, enum etcd_bucket which, const char *key)
{
    struct bbolt_bucket root = bbolt_root(&b->file.db), bucket;
    struct bytes value;

    return bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[which]), &bucket) == 0 &&
                   bbolt_get(&bucket, bytes_str(key), &value) == 0
               ? value
               : BYTES_EMPTY;
}

static int64_t number_in(struct bytes value)
{
    return value.len >= sizeof(uint64_t) ? (int64_t)wire_load_be64(value.data) : 0;
}

int base_open(struct bytes content, struct base *ret, struct io_error *e)
{
    CLEANUP(freep) char *why = NULL;
    struct bbolt_bucket root;
    struct bbolt_cursor c;
    struct bbolt_item item;
    struct change change;
    uint32_t sum = 0;

    *ret = (struct base){0};
    if (snapshot_file_of(content, &ret->file, &why) != 0 ||
        snapshot_file_verify_hash(&ret->file, &why) != 0 || bbolt_check(&ret->file.db, &why) != 0)
        return io_fail(e, IO_CORRUPT, "%s", why);
    root = bbolt_root(&ret->file.db);
    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_KEY]), &ret->keys) != 0)
        return io_fail(e, IO_CORRUPT, "it is not a snapshot");
    ret->compact_revision = MAX(number_in(value_of(ret, ETCD_META, "scheduledCompactRev")),
                                number_in(value_of(ret, ETCD_META, "finishedCompactRev")));
    ret->raft_index = number_in(value_of(ret, ETCD_META, "consistent_index"));
    ret->raft_term = number_in(value_of(ret, ETCD_META, "term"));
    ret->auth_revision = number_in(value_of(ret, ETCD_AUTH, "authRevision"));
    ret->auth_enabled = bytes_eq(value_of(ret, ETCD_AUTH, "authEnabled"), BYTES_LIT("\x01"));
    ret->revision = MAX(ret->compact_revision, 1);
    bbolt_cursor_init(&c, &ret->keys);
    while (bbolt_cursor_next(&c, &item) == 1) {
        if (item.is_bucket || item.key.len < ETCD_REVISION_BYTES)
            return io_fail(e, IO_CORRUPT, "it has a record without a revision");
        if (number_in(item.key) > ret->revision)
            ret->tail = sum = 0;
        ret->revision = MAX(ret->revision, number_in(item.key));
        if (number_in(item.key) == ret->revision && change_of_record(item.value, &change)) {
            sum = fingerprint_add(sum, &change);
            ret->tail = fingerprint_of(sum);
        }
    }
    return 0;
}
