/* Whether a member's disk is about to fill. */
#ifndef CONCLAVE_UTIL_DISK_SPACE_H
#define CONCLAVE_UTIL_DISK_SPACE_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/statvfs.h>

enum {
    /* Writes that are under way when a disk fills get no response, so proxies prefer other members
     * in advance. The WAL takes 64 MiB at a time. */
    DISK_SPACE_LOW_BYTES = 128 << 20,
    DISK_SPACE_FULL_BYTES = 16 << 20, /* The next table of the keyspace may not fit. */
};

/* A local file system answers from memory. An empty path, or one without figures, is never low. */
static inline bool disk_space_is_below(const char *dir, uint64_t bytes)
{
    struct statvfs fs;

    return statvfs(dir, &fs) == 0 && fs.f_blocks != 0 &&
           (uint64_t)fs.f_bavail * fs.f_frsize < bytes;
}

#endif
