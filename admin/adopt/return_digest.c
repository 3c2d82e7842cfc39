#include "admin/adopt/return_digest.h"

#include "lib/bbolt/snapshot_file.h"
#include "lib/etcd/fields.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"

/* A revision is {u64 main, '_', u64 sub}, and that of a deletion has one more byte. */
enum { TOMBSTONE_BYTES = 18 };

struct digest {
    struct sha256 *sha;
    uint64_t compact_revision;
};

static void add_number(struct digest *d, uint64_t number)
{
    uint8_t stored[sizeof(number)];

    wire_store_be64(stored, number);
    sha256_add(d->sha, bytes_of(stored, sizeof(stored)));
}

static void add_bytes(struct digest *d, struct bytes v)
{
    add_number(d, v.len);
    sha256_add(d->sha, v);
}

static void take_key(struct digest *d, const struct bbolt_item *item)
{
    add_bytes(d, item->key);
}

static void take_whole(struct digest *d, const struct bbolt_item *item)
{
    add_bytes(d, item->key);
    add_bytes(d, item->value);
}

static void take_meta(struct digest *d, const struct bbolt_item *item)
{
    bool is_compaction = bytes_eq(item->key, BYTES_LIT("finishedCompactRev"));

    if (is_compaction && item->value.len >= sizeof(uint64_t))
        d->compact_revision = wire_load_be64(item->value.data);
    if (is_compaction || bytes_eq(item->key, BYTES_LIT("consistent_index")))
        take_whole(d, item);
}

static void take_version(struct digest *d, const struct bbolt_item *item)
{
    if (item->key.len != TOMBSTONE_BYTES || wire_load_be64(item->key.data) > d->compact_revision)
        take_whole(d, item);
}

/* A sum, so that the order of a repeated field does not count. */
static uint64_t sum_field(struct bytes message, uint32_t number)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;
    uint64_t sum = 0;

    while (pb_next(&r, &f))
        if (f.number == number && f.type == PB_LENGTH)
            sum += sha256_u64(f.bytes);
    return sum;
}

static void take_user(struct digest *d, const struct bbolt_item *item)
{
    add_bytes(d, item->key);
    add_number(d, sum_field(item->value, PB_USER__ROLES));
    add_number(d, sum_field(item->value, PB_USER__OPTIONS));
}

static void take_role(struct digest *d, const struct bbolt_item *item)
{
    add_bytes(d, item->key);
    add_number(d, sum_field(item->value, PB_ROLE__KEY_PERMISSION));
}

static const struct part {
    const char *bucket;
    void (*take)(struct digest *d, const struct bbolt_item *item);
} parts[] = {
    {"meta", take_meta}, /* First, because it has the compact revision. */
    {"key", take_version},    {"lease", take_key},      {"auth", take_whole},
    {"authUsers", take_user}, {"authRoles", take_role}, {"members", take_key},
};

static int take_part(struct digest *d, const struct bbolt *db, const struct part *part)
{
    struct bbolt_bucket root = bbolt_root(db), bucket;
    struct bbolt_cursor cursor;
    struct bbolt_item item;
    int r = bbolt_bucket_find(&root, bytes_str(part->bucket), &bucket);

    if (r < 0)
        return r;
    bbolt_cursor_init(&cursor, &bucket);
    while ((r = bbolt_cursor_next(&cursor, &item)) == 1)
        part->take(d, &item);
    add_number(d, 0); /* No key is empty, so this marks the end. */
    return r;
}

int return_digest(const struct snapshot_file *f, uint8_t ret[SHA256_BYTES])
{
    struct digest d = {.sha = sha256_new()};
    int r = 0;

    for (size_t i = 0; i < ARRAY_LEN(parts) && r == 0; i++)
        r = take_part(&d, &f->db, &parts[i]);
    if (r == 0)
        sha256_end(d.sha, ret);
    sha256_free(d.sha);
    return r;
}
