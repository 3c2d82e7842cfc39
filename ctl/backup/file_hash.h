/* HashKV of a snapshot file, for a compact revision that is known only after the file was read. */
#ifndef CONCLAVE_CTL_FILE_HASH_H
#define CONCLAVE_CTL_FILE_HASH_H

#include <stddef.h>
#include <stdint.h>

struct bbolt_item;
struct file_hash_version;
struct kv_rehearsal;

/* A zeroed one is empty. */
struct file_hash {
    struct file_hash_version *versions;
    size_t count, capacity;
    size_t empty_key_end; /* the position after the live version of the empty key, or 0 */
};

/* Takes the items of the bucket "key" in their order. */
void file_hash_add(struct file_hash *h, const struct bbolt_item *item);
/* What a member with the file's history returns for the file's revision, once it is compacted at
 * `compact_revision`. `restored` is of the same file, and has at least one key. */
uint32_t file_hash_at(const struct file_hash *h, const struct kv_rehearsal *restored,
                      int64_t compact_revision);
void file_hash_fini(struct file_hash *h);

#endif
