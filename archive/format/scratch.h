/* A temporary file without a name, so that nothing is left of it however the process ends. */
#ifndef CONCLAVE_ARCHIVE_FORMAT_SCRATCH_H
#define CONCLAVE_ARCHIVE_FORMAT_SCRATCH_H

#include "lib/stream/source.h"

/* A zeroed one with `dir` set is empty. Functions that take an io_error return 0 or -1. */
struct scratch {
    const char *dir;    /* borrowed */
    uint64_t free_min;  /* writing fails if the file system has fewer bytes free */
    size_t memory_max;  /* so much is held before it is written; 0: 1 MiB */
    struct buf pending; /* the end of the content; callers append to it */
    uint64_t written;
    bool is_open;
    int fd;
    struct bytes map;
};

static inline uint64_t scratch_size(const struct scratch *s)
{
    return s->written + s->pending.len;
}

/* Writes what is pending, if that is worth a system call. */
int scratch_spill(struct scratch *s, struct io_error *e);
int scratch_append_source(struct scratch *s, struct source *in, struct io_error *e);
void scratch_truncate(struct scratch *s, uint64_t bytes);
/* The content, which is valid until the next change. */
int scratch_view(struct scratch *s, struct bytes *ret, struct io_error *e);
/* Makes the content a durable file with mode 0600 in `dir`, which replaces another at once. */
int scratch_save(struct scratch *s, const char *path, struct io_error *e);
void scratch_fini(struct scratch *s); /* leaves it empty and usable */

#endif
