/* The buckets are described in stored/kv/snapshot/etcd_buckets.h. */
#include "archive/format/base.h"

#include "archive/format/segment.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/snapshot/etcd_buckets.h"
#include "stored/v2/v2_backup.h"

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

/* Adds the values whose keys have the prefix, and returns their number. */
static size_t add_values(const struct base *b, enum etcd_bucket which, const char *prefix,
                         struct sha256 *sum)
{
    struct bbolt_bucket root = bbolt_root(&b->file.db), bucket;
    struct bbolt_cursor c;
    struct bbolt_item item;
    size_t count = 0;

    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[which]), &bucket) != 0)
        return 0;
    bbolt_cursor_init(&c, &bucket);
    while (bbolt_cursor_next(&c, &item) == 1) {
        if (!item.is_bucket && bytes_has_prefix(item.key, bytes_str(prefix))) {
            sha256_add(sum, item.value);
            count++;
        }
    }
    return count;
}

uint64_t base_unversioned_digest(const struct base *b, bool is_secret)
{
    struct bytes v2 = v2_backup_content_head(value_of(b, ETCD_CONCLAVE_V2, V2_BACKUP_HEAD));
    uint8_t digest[SHA256_BYTES];
    struct sha256 *sum;
    size_t count;

    if (v2.len > 0 && is_secret)
        return UNVERSIONED_UNKNOWN;
    sum = sha256_new();
    count = add_values(b, ETCD_AUTH_USERS, "", sum);
    count += add_values(b, ETCD_AUTH_ROLES, "", sum);
    add_values(b, ETCD_AUTH, "", sum);
    if (v2.len > 0) {
        sha256_add(sum, v2);
        add_values(b, ETCD_CONCLAVE_V2, V2_BACKUP_PART, sum);
    }
    sha256_end(sum, digest);
    sha256_free(sum);
    return count + v2.len == 0 ? UNVERSIONED_NONE
                               : MAX(wire_load_be64(digest), UNVERSIONED_NONE + 1U);
}
