/* See source.h. */
#include "lib/stream/source.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "lib/stream/owner.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/text/go_text.h"
#include "lib/util/xmalloc.h"

int io_fail(struct io_error *e, enum io_code code, const char *format, ...)
{
    char text[sizeof(e->text)] = "";
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof(text), format, args);
    va_end(args);
    memcpy(e->text, text, sizeof(text));
    e->code = code;
    return -1;
}

static enum io_code code_of_errno(int error)
{
    switch (error) {
    case ENOENT:
        return IO_NOT_FOUND;
    case EACCES:
    case EPERM:
    case EROFS:
        return IO_DENIED;
    case EINVAL:
    case EISDIR:
    case ELOOP:
    case ENAMETOOLONG:
    case ENOTDIR:
        return IO_FAILED;
    default: /* network file systems have many ways to say that their server is away */
        return IO_TRANSIENT;
    }
}

int io_fail_errno(struct io_error *e, int error, const char *what)
{
    CLEANUP(freep) char *text = go_text_errno(error);

    return io_fail(e, code_of_errno(error), "%s: %s", what, text);
}

struct plain_source {
    struct source source;
    struct bytes rest;
    int fd;
};

static ssize_t read_bytes(struct source *s, void *to, size_t len, struct io_error *e)
{
    struct plain_source *p = CONTAINER_OF(s, struct plain_source, source);

    (void)e;
    len = MIN(len, p->rest.len);
    if (len != 0) {
        memcpy(to, p->rest.data, len);
        p->rest = bytes_of(p->rest.data + len, p->rest.len - len);
    }
    return (ssize_t)len;
}

static ssize_t read_fd(struct source *s, void *to, size_t len, struct io_error *e)
{
    struct pollfd p = {.fd = CONTAINER_OF(s, struct plain_source, source)->fd, .events = POLLIN};
    ssize_t n;

    /* An inherited descriptor may be non-blocking. */
    while ((n = TEMP_FAILURE_RETRY(read(p.fd, to, len))) < 0 && errno == EAGAIN)
        poll(&p, 1, -1);
    return n < 0 ? io_fail_errno(e, errno, "read") : n;
}

static void free_plain(struct source *s)
{
    struct plain_source *p = CONTAINER_OF(s, struct plain_source, source);

    closep(&p->fd);
    free(p);
}

struct source *source_of_bytes(struct bytes data)
{
    struct plain_source p = {{.read = read_bytes, .free = free_plain}, .rest = data, .fd = -1};

    return xmemdup(&p, sizeof(p));
}

struct source *source_of_fd(int fd)
{
    struct plain_source p = {{.read = read_fd, .free = free_plain}, .fd = fd};

    return xmemdup(&p, sizeof(p));
}

struct source *source_open(const char *path, struct io_error *e)
{
    int fd = strcmp(path, "-") == 0 ? fcntl(STDIN_FILENO, F_DUPFD_CLOEXEC, 3)
                                    : owner_open(AT_FDCWD, path, O_RDONLY | O_NOCTTY | O_CLOEXEC);

    if (fd < 0) {
        io_fail_errno(e, errno, "open");
        return NULL;
    }
    if (isatty(fd)) {
        close(fd);
        io_fail(e, IO_FAILED, "the input is a terminal; name a file or use a pipe");
        return NULL;
    }
    return source_of_fd(fd);
}

void source_free(struct source *s)
{
    if (s == NULL)
        return;
    buf_fini(&s->ahead);
    s->free(s);
}

void source_freep(struct source **s)
{
    source_free(*s);
}

ssize_t source_read(struct source *s, void *to, size_t len, struct io_error *e)
{
    assert(len > 0);
    if (s->ahead.len == 0)
        return s->read(s, to, len, e);
    len = MIN(len, s->ahead.len);
    memcpy(to, s->ahead.data, len);
    buf_consume(&s->ahead, len);
    return (ssize_t)len;
}

int source_fill(struct source *s, struct buf *to, size_t len, struct io_error *e)
{
    while (to->len < len) {
        size_t step = MIN(len - to->len, (size_t)SOURCE_CHUNK_BYTES);
        ssize_t n = source_read(s, buf_reserve(to, step), step, e);

        if (n <= 0)
            return (int)n;
        to->len += (size_t)n;
    }
    return 0;
}

int source_peek(struct source *s, size_t len, struct bytes *ret, struct io_error *e)
{
    struct buf ahead = s->ahead;
    int r;

    s->ahead = BUF_INIT;
    r = source_fill(s, &ahead, len, e);
    s->ahead = ahead;
    if (r == 0)
        *ret = bytes_of(ahead.data, MIN(ahead.len, len));
    return r;
}

int source_read_all(struct source *s, size_t bytes_max, struct buf *to, struct io_error *e)
{
    size_t start = to->len;

    if (source_fill(s, to, start + MIN(bytes_max, SIZE_MAX / 2) + 1, e) < 0)
        return -1;
    if (to->len - start > bytes_max)
        return io_fail(e, IO_CORRUPT, "the data is larger than %zu bytes", bytes_max);
    return 0;
}

int source_copy(struct source *s, int fd, const char *name, struct io_error *e)
{
    CLEANUP(freep) uint8_t *chunk = xmalloc(SOURCE_CHUNK_BYTES);
    ssize_t n;

    while ((n = source_read(s, chunk, SOURCE_CHUNK_BYTES, e)) > 0) {
        int r = fd >= 0 ? file_write_all(fd, bytes_of(chunk, (size_t)n)) : 0;

        if (r < 0)
            return io_fail_errno(e, -r, name);
    }
    return (int)n;
}
