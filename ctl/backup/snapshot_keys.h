/* The keys in a snapshot file: all versions, or a range in key order and in bounded memory. */
#ifndef CONCLAVE_CTL_SNAPSHOT_KEYS_H
#define CONCLAVE_CTL_SNAPSHOT_KEYS_H

#include "ctl/requests/key_range.h"

struct snapshot_file;
struct snapshot_keys;

#define SNAPSHOT_UNREADABLE "the keys in the snapshot cannot be read"

/* The revisions that can be read. */
struct snapshot_span {
    int64_t oldest, newest;
};

/* Borrows from the file. */
struct snapshot_record {
    int64_t revision;
    bool is_deletion;
    struct bytes encoded;
    struct key_value kv;
};

typedef void (*snapshot_visitor)(void *user, const struct snapshot_record *record);

/* Visits the versions in the order of their revisions, unless `visit` is NULL. The file has passed
 * bbolt_check. False if it is corrupt. */
bool snapshot_walk(const struct snapshot_file *file, snapshot_visitor visit, void *user,
                   struct snapshot_span *ret);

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
