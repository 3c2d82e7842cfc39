/*
 * Syncs every log and the MANIFEST, then the directory, then SYNCED. A log that disappears meanwhile
 * had its content synced in a table before.
 */
#include "stored/engine/engine_sync.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/datadir/names.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/fs/gentle_io.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    SYNCED_VERSION = 1,
    INFO_LOG_BYTES_MAX = 1 << 20,
};

/* Smaller than a sector, so it is overwritten in place. */
struct synced_file {
    uint32_t crc; /* of the rest */
    uint32_t version;
    struct engine_synced synced;
};

struct sync_pass {
    const struct engine_sync_args *args;
    int dir_fd;
    struct synced_file file;
    size_t log_count;
    uint64_t disk_bytes;
};

static uint32_t crc_of(const struct synced_file *file)
{
    return crc32c(0, (const char *)file + sizeof(file->crc), sizeof(*file) - sizeof(file->crc));
}

bool engine_synced_read(const char *dir, struct engine_synced *ret)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_SYNCED, dir);
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    struct synced_file file;

    if (fd < 0 || read(fd, &file, sizeof(file)) != sizeof(file) || file.crc != crc_of(&file) ||
        file.version != SYNCED_VERSION)
        return false;
    *ret = file.synced;
    return true;
}

int engine_synced_remove(const char *dir)
{
    CLEANUP(closep) int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (fd < 0 || (unlinkat(fd, DATA_SYNCED, 0) != 0 && errno != ENOENT))
        return -errno;
    return fsync(fd) == 0 ? 0 : -errno;
}

uint64_t engine_file_number(const char *name, const char *prefix, const char *suffix)
{
    const char *digits = name + strlen(prefix);

    if (strncmp(name, prefix, strlen(prefix)) != 0 ||
        strcmp(digits + strspn(digits, "0123456789"), suffix) != 0)
        return 0;
    return strtoull(digits, NULL, 10);
}

static int sync_file(const struct sync_pass *p, const char *name, uint64_t bytes)
{
    CLEANUP(closep) int fd = -1;
    int r = 0;

    if (p->args->mode == ENGINE_SYNC_NOTHING)
        return 0;
    fd = openat(p->dir_fd, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0)
        return errno == ENOENT ? 0 : -errno;
    if (p->args->mode == ENGINE_SYNC_GENTLY)
        r = gentle_write_back(fd, 0, bytes);
    return r == 0 && fdatasync(fd) != 0 ? -errno : r;
}

/* LevelDB appends to its info log for as long as it is open, and its C API cannot replace it. */
static void truncate_info_log(const struct sync_pass *p)
{
    int fd = openat(p->dir_fd, "LOG", O_WRONLY | O_TRUNC | O_CLOEXEC | O_NOFOLLOW);

    closep(&fd);
}

static int take_file(struct sync_pass *p, const char *name)
{
    struct engine_synced *synced = &p->file.synced;
    uint64_t log = engine_file_number(name, "", ".log");
    uint64_t manifest = engine_file_number(name, "MANIFEST-", "");
    struct stat st;

    if (fstatat(p->dir_fd, name, &st, AT_SYMLINK_NOFOLLOW) != 0)
        return errno == ENOENT ? 0 : -errno;
    if (S_ISREG(st.st_mode))
        p->disk_bytes += (uint64_t)st.st_blocks * 512;
    if (st.st_size > INFO_LOG_BYTES_MAX && strcmp(name, "LOG") == 0)
        truncate_info_log(p);
    if (log != 0 && p->log_count < ENGINE_SYNCED_LOGS_MAX)
        synced->logs[p->log_count++] = (struct engine_file_size){log, (uint64_t)st.st_size};
    if (manifest != 0 && manifest == synced->manifest.number)
        synced->manifest.bytes = (uint64_t)st.st_size;
    else if (log == 0)
        return 0;
    return sync_file(p, name, (uint64_t)st.st_size);
}

static int write_synced(struct sync_pass *p)
{
    CLEANUP(closep)
    int fd = openat(p->dir_fd, DATA_SYNCED, O_WRONLY | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
    ssize_t n;

    if (fd < 0)
        return -errno;
    p->file.version = SYNCED_VERSION;
    p->file.crc = crc_of(&p->file);
    n = write(fd, &p->file, sizeof(p->file));
    if (n != sizeof(p->file))
        return n < 0 ? -errno : -ENOSPC;
    return p->args->mode != ENGINE_SYNC_NOTHING && fdatasync(fd) != 0 ? -errno : 0;
}

static int sync_listed(struct sync_pass *p, DIR *dir, const char **ret_name)
{
    const struct dirent *entry;

    while ((errno = 0, entry = readdir(dir)) != NULL) {
        int r = take_file(p, entry->d_name);

        if (r < 0) {
            *ret_name = entry->d_name;
            return r;
        }
    }
    if (errno != 0) /* A log may have been missed. */
        return -errno;
    if (p->args->mode != ENGINE_SYNC_NOTHING && fsync(p->dir_fd) != 0)
        return -errno;
    *ret_name = DATA_SYNCED;
    return p->args->writes_synced ? write_synced(p) : 0;
}

int engine_sync_dir(const struct engine_sync_args *args, struct engine_dir_sizes *ret_sizes,
                    char **ret_error)
{
    struct sync_pass p = {.args = args, .file.synced.manifest.number = args->manifest_number};
    DIR *dir = opendir(args->dir);
    const char *name = "";
    int r = dir != NULL ? 0 : -errno;

    if (dir != NULL) {
        p.dir_fd = dirfd(dir);
        r = sync_listed(&p, dir, &name);
    }
    if (r < 0)
        *ret_error = xasprintf("sync of %s/%s: %s", args->dir, name, strerror(-r));
    else
        *ret_sizes = (struct engine_dir_sizes){p.disk_bytes, p.file.synced.manifest.bytes};
    if (dir != NULL)
        closedir(dir);
    return r;
}
