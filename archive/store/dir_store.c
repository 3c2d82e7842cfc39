/*
 * Objects as the files of a directory, which several hosts may have mounted. A put writes a hidden
 * file and renames it. Each call opens the directory once, checks the marker, and works relative to
 * that descriptor, so an unmount cannot redirect it to the disk underneath.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <mntent.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include "archive/store/backend.h"
#include "lib/datadir/names.h"
#include "lib/offsite/settings.h"
#include "lib/stream/owner.h"
#include "lib/stream/plain_file.h"
#include "lib/util/fs/gentle_io.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

#define PARTIAL ".partial-"
enum { WRITE_BYTES = 4 << 20, RENAME_ATTEMPTS = 5, READ_ATTEMPTS = 2 };

struct dir_store {
    struct store store;
    char *marker;
};

static int open_directory(int at, const char *path)
{
    return owner_open(at, path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
}

static int open_root(struct store *s, struct io_error *e)
{
    const char *marker = CONTAINER_OF(s, struct dir_store, store)->marker;
    int root = open_directory(AT_FDCWD, s->location), error;
    struct stat st;

    if (root < 0 && errno == ENOENT)
        return io_fail(e, IO_TRANSIENT, "the directory does not exist; is it mounted?");
    if (root < 0)
        return io_fail_errno(e, errno, "open");
    if (marker == NULL || owner_stat(root, marker, &st) == 0)
        return root;
    error = errno;
    close(root);
    if (error == ENOENT)
        return io_fail(e, IO_TRANSIENT, "the directory has no file %s; is it mounted?", marker);
    return io_fail_errno(e, error, marker);
}

/* Root changes a location as the user who set it up, so that NFS permits it and the service can read
 * the result. The directory itself may be anybody's. */
static struct owner_scope become_writer(int root)
{
    CLEANUP(closep) int fd = -1;
    struct stat dir, marker;

    if (root >= 0 && geteuid() == 0)
        fd = owner_open(root, OFFSITE_MARKER, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &marker) != 0 || fstat(root, &dir) != 0 || marker.st_uid == 0)
        return (struct owner_scope){0};
    return owner_enter(marker.st_uid, dir.st_mode & S_IWGRP ? dir.st_gid : marker.st_gid);
}

/* Some network file systems cannot sync a directory; their servers do that by themselves. */
static int sync_directory(int at, const char *path)
{
    CLEANUP(closep) int fd = open_directory(at, path);

    return fd >= 0 && (fsync(fd) == 0 || errno == EINVAL) ? 0 : -errno;
}

/* Returns the longest mount point in `table` that contains `path`, or "". free() */
static char *find_mount(const char *table, const char *path)
{
    FILE *file = setmntent(table, "re");
    char *found = xstrdup(""), line[4096];
    struct mntent m;

    while (file != NULL && getmntent_r(file, &m, line, sizeof(line)) != NULL) {
        CLEANUP(freep) char *point = m.mnt_dir[0] == '/' ? realpath(m.mnt_dir, NULL) : NULL;
        size_t len = point != NULL ? strlen(point) : 0;

        if (len > MAX(strlen(found), 1) && starts_with(path, point) &&
            (path[len] == '/' || path[len] == '\0')) {
            free(found);
            found = TAKE(point);
        }
    }
    if (file != NULL)
        endmntent(file);
    return found;
}

static int check_mounted(const char *path, struct io_error *e)
{
    CLEANUP(freep) char *wanted = find_mount("/etc/fstab", path);
    CLEANUP(freep) char *mounted = find_mount("/proc/self/mounts", path);

    if (strlen(wanted) > strlen(mounted))
        return io_fail(e, IO_TRANSIENT, "%s is in /etc/fstab, but is not mounted", wanted);
    return 0;
}

static int dir_create(struct store *s, struct io_error *e)
{
    CLEANUP(freep) char *copy = xstrdup(s->location);
    CLEANUP(freep) char *path = realpath(s->location, NULL);
    const char *parent = dirname(copy);
    int r;

    if (path != NULL)
        return check_mounted(path, e);
    path = realpath(parent, NULL);
    if (path == NULL && errno == ENOENT)
        return io_fail(e, IO_TRANSIENT, "%s does not exist; is it mounted?", parent);
    if (path == NULL)
        return io_fail_errno(e, errno, parent);
    if (check_mounted(path, e) < 0)
        return -1;
    r = mkdir(s->location, 0700) == 0 || errno == EEXIST ? sync_directory(AT_FDCWD, path) : -errno;
    return r < 0 ? io_fail_errno(e, -r, "mkdir") : 0;
}

/* The mode of new directories. Objects are private, unless the group may write to the location, as
 * it must if the hosts have different user IDs. */
static mode_t directory_mode(int root)
{
    struct stat st;

    return fstat(root, &st) == 0 && (st.st_mode & S_IWGRP) && !(st.st_mode & S_IWOTH)
               ? st.st_mode & 02770
               : 0700;
}

/* Returns a descriptor, or -1. */
static int create_partial(int root, char **ret_name, struct io_error *e)
{
    uint64_t random;
    int fd;

    if (getrandom(&random, sizeof(random), 0) != sizeof(random))
        return io_fail_errno(e, errno, "getrandom");
    *ret_name = xasprintf(PARTIAL "%016" PRIx64, random);
    fd = openat(root, *ret_name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return io_fail_errno(e, errno, "create");
    fchmod(fd, directory_mode(root) & 0660); /* Not every file system has modes. */
    return fd;
}

static int write_partial(int fd, struct source *data, struct io_error *e)
{
    CLEANUP(buf_fini) struct buf chunk = BUF_INIT;
    uint64_t offset = 0;
    int r;

    do {
        buf_clear(&chunk);
        if (source_fill(data, &chunk, WRITE_BYTES, e) < 0)
            return -1;
        r = plain_file_append(fd, buf_bytes(&chunk));
        if (r == 0 && chunk.len == WRITE_BYTES)
            r = gentle_write_back(fd, offset, chunk.len);
        offset += chunk.len;
    } while (r == 0 && chunk.len == WRITE_BYTES);
    if (r == 0 && fsync(fd) != 0)
        r = -errno;
    /* A later verification then reads the medium. */
    posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
    return r < 0 ? io_fail_errno(e, -r, "write") : 0;
}

/* Cuts the last component off `path`; false if there is only one. */
static bool go_up(char *path)
{
    char *slash = strrchr(path, '/');

    if (slash != NULL)
        *slash = '\0';
    return slash != NULL;
}

static int move_in(int root, const char *partial, const char *name)
{
    CLEANUP(freep) char *path = xstrdup(name);
    mode_t mode = directory_mode(root);

    for (char *slash = path; (slash = strchr(slash, '/')) != NULL; *slash++ = '/') {
        *slash = '\0';
        /* The service may not ask for the setgid bit. It inherits it, and its umask suits a group. */
        if (mkdirat(root, path, mode & 0777) != 0) {
            if (errno != EEXIST)
                return -errno;
        } else if (fchmodat(root, path, mode, 0) != 0) {
            continue; /* Not every file system has modes. */
        }
    }
    return renameat(root, partial, root, name) == 0 ? 0 : -errno;
}

static int commit(int root, const char *partial, const char *name, struct io_error *e)
{
    CLEANUP(freep) char *path = xstrdup(name);
    int r = -ENOENT;

    /* Another host's deletion removes a directory that it finds empty. */
    for (int i = 0; r == -ENOENT && i < RENAME_ATTEMPTS; i++)
        r = move_in(root, partial, name);
    while (r == 0 && go_up(path))
        r = sync_directory(root, path);
    if (r == 0)
        r = sync_directory(root, ".");
    if (r == -ENOENT)
        return io_fail(e, IO_TRANSIENT, "the file was removed while it was written");
    return r < 0 ? io_fail_errno(e, -r, "rename") : 0;
}

static int dir_put(struct store *s, const char *name, struct source *data, struct io_error *e)
{
    CLEANUP(closep) int root = open_root(s, e);
    CLEANUP(owner_leave) struct owner_scope writer __attribute__((unused)) = become_writer(root);
    CLEANUP(freep) char *partial = NULL;
    int r, fd = root >= 0 ? create_partial(root, &partial, e) : -1;

    if (fd < 0)
        return -1;
    r = write_partial(fd, data, e);
    if (close(fd) != 0 && r == 0)
        r = io_fail_errno(e, errno, "close");
    if (r == 0)
        r = commit(root, partial, name, e);
    if (r < 0)
        unlinkat(root, partial, 0);
    return r;
}

struct file_source {
    struct source source;
    int fd;
};

/* A soft mount also reports an absent server with EIO. The file is to blame only if the error recurs
 * while statvfs, which asks the server, succeeds. */
static ssize_t read_file(struct source *s, void *to, size_t len, struct io_error *e)
{
    int fd = CONTAINER_OF(s, struct file_source, source)->fd;
    struct statvfs fs;

    for (int i = 0; i < READ_ATTEMPTS; i++) {
        ssize_t n = TEMP_FAILURE_RETRY(read(fd, to, len));
        int error = errno;

        if (n >= 0)
            return n;
        io_fail_errno(e, error, "read");
        if ((error != EIO && error != EBADMSG && error != EUCLEAN) || fstatvfs(fd, &fs) != 0)
            return -1;
    }
    e->code = IO_CORRUPT;
    return -1;
}

static void free_file(struct source *s)
{
    struct file_source *f = CONTAINER_OF(s, struct file_source, source);

    close(f->fd);
    free(f);
}

static struct source *dir_get(struct store *s, const char *name, struct io_error *e)
{
    CLEANUP(closep) int root = open_root(s, e);
    int fd = root >= 0 ? owner_open(root, name, O_RDONLY | O_NOCTTY | O_CLOEXEC) : -1;
    const struct file_source file = {{.read = read_file, .free = free_file}, fd};

    if (root >= 0 && fd < 0)
        io_fail_errno(e, errno, "open");
    return fd >= 0 ? xmemdup(&file, sizeof(file)) : NULL;
}

static int dir_remove(struct store *s, const char *name, struct io_error *e)
{
    CLEANUP(closep) int root = open_root(s, e);
    CLEANUP(owner_leave) struct owner_scope writer __attribute__((unused)) = become_writer(root);
    CLEANUP(freep) char *path = xstrdup(name);

    if (root < 0)
        return -1;
    if (unlinkat(root, name, 0) != 0 && errno != ENOENT)
        return io_fail_errno(e, errno, "unlink");
    while (go_up(path) && unlinkat(root, path, AT_REMOVEDIR) == 0)
        continue;
    return 0;
}

/* The entries of one directory, as object names. Those of directories end with a slash, which sorts
 * them where their objects belong. */
struct entries {
    char **names;
    size_t count;
};

static void entries_fini(struct entries *l)
{
    for (size_t i = 0; i < l->count; i++)
        free(l->names[i]);
    free(l->names);
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

static bool is_directory(DIR *dir, const struct dirent *d)
{
    CLEANUP(closep) int fd = -1;

    if (d->d_type != DT_UNKNOWN)
        return d->d_type == DT_DIR;
    fd = owner_open(dirfd(dir), d->d_name, O_PATH | O_NOFOLLOW | O_DIRECTORY | O_CLOEXEC);
    return fd >= 0;
}

/* Whether the object, or one in the directory, can be in the listing. */
static bool is_wanted(const struct store_listing *l, const char *name)
{
    return starts_with(name, l->prefix) ||
           (name[strlen(name) - 1] == '/' && starts_with(l->prefix, name));
}

/* `path` is "" or ends with a slash. A directory that has just been removed is empty. */
static int read_entries(int root, const char *path, const struct store_listing *l,
                        struct entries *ret, struct io_error *e)
{
    int error, fd = open_directory(root, *path != '\0' ? path : ".");
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    const struct dirent *d;

    while (dir != NULL && (errno = 0, d = readdir(dir)) != NULL) {
        char *name = xasprintf("%s%s%s", path, d->d_name, is_directory(dir, d) ? "/" : "");

        if (!is_wanted(l, name)) {
            free(name);
            continue;
        }
        if ((ret->count & (ret->count + 1)) == 0)
            ret->names = xreallocarray(ret->names, 2 * ret->count + 1, sizeof(char *));
        ret->names[ret->count++] = name;
    }
    error = errno;
    if (dir != NULL)
        closedir(dir);
    else
        closep(&fd);
    if (ret->count > 1)
        qsort(ret->names, ret->count, sizeof(char *), compare_names);
    return error == 0 || error == ENOENT ? 0 : io_fail_errno(e, error, *path ? path : "read");
}

/* Returns 1 if the visitor has ended the listing. */
static int walk(struct store *s, int root, const char *path, const struct store_listing *l,
                struct io_error *e)
{
    CLEANUP(entries_fini) struct entries entries = {0};
    int r = read_entries(root, path, l, &entries, e);

    for (size_t i = 0; r == 0 && i < entries.count; i++) {
        struct store_object o = {.name = entries.names[i]};
        struct stat st;

        if (store_check_cancel(s->cancel, e) < 0)
            return -1;
        if (o.name[strlen(path)] == '.' || strcmp(o.name, DATA_LOST_FOUND "/") == 0)
            continue;
        if (o.name[strlen(o.name) - 1] == '/') {
            r = walk(s, root, o.name, l, e);
        } else if (owner_stat(root, o.name, &st) != 0) {
            r = errno == ENOENT ? 0 : io_fail_errno(e, errno, o.name);
        } else if (S_ISREG(st.st_mode)) {
            o.bytes = (uint64_t)st.st_size;
            o.modified_ms = (int64_t)st.st_mtim.tv_sec * 1000 + st.st_mtim.tv_nsec / 1000000;
            r = l->visit(l->user, &o) ? 0 : 1;
        }
    }
    return r;
}

static int dir_list(struct store *s, const struct store_listing *l, struct io_error *e)
{
    CLEANUP(closep) int root = open_root(s, e);

    return root < 0 || walk(s, root, "", l, e) < 0 ? -1 : 0;
}

/* A file server stamps files by its own clock. */
static int read_clock(int root, time_t *ret, struct io_error *e)
{
    CLEANUP(freep) char *name = NULL;
    int r, fd = create_partial(root, &name, e);
    struct stat st;

    if (fd < 0)
        return -1;
    r = fstat(fd, &st) == 0 ? 0 : io_fail_errno(e, errno, "stat");
    close(fd);
    unlinkat(root, name, 0);
    if (r == 0)
        *ret = st.st_mtime;
    return r;
}

static int dir_clean(struct store *s, const char *prefix, unsigned int age_s, struct io_error *e)
{
    const struct store_listing partials = {.prefix = PARTIAL};
    CLEANUP(closep) int root = open_root(s, e);
    CLEANUP(owner_leave) struct owner_scope writer __attribute__((unused)) = become_writer(root);
    CLEANUP(entries_fini) struct entries entries = {0};
    time_t now = 0;
    struct stat st;

    (void)prefix; /* Only this program makes such files. */
    if (root < 0 || read_entries(root, "", &partials, &entries, e) < 0 ||
        (entries.count > 0 && read_clock(root, &now, e) < 0))
        return -1;
    for (size_t i = 0; i < entries.count; i++)
        if (fstatat(root, entries.names[i], &st, 0) == 0 && now - st.st_mtime >= (time_t)age_s &&
            unlinkat(root, entries.names[i], 0) != 0 && errno != ENOENT)
            return io_fail_errno(e, errno, entries.names[i]);
    return 0;
}

static void dir_free(struct store *s)
{
    struct dir_store *d = CONTAINER_OF(s, struct dir_store, store);

    free(d->marker);
    free(d);
}

struct store *dir_store_open(const struct store_options *o)
{
    static const struct store_backend backend = {dir_create, dir_put,   dir_get,  dir_remove,
                                                 dir_list,   dir_clean, dir_free, NULL};
    struct dir_store *d = xcalloc(1, sizeof(*d));

    d->store.backend = &backend;
    d->marker = store_is_given(o->marker) ? xstrdup(o->marker) : NULL;
    return &d->store;
}
