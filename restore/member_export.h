/*
 * The state of a running or stopped member as a snapshot file: what its stored had written, and what
 * its log says was committed after that. Nothing in its directory is changed: all work is done on a copy.
 */
#ifndef CONCLAVE_RESTORE_MEMBER_EXPORT_H
#define CONCLAVE_RESTORE_MEMBER_EXPORT_H

#include <stdint.h>

struct kv;
struct loop;

struct member_export_args {
    struct loop *loop;
    const char *data_dir;
    const char *wal_dir; /* NULL or "": in the data directory */
    const char *scratch; /* an empty directory for the copy */
    const char *path;    /* the file to write */
    /* NULL, or gets the state instead of that file: as far as the log can be read. */
    void (*inspect)(void *user, struct kv *kv);
    void *user;
};

/* 0, or negative with *ret_error (free()). The key count is that of the member's index. */
int member_export(const struct member_export_args *args, uint64_t *ret_key_count, char **ret_error);

#endif
