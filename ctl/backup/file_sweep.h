/* Computes the SHA-256 of a mapped file in step with a walk over it, so that both share one read. */
#ifndef CONCLAVE_CTL_FILE_SWEEP_H
#define CONCLAVE_CTL_FILE_SWEEP_H

#include "ctl/print/ctl_progress.h"
#include "lib/util/hash/sha256.h"

struct file_sweep {
    struct bytes image; /* a mapping from the start of the file */
    int fd;             /* of that file, to drop it from the page cache; or -1 */
    struct sha256 *sha256;
    size_t hashed, dropped;
    bool has_jumped;
    struct ctl_progress progress;
};

/* Borrows the image, the descriptor, and the name that the progress lines show. */
void file_sweep_init(struct file_sweep *s, struct bytes image, int fd, const char *name);
/* The walk has come to this part of the image. It may go anywhere, which costs only time. */
void file_sweep_reach(struct file_sweep *s, struct bytes part);
/* Hashes the rest, and releases the sweep. */
void file_sweep_end(struct file_sweep *s, uint8_t ret[SHA256_BYTES]);

#endif
