/* Streams one member's snapshot into an open file or pipe. */
#ifndef CONCLAVE_CTL_SNAPSHOT_FETCH_H
#define CONCLAVE_CTL_SNAPSHOT_FETCH_H

#include <stdbool.h>
#include <stdint.h>

struct ctl;
struct grpc_channel;
struct incarnation;

/* A command that fetches a snapshot has these flags. The directories are those of rundir_open. */
#define SNAPSHOT_FETCH_FLAGS                                                                       \
    CTL_BOOL("allow-missing-v2",                                                                   \
             "accept a snapshot without the v2 data, if a migrated cluster withholds that"),       \
        CTL_STRING(                                                                                \
            "runtime-dir", "{/run/*,/run/user/*,/tmp,/dev/shm}",                                   \
            "glob for a local member's runtime-dir, whose token gives access to the v2 data")

struct snapshot_target {
    const char *endpoint;        /* of the channel */
    bool token_replaces_v2_user; /* without --user, if v2 authentication asks for one */
    int fd;
    const char *path;        /* for messages */
    uint64_t free_bytes_min; /* the transfer stops before it leaves less on the file system */
    /* May be NULL. It is called when a file begins, if the server announces its revision. */
    void (*on_revision)(void *user, int64_t revision, uint64_t file_bytes);
    void *user;
    struct incarnation *ret_incarnation; /* of the server that sends the file; may be NULL */
};

/* Returns NULL once the file is complete and synced, or else the reason. *ret_version is the
 * server's, or NULL. The caller frees both. Only an explicit --command-timeout limits the time,
 * once the server serves the call.
 * `ret_lacks_v2` may be NULL; only --allow-missing-v2 makes it true. */
char *snapshot_fetch(struct ctl *c, struct grpc_channel *channel,
                     const struct snapshot_target *target, char **ret_version, bool *ret_lacks_v2);

#endif
