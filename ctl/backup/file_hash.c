/*
 * The hash is one CRC over the versions that count: all above the compact revision, and below it the
 * newest of each live key (cmd_hashkv.c). A CRC is linear, so continuing it over a version is the
 * same as continuing it over as many zeros, xor a sum of that version alone. Only that sum and the
 * length are kept.
 */
#include "ctl/backup/file_hash.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/bbolt/bbolt.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/kv/snapshot/etcd_buckets.h"
#include "stored/kv/snapshot/kv_rehearsal.h"

/* Packed, because there is one for each of many millions of versions. */
struct __attribute__((packed)) file_hash_version {
    int64_t main;
    uint32_t sub, sum, len;
};

struct marks {
    const struct file_hash *hash;
    bool *is_live;
    int64_t compact_revision;
};

void file_hash_add(struct file_hash *h, const struct bbolt_item *item)
{
    uint32_t crc = crc32c(UINT32_MAX, item->key.data, item->key.len);

    if (item->key.len < ETCD_REVISION_BYTES)
        return; /* The import refuses the file. */
    if (h->count == h->capacity) {
        h->capacity = 2 * h->capacity + 1024;
        h->versions = xreallocarray(h->versions, h->capacity, sizeof(h->versions[0]));
    }
    /* An empty record marks a raised revision. etcd takes it for a version of the empty key. */
    if (item->value.len == 0)
        h->empty_key_end = item->key.len == ETCD_REVISION_BYTES ? h->count + 1 : 0;
    h->versions[h->count++] = (struct file_hash_version){
        .main = (int64_t)wire_load_be64(item->key.data),
        .sub = (uint32_t)wire_load_be64(item->key.data + 9),
        .sum = ~crc32c(crc, item->value.data, item->value.len),
        .len = (uint32_t)(item->key.len + item->value.len),
    };
}

static void mark_live(void *user, int64_t main, uint32_t sub)
{
    const struct marks *m = user;
    const struct file_hash_version *versions = m->hash->versions;
    size_t from = 0, to = m->hash->count;

    if (main > m->compact_revision)
        return;
    while (from < to) {
        size_t mid = from + (to - from) / 2;

        if (versions[mid].main < main || (versions[mid].main == main && versions[mid].sub < sub))
            from = mid + 1;
        else
            to = mid;
    }
    assert(from < m->hash->count);
    m->is_live[from] = true;
}

static uint32_t add_version(uint32_t crc, const struct file_hash_version *v)
{
    static const uint8_t zeros[4096];

    for (size_t at = 0; at < v->len; at += sizeof(zeros))
        crc = crc32c(crc, zeros, MIN(v->len - at, sizeof(zeros)));
    return crc ^ v->sum;
}

uint32_t file_hash_at(const struct file_hash *h, const struct kv_rehearsal *restored,
                      int64_t compact_revision)
{
    CLEANUP(freep) bool *is_live = xcalloc(h->count, sizeof(*is_live));
    uint32_t crc = crc32c(0, "key", 3); /* the name of the bucket */

    kv_rehearsal_each_live(restored, mark_live, &(struct marks){h, is_live, compact_revision});
    if (h->empty_key_end > 0)
        is_live[h->empty_key_end - 1] = true;
    for (size_t i = 0; i < h->count; i++)
        if (h->versions[i].main > compact_revision || is_live[i])
            crc = add_version(crc, &h->versions[i]);
    return crc;
}

void file_hash_fini(struct file_hash *h)
{
    free(h->versions);
    *h = (struct file_hash){0};
}
