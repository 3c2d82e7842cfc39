/* Streams one member's snapshot into an open file or pipe. */
#ifndef CONCLAVE_CTL_SNAPSHOT_FETCH_H
#define CONCLAVE_CTL_SNAPSHOT_FETCH_H

#include <stdint.h>

struct ctl;
struct grpc_channel;

struct snapshot_target {
    int fd;
    const char *path;        /* for messages */
    uint64_t free_bytes_min; /* the transfer stops before it leaves less on the file system */
};

/* Returns NULL once the file is complete and synced, or else the reason. *ret_version is the
 * server's, or NULL. The caller frees both. Only an explicit --command-timeout limits the time. */
char *snapshot_fetch(struct ctl *c, struct grpc_channel *channel,
                     const struct snapshot_target *target, char **ret_version);

#endif
