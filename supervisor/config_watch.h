/*
 * Notices changes of the configuration file, for watch-config. It compares contents, because
 * Kubernetes swaps a link to a directory, and an editor may keep the file or replace it.
 */
#ifndef CONCLAVE_SUPERVISOR_CONFIG_WATCH_H
#define CONCLAVE_SUPERVISOR_CONFIG_WATCH_H

#include <stdbool.h>
#include <stdint.h>

/* Zero at first. The file may have changed since the start, so its first contents count as new. */
struct config_watch {
    uint64_t seen, loaded; /* digests */
};

/* True once for new contents, when two calls in a row have read them: a file that is being written
 * may be valid and still lack settings. */
bool config_watch_poll(struct config_watch *w, const char *path);

#endif
