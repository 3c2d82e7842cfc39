/* The keys of a range in a snapshot file, in key order and in bounded memory. */
#ifndef CONCLAVE_CTL_SNAPSHOT_KEYS_H
#define CONCLAVE_CTL_SNAPSHOT_KEYS_H

#include "ctl/key_range.h"

struct snapshot_file;
struct snapshot_keys;

struct snapshot_keys_args {
    const struct snapshot_file *file; /* borrowed; it has passed bbolt_check */
    struct key_range range;
    struct bytes namespace; /* only keys with this prefix count, and without it */
    int64_t revision;       /* 0: the newest */
    size_t pass_keys;       /* at least so many for each reading of the file, at 128 bytes each */
};

/* NULL and *ret_error (free()) if the file is corrupt or lacks the revision. */
struct snapshot_keys *snapshot_keys_new(const struct snapshot_keys_args *args, char **ret_error);
bool snapshot_keys_next(struct snapshot_keys *s, struct key_value *ret); /* false at the end */
int64_t snapshot_keys_revision(const struct snapshot_keys *s);
void snapshot_keys_free(struct snapshot_keys *s);

#endif
