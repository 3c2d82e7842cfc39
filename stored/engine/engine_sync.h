/*
 * Makes a LevelDB directory durable, and records how far in its file SYNCED.
 *
 * SYNCED has the sizes that the MANIFEST and the logs had before an fsync. Whatever is invalid or
 * missing below those sizes is corruption; above them it is what a crash of the host leaves.
 */
#ifndef CONCLAVE_STORED_ENGINE_ENGINE_SYNC_H
#define CONCLAVE_STORED_ENGINE_ENGINE_SYNC_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { ENGINE_SYNCED_LOGS_MAX = 4 }; /* LevelDB has two, and more only for an instant. */

struct engine_file_size {
    uint64_t number, bytes;
};

struct engine_synced {
    struct engine_file_size manifest;
    struct engine_file_size logs[ENGINE_SYNCED_LOGS_MAX]; /* number 0: unused */
};

/* False: the file is missing or invalid. */
bool engine_synced_read(const char *dir, struct engine_synced *ret);
/* Durably. Returns 0 or a negative errno. */
int engine_synced_remove(const char *dir);

enum engine_sync_mode { ENGINE_SYNC_NOTHING, ENGINE_SYNC_AT_ONCE, ENGINE_SYNC_GENTLY };

struct engine_sync_args {
    const char *dir;
    enum engine_sync_mode mode;
    uint64_t manifest_number; /* of the one in use */
    bool writes_synced;       /* whether to update SYNCED */
};

struct engine_dir_sizes {
    uint64_t disk_bytes; /* of all files */
    uint64_t manifest_bytes;
};

/* Blocks. LevelDB may be in use meanwhile. Returns 0, or a negative errno with *ret_error. */
int engine_sync_dir(const struct engine_sync_args *args, struct engine_dir_sizes *ret_sizes,
                    char **ret_error);

/* The number in a name such as 000012.log or MANIFEST-000004; 0 if the name has another form. */
uint64_t engine_file_number(const char *name, const char *prefix, const char *suffix);

#endif
