/*
 * Opens every file, then lists the directory again. If the same files are there and only logs have
 * grown, the sizes belong together: LevelDB appends to one log at a time, and records every other
 * change in its MANIFEST.
 *
 * Files are copied, never linked. Recovery in the copy may reuse the name of a table that the
 * member is still writing, and would truncate the member's file through a hard link.
 */
#include "restore/dir_image.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/datadir/names.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    BLOCK_BYTES = 64 << 10,
    TAKE_ATTEMPTS = 200, /* an attempt only opens files, which is quick */
};

struct dir_image_file {
    char *name;
    int fd;
    struct stat st;
    struct buf content; /* of SYNCED, which is overwritten in place */
};

static bool matches(const char *pattern, const char *name)
{
    return fnmatch(pattern, name, 0) == 0;
}

/* LevelDB's text log and unfinished files are of no use, and are truncated at any time. */
static int is_wanted(const struct dirent *entry)
{
    return !matches(".*", entry->d_name) && !matches("LOG*", entry->d_name) &&
           !matches("*.tmp", entry->d_name);
}

/* SYNCED comes first, so that it promises no more bytes than the other files are seen to have. */
static int compare_names(const struct dirent **a, const struct dirent **b)
{
    int order = matches(DATA_SYNCED, (*b)->d_name) - matches(DATA_SYNCED, (*a)->d_name);

    return order != 0 ? order : strcmp((*a)->d_name, (*b)->d_name);
}

static int read_exactly(int fd, void *to, size_t len, off_t offset)
{
    ssize_t n = pread(fd, to, len, offset);

    return n < 0 ? -errno : (size_t)n < len ? -EAGAIN : 0;
}

static int open_file(struct dir_image *image, size_t position, int dir_fd, const char *name)
{
    struct dir_image_file *f;

    image->files = xreallocarray(image->files, image->count + 1, sizeof(*f));
    f = &image->files[image->count++];
    *f = (struct dir_image_file){.name = xstrdup(name), .content = BUF_INIT};
    f->fd = openat(dir_fd, name, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (f->fd < 0 || fstat(f->fd, &f->st) != 0)
        return errno == ENOENT ? -EAGAIN : -errno;
    /* The daemons shrink a file that they remove, unless it is locked. */
    if (!matches("LOCK", name))
        (void)flock(f->fd, LOCK_SH | LOCK_NB);
    if (!matches(DATA_SYNCED, name) || !S_ISREG(f->st.st_mode))
        return 0;
    buf_reserve(&f->content, BLOCK_BYTES);
    f->content.len = (size_t)MIN(f->st.st_size, (off_t)BLOCK_BYTES);
    return read_exactly(f->fd, f->content.data, f->content.len, 0);
}

static int check_file(struct dir_image *image, size_t position, int dir_fd, const char *name)
{
    const struct dir_image_file *f = position < image->count ? &image->files[position] : NULL;
    struct stat now;

    if (f == NULL || strcmp(f->name, name) != 0 || fstatat(dir_fd, name, &now, 0) != 0 ||
        now.st_ino != f->st.st_ino)
        return -EAGAIN;
    return matches("MANIFEST-*", name) && now.st_size != f->st.st_size ? -EAGAIN : 0;
}

/* Logs are measured once all files are open, because a checkpoint needs the log up to its index. */
static int measure_logs(struct dir_image *image)
{
    for (size_t i = 0; i < image->count; i++) {
        struct dir_image_file *f = &image->files[i];

        if (matches("*.log", f->name) && fstat(f->fd, &f->st) != 0)
            return -errno;
    }
    return 0;
}

static int visit_files(struct dir_image *image, int dir_fd,
                       int (*visit)(struct dir_image *, size_t, int, const char *))
{
    struct dirent **entries;
    int count = scandirat(dir_fd, ".", &entries, is_wanted, compare_names), r = 0;

    if (count < 0)
        return -errno;
    for (int i = 0; i < count; i++) {
        if (r == 0)
            r = visit(image, (size_t)i, dir_fd, entries[i]->d_name);
        free(entries[i]);
    }
    free(entries);
    return r == 0 && (size_t)count != image->count ? -EAGAIN : r;
}

int dir_image_take(struct dir_image *image, const char *dir)
{
    int r = -EAGAIN;

    for (int attempt = 0; r == -EAGAIN && attempt < TAKE_ATTEMPTS; attempt++) {
        CLEANUP(closep) int dir_fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

        if (dir_fd < 0)
            return -errno;
        dir_image_fini(image);
        r = visit_files(image, dir_fd, open_file);
        if (r == 0)
            r = measure_logs(image);
        if (r == 0)
            r = visit_files(image, dir_fd, check_file);
    }
    return r;
}

static bool is_zero(const char *data, size_t len)
{
    return data[0] == 0 && memcmp(data, data + 1, len - 1) == 0;
}

/* From the end to the start: a WAL segment is preallocated and filled in place, so a forward copy
 * that the writer overtakes would have a hole before later records, which is corruption. */
static int copy_file(const struct dir_image_file *f, int to_dir)
{
    CLEANUP(closep) int to = openat(to_dir, f->name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    CLEANUP(freep) char *block = xmalloc(BLOCK_BYTES);
    off_t at = f->st.st_size;
    int r = 0;

    if (to < 0)
        return -errno;
    if (f->content.len > 0)
        return file_write_all(to, buf_bytes(&f->content));
    if (ftruncate(to, at) != 0)
        return -errno;
    while (r == 0 && at > 0) {
        size_t len = (size_t)((at - 1) % BLOCK_BYTES) + 1;

        at -= (off_t)len;
        r = read_exactly(f->fd, block, len, at);
        if (r == 0 && !is_zero(block, len))
            r = lseek(to, at, SEEK_SET) < 0 ? -errno : file_write_all(to, bytes_of(block, len));
    }
    return r;
}

int dir_image_copy(const struct dir_image *image, const char *to)
{
    CLEANUP(closep)
    int to_fd = mkdir(to, 0700) == 0 ? open(to, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    int r = to_fd >= 0 ? 0 : -errno;

    for (size_t i = 0; r == 0 && i < image->count; i++)
        if (S_ISREG(image->files[i].st.st_mode))
            r = copy_file(&image->files[i], to_fd);
    return r;
}

void dir_image_fini(struct dir_image *image)
{
    for (size_t i = 0; i < image->count; i++) {
        free(image->files[i].name);
        closep(&image->files[i].fd);
        buf_fini(&image->files[i].content);
    }
    free(image->files);
    *image = (struct dir_image){0};
}
