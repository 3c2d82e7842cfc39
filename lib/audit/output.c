/* See output.h. */
#include "lib/audit/output.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "lib/audit/target.h"
#include "lib/log/log_pump.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

void audit_output_init(struct audit_output *o, const char *path, bool syncs)
{
    *o = (struct audit_output){
        .path = path != NULL ? xstrdup(path) : NULL, .fd = -1, .syncs = syncs};
}

void audit_output_fini(struct audit_output *o)
{
    if (o->journal.is_journal)
        log_output_close(&o->journal);
    closep(&o->fd);
    buf_fini(&o->entry);
    free(o->path);
}

static void advance(struct bytes *lines, size_t len)
{
    *lines = bytes_of(lines->data + len, lines->len - len);
}

/* The length of the whole lines among the first `len` bytes. */
static size_t whole_lines(const uint8_t *data, size_t len)
{
    const uint8_t *end = memrchr(data, '\n', len);

    return end != NULL ? (size_t)(end + 1 - data) : 0;
}

static size_t first_line(struct bytes lines)
{
    return (size_t)((const uint8_t *)memchr(lines.data, '\n', lines.len) + 1 - lines.data);
}

/* ---- the journal ---- */

static int write_entries(struct audit_output *o, struct bytes *lines)
{
    int r = o->journal.is_journal ? 0 : log_output_open_journal(&o->journal);

    while (r == 0 && lines->len != 0) {
        size_t len = first_line(*lines);

        buf_clear(&o->entry);
        buf_append_bytes(&o->entry,
                         BYTES_LIT("SYSLOG_IDENTIFIER=conclave-audit\nPRIORITY=6\nMESSAGE="));
        buf_append(&o->entry, lines->data, len);
        o->journal.lost = 0; /* makes it report the cause of this failure */
        if (log_output_write(&o->journal, buf_bytes(&o->entry)))
            advance(lines, len);
        else
            r = -o->journal.why;
    }
    return r;
}

/* ---- a file ---- */

/* A process that was killed in the middle of a write leaves such a file. */
static bool ends_within_line(const struct audit_output *o)
{
    CLEANUP(closep) int fd = -1;
    char last;

    if (!S_ISREG(o->opened.st_mode) || o->opened.st_size == 0)
        return false;
    fd = open(o->path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    return fd >= 0 && pread(fd, &last, 1, o->opened.st_size - 1) == 1 && last != '\n';
}

int audit_output_reopen(struct audit_output *o)
{
    int fd;

    if (o->path == NULL)
        return 0;
    fd = log_file_open(o->path, AUDIT_FILE_MODE);
    if (fd < 0)
        return fd;
    closep(&o->fd);
    o->fd = fd;
    (void)fstat(fd, &o->opened);
    o->is_torn = ends_within_line(o);
    if (o->syncs && S_ISREG(o->opened.st_mode)) {
        CLEANUP(freep) char *copy = xstrdup(o->path);

        /* The file may be new. A directory that cannot be read cannot be synced either. */
        (void)tree_sync(dirname(copy));
    }
    return 0;
}

bool audit_output_is_low_on_space(const struct audit_output *o)
{
    struct statvfs fs;

    return o->fd >= 0 && S_ISREG(o->opened.st_mode) && fstatvfs(o->fd, &fs) == 0 &&
           fs.f_bavail < fs.f_blocks / 10 && (uint64_t)fs.f_bavail * fs.f_frsize < 1 << 30;
}

static bool is_deleted(const struct audit_output *o)
{
    struct stat st;

    return fstat(o->fd, &st) == 0 && st.st_nlink == 0;
}

/* Nobody signals this process if another one rotates a shared file, or if the file is deleted. A file
 * that is only renamed stays in use, because logrotate is about to create its successor. */
static bool is_replaced(const struct audit_output *o)
{
    struct stat st;

    if (stat(o->path, &st) == 0)
        return st.st_ino != o->opened.st_ino || st.st_dev != o->opened.st_dev;
    return is_deleted(o);
}

/* Takes back the last `len` bytes, unless another process has appended since. */
static bool take_back(const struct audit_output *o, size_t len)
{
    off_t end = lseek(o->fd, 0, SEEK_CUR);
    struct stat st;

    return fstat(o->fd, &st) == 0 && st.st_size == end && ftruncate(o->fd, end - (off_t)len) == 0;
}

static int append_to_file(struct audit_output *o, struct bytes *lines)
{
    ssize_t n;
    size_t whole;

    if (o->is_torn && write(o->fd, "\n", 1) < 0)
        return -errno;
    o->is_torn = false;
    n = write(o->fd, lines->data, lines->len);
    if (n < 0)
        return -errno;
    whole = whole_lines(lines->data, (size_t)n);
    o->is_torn = whole != (size_t)n && !take_back(o, (size_t)n - whole);
    /* The kernel may drop the pages of a failed sync, so the lines are written again. */
    if (o->syncs && whole != 0 && fdatasync(o->fd) < 0) {
        int error = errno;

        if (!o->is_torn)
            (void)take_back(o, whole);
        return -error;
    }
    advance(lines, whole);
    return lines->len == 0 ? 0 : -ENOSPC;
}

/* A pipe takes up to PIPE_BUF bytes whole or not at all. */
static int write_to_pipe(struct audit_output *o, struct bytes *lines)
{
    while (lines->len != 0) {
        size_t len = whole_lines(lines->data, MIN(lines->len, (size_t)PIPE_BUF));
        ssize_t n = write(o->fd, lines->data, len != 0 ? len : first_line(*lines));

        if (n < 0)
            return -errno;
        advance(lines, (size_t)n);
    }
    return 0;
}

int audit_output_write(struct audit_output *o, struct bytes *lines)
{
    int r = 0;

    if (o->path == NULL)
        return write_entries(o, lines);
    if (o->fd < 0 || is_replaced(o))
        r = audit_output_reopen(o);
    if (o->fd < 0 || (r < 0 && is_deleted(o)))
        return r;
    return S_ISREG(o->opened.st_mode) ? append_to_file(o, lines) : write_to_pipe(o, lines);
}
