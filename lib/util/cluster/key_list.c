/* Reads a file of revoked key IDs, and compares it with its copy. */
#include "lib/util/cluster/key_list.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"

enum { FILE_BYTES_MAX = 32 << 20, READ_BYTES = 16384, ATTEMPTS_MAX = 8 };

static int compare_lines(const void *a, const void *b)
{
    return memcmp(a, b, KEY_LIST_ID_CHARS);
}

void key_list_intersect(struct bytes lines, struct bytes others, struct buf *ret)
{
    CLEANUP(buf_fini) struct buf sorted = BUF_INIT;
    size_t count = others.len / KEY_LIST_LINE_BYTES;

    assert(lines.len % KEY_LIST_LINE_BYTES == 0);
    if (count == 0)
        return;
    if (bytes_eq(lines, others)) {
        buf_append_bytes(ret, lines);
        return;
    }
    buf_append_bytes(&sorted, others);
    qsort(sorted.data, count, KEY_LIST_LINE_BYTES, compare_lines);
    for (size_t at = 0; at < lines.len; at += KEY_LIST_LINE_BYTES)
        if (bsearch(lines.data + at, sorted.data, count, KEY_LIST_LINE_BYTES, compare_lines) !=
            NULL)
            buf_append(ret, lines.data + at, KEY_LIST_LINE_BYTES);
}

/* Appends a NUL byte, and leaves the file open. */
static int read_text(int parent_fd, const char *path, int *ret_fd, struct buf *ret)
{
    const int flags = O_RDONLY | O_NONBLOCK | O_CLOEXEC;
    ssize_t n;

    *ret_fd = parent_fd == AT_FDCWD ? open(path, flags)
                                    : openat(parent_fd, strrchr(path, '/') + 1, flags | O_NOFOLLOW);
    if (*ret_fd < 0)
        return -errno;
    while ((n = read(*ret_fd, buf_reserve(ret, READ_BYTES), READ_BYTES)) > 0) {
        ret->len += (size_t)n;
        if (ret->len > FILE_BYTES_MAX)
            return -EFBIG;
    }
    if (n < 0)
        return -errno;
    buf_append_u8(ret, '\0');
    return 0;
}

/* NUL bytes count as line ends, unless there are enough of them to have overwritten a key. */
static int read_lines(int parent_fd, const char *path, int *ret_fd, struct buf *ret,
                      char **ret_error)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    size_t number = 1, nuls = 0;
    int r = read_text(parent_fd, path, ret_fd, &text);

    buf_clear(ret);
    if (r < 0) {
        *ret_error = r == -ENOENT ? xasprintf("%s is missing", path)
                                  : xasprintf("%s: %s", path, strerror(-r));
        return r;
    }
    for (size_t at = 0; at < text.len; at++) {
        const char *line = (const char *)text.data + at;
        size_t length = strcspn(line, "\n");

        if (nuls == KEY_LIST_ID_CHARS ||
            (length > 0 &&
             (length != KEY_LIST_ID_CHARS || strspn(line, "0123456789abcdef") != length))) {
            *ret_error =
                xasprintf("%s:%zu: expected a key ID of 64 lowercase hex digits, so %s is corrupt",
                          path, number, path);
            return -EINVAL;
        }
        if (length > 0) {
            buf_append(ret, line, length);
            buf_append_u8(ret, '\n');
        }
        at += length;
        nuls += line[length] == '\0';
        number += line[length] == '\n';
    }
    return 0;
}

static int read_alone(const struct key_list_file *f, struct buf *ret, char **ret_error)
{
    CLEANUP(closep) int fd = -1;

    return read_lines(f->parent_fd, f->path, &fd, ret, ret_error);
}

/* The copy comes first, because it gains a key after the list. It loses one before the list, so a
 * difference counts only if the copy is still in place. */
static int read_with_copy(const struct key_list_file *f, struct buf *ret, char **ret_error)
{
    CLEANUP(freep) char *path = xasprintf("%s" KEY_LIST_COPY_SUFFIX, f->path), *why = NULL;
    CLEANUP(buf_fini) struct buf copy = BUF_INIT, common = BUF_INIT;
    CLEANUP(closep) int fd = -1;
    int r = read_lines(f->parent_fd, path, &fd, &copy, &why);

    /* A garbled copy is no reason to refuse the list, and its intact first lines still count. */
    if (r < 0 && r != -ENOENT && r != -EINVAL) {
        *ret_error = TAKE(why);
        return r;
    }
    r = read_alone(f, ret, ret_error);
    if (r < 0)
        return r;
    key_list_intersect(buf_bytes(&copy), buf_bytes(ret), &common);
    if (common.len == copy.len)
        return 0;
    if (file_is_displaced(fd, path)) {
        *ret_error = xasprintf("%s keeps changing", f->path);
        return -EAGAIN;
    }
    *ret_error = xasprintf("%s is corrupt: it lacks %zu of the keys in its copy", f->path,
                           (copy.len - common.len) / KEY_LIST_LINE_BYTES);
    return -EINVAL;
}

int key_list_read(const struct key_list_file *f, struct buf *ret, char **ret_error)
{
    CLEANUP(freep) char *why = NULL;
    int r = -EAGAIN;

    if (f->kind == KEY_LIST_ALONE)
        return read_alone(f, ret, ret_error);
    for (int i = 0; i < ATTEMPTS_MAX && r == -EAGAIN; i++) {
        free(TAKE(why));
        r = read_with_copy(f, ret, &why);
    }
    if (r == -EINVAL || r == -ENOENT)
        *ret_error =
            xasprintf("%s. " KEY_LIST_ADVICE
                      "; an empty list could admit removed hosts. If this error remains, "
                      "compare it with %s" KEY_LIST_COPY_SUFFIX " (docs/reference/files.md)",
                      why, f->path);
    else if (r < 0)
        *ret_error = TAKE(why);
    return r;
}
