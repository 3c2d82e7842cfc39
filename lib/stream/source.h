/*
 * Blocking streams of bytes that are read from front to back. A filter is a source that reads
 * another, so a chain of them needs no thread, temporary file or more than a buffer of memory.
 * A source reports its end only if the data is complete. One thread uses a source at a time.
 */
#ifndef CONCLAVE_STREAM_SOURCE_H
#define CONCLAVE_STREAM_SOURCE_H

#include <stdbool.h>
#include <sys/types.h>
#include "lib/util/buf.h"

enum io_code {
    IO_OK,
    IO_FAILED,    /* repeating does not help until somebody removes the cause */
    IO_TRANSIENT, /* unreachable, throttled, stalled, full or not mounted: try again later */
    IO_NOT_FOUND, /* of a file or an object; a missing bucket or mount is not this */
    IO_DENIED,    /* wrong or missing credentials, permissions or decryption key */
    IO_CORRUPT,   /* the data is truncated, altered, or in another format */
    IO_CANCELLED,
};

struct io_error {
    enum io_code code;
    char text[1024]; /* for people; never contains a secret */
};

/* Returns -1, as do all functions that fill an io_error. The arguments may refer to e->text. */
int io_fail(struct io_error *e, enum io_code code, const char *format, ...) PRINTF_LIKE(3, 4);
/* "WHAT: text of errno value `error`", with a code that suits it. */
int io_fail_errno(struct io_error *e, int error, const char *what);

enum { SOURCE_CHUNK_BYTES = 128 << 10 }; /* a good size to read */

/* An implementation embeds this, and zeroes `ahead`. */
struct source {
    /* Returns 1 to `len` bytes, 0 at the end (also when called again), or -1. */
    ssize_t (*read)(struct source *s, void *to, size_t len, struct io_error *e);
    void (*free)(struct source *s);
    struct buf ahead; /* what source_peek has read */
};

struct source *source_of_bytes(struct bytes data); /* borrows the data */
struct source *source_of_fd(int fd);               /* owns it, and reads from its position */
/* A file, a pipe, or "-" for standard input, which must not be a terminal. NULL on failure. */
struct source *source_open(const char *path, struct io_error *e);
void source_free(struct source *s);   /* NULL is fine; a filter frees its input too */
void source_freep(struct source **s); /* for CLEANUP */

/* As `read` above. After -1 a source can only be freed. Errors do not name the file. */
ssize_t source_read(struct source *s, void *to, size_t len, struct io_error *e);
/* Appends until `to` has `len` bytes or the source ends. Returns 0 or -1. */
int source_fill(struct source *s, struct buf *to, size_t len, struct io_error *e);
/* Shows the next `len` bytes, or fewer at the end, without consuming them. They are valid until
 * the next call. Returns 0 or -1. */
int source_peek(struct source *s, size_t len, struct bytes *ret, struct io_error *e);
/* Appends the rest; more than `bytes_max` are IO_CORRUPT. Returns 0 or -1. */
int source_read_all(struct source *s, size_t bytes_max, struct buf *to, struct io_error *e);
/* Writes the rest to `fd` (-1: nowhere), which errors call `name`. No fsync. Returns 0 or -1. */
int source_copy(struct source *s, int fd, const char *name, struct io_error *e);

#endif
