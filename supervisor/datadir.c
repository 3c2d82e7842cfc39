/*
 * Generations must never repeat, not even over a crash of the host: the results of a gatewayd's
 * requests are told apart by its generation, and entries of the previous life may still be in the
 * log. So a block of them is reserved in the lock file, synced, before the first is used; the clock
 * only helps when the file was lost.
 */
#include "supervisor/datadir.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/fs/same_file.h"
#include "lib/datadir/format.h"
#include "lib/datadir/member_files.h"
#include "lib/datadir/uncompared.h"
#include "lib/util/xmalloc.h"
#include "supervisor/children/takeover.h"

enum { LOCK_TEXT_MAX = 4096 };
/* more starts of children than any supervisor lives to see */
static const uint64_t generation_block = UINT64_C(1) << 20;

static int explain(char **ret_why, int r, const char *what, const char *path)
{
    CLEANUP(freep) char *text = xstrdup(strerror(-r));

    if (text[0] >= 'A' && text[0] <= 'Z')
        text[0] = (char)(text[0] - 'A' + 'a');
    *ret_why = xasprintf(
        "%s: %s: %s%s", what, path, text,
        r == -EROFS && getenv("INVOCATION_ID") != NULL
            ? "; a unit with ProtectSystem= needs ReadWritePaths= for this directory (systemctl edit)"
            : "");
    return r;
}

/* A directory that exists is no error. */
static int make_dir(struct datadir *d, const char *path)
{
    if (mkdir(path, 0700) < 0)
        return errno == EEXIST ? 0 : -errno;
    d->new_dirs = xreallocarray(d->new_dirs, d->new_dir_count + 1, sizeof(*d->new_dirs));
    d->new_dirs[d->new_dir_count++] = xstrdup(path);
    return 0;
}

static int make_dirs(struct datadir *d, const char *path)
{
    int r = 0;

    for (const char *end = path; r == 0 && *end != '\0';) {
        CLEANUP(freep) char *part = NULL;

        end = strchrnul(end + 1, '/');
        part = xstrndup(path, (size_t)(end - path));
        r = make_dir(d, part);
    }
    return r;
}

static void mode_text(mode_t mode, char text[11])
{
    static const char letters[] = "rwxrwxrwx";

    text[0] = 'd';
    for (int i = 0; i < 9; i++)
        text[1 + i] = mode & (1U << (8 - i)) ? letters[i] : '-';
    text[10] = '\0';
}

static int check_private(const char *path, char **ret_why)
{
    struct stat st;
    char mode[11];

    if (stat(path, &st) < 0)
        return explain(ret_why, -errno, "cannot access data directory", path);
    if (!S_ISDIR(st.st_mode))
        return explain(ret_why, -ENOTDIR, "cannot access data directory", path);
    if ((st.st_mode & 0777) != 0700) {
        mode_text(st.st_mode, mode);
        log_warn("check file permission: directory \"%s\" exist, but the permission is \"%s\". The "
                 "recommended permission is \"-rwx------\" to prevent possible unprivileged access "
                 "to the data.",
                 path, mode);
    }
    return 0;
}

static int warn_of_unknown(const char *path, char **ret_why)
{
    DIR *dir = opendir(path);
    const struct dirent *e;

    if (dir == NULL)
        return explain(ret_why, -errno, "cannot access data directory", path);
    while ((e = readdir(dir)) != NULL)
        if (!datadir_knows(e->d_name))
            log_warn("found invalid file/dir %s under data dir %s (Ignore this if you are "
                     "upgrading etcd)",
                     e->d_name, path);
    closedir(dir);
    return 0;
}

static int check_writable(const char *path, const char *what, char **ret_why)
{
    CLEANUP(freep) char *probe = xasprintf("%s/" DATA_PROBE, path);
    int fd = open(probe, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);

    if (fd < 0)
        return explain(ret_why, -errno, what, path);
    close(fd);
    unlink(probe);
    return 0;
}

/* The file only keeps older releases out, so a full disk is no reason to refuse the start. */
static void write_initial_format(const char *dir)
{
    int r = datadir_format_write(dir, DATADIR_FORMAT_INITIAL);

    if (r < 0)
        log_warn("cannot write %s/" DATA_FORMAT ": %s", dir, strerror(-r));
}

bool datadir_has_log(const struct datadir *d)
{
    return wal_dir_has_segments(d->wal_path);
}

static int open_lock(struct datadir *d, char **ret_why)
{
    CLEANUP(freep) char *lock = xasprintf("%s/" DATA_LOCK, d->path);

    d->file_fd = open(lock, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (d->file_fd < 0)
        return explain(ret_why, -errno, "cannot write to data directory", lock);
    d->lock_fd = open(lock, O_RDONLY | O_CLOEXEC);
    if (d->lock_fd < 0)
        return explain(ret_why, -errno, "cannot access data directory", lock);
    d->dir_fd = open(d->path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (d->dir_fd < 0)
        return explain(ret_why, -errno, "cannot access data directory", d->path);
    return 0;
}

static int open_for_proxy(struct datadir *d, char **ret_why)
{
    CLEANUP(freep) char *proxy = xasprintf("%s/" DATA_PROXY, d->path);
    int r = make_dir(d, proxy);

    if (r < 0)
        return explain(ret_why, r, "cannot access proxy directory", proxy);
    d->is_born = datadir_has_files(proxy);
    r = check_writable(proxy, "cannot write to proxy directory", ret_why);
    return r == 0 ? open_lock(d, ret_why) : r;
}

void datadir_init_absent(struct datadir *d)
{
    *d = (struct datadir){.lock_fd = -1, .file_fd = -1, .dir_fd = -1, .wal_fd = -1};
}

int datadir_open(struct datadir *d, const char *path, const char *wal_dir, enum datadir_use use,
                 char **ret_why)
{
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER, path);
    CLEANUP(freep) char *wal =
        *wal_dir != '\0' ? xstrdup(wal_dir) : xasprintf("%s/" DATA_WAL, member);
    struct db_id id;
    int r;

    *d = (struct datadir){.path = xstrdup(path),
                          .lock_fd = -1,
                          .file_fd = -1,
                          .dir_fd = -1,
                          .wal_path = xstrdup(wal),
                          .wal_fd = -1};
    if (datadir_has(path, DATA_RESTORE_MARK)) {
        *ret_why = xasprintf("a restore into %s did not finish: run conclave restore again", path);
        return -EINVAL;
    }
    r = make_dirs(d, path);
    if (r < 0)
        return explain(ret_why, r, "cannot access data directory", path);
    if ((r = check_private(path, ret_why)) < 0 || (r = warn_of_unknown(path, ret_why)) < 0)
        return r;
    if (datadir_format_read(path) > DATADIR_FORMAT) {
        *ret_why = xasprintf(
            "%s has format %lu and this release reads formats up to %d: install the newer release again",
            path, datadir_format_read(path), DATADIR_FORMAT);
        return -EPROTO;
    }
    if (datadir_use_of(path) == DATADIR_BOTH && use != DATADIR_BOTH) {
        *ret_why = xstrdup("invalid datadir. Both member and proxy directories exist.");
        return -EINVAL;
    }
    if (use != DATADIR_MEMBER)
        return open_for_proxy(d, ret_why);
    if (takeover_is_due(path, wal)) {
        d->is_etcds = d->is_born = true;
        return open_lock(d, ret_why);
    }
    if ((r = make_dir(d, member)) < 0)
        return explain(ret_why, r, "cannot access member directory", member);
    r = check_writable(member, "cannot write to member directory", ret_why);
    if (r == 0 && *wal_dir != '\0') {
        r = make_dirs(d, wal);
        if (r == 0)
            r = check_writable(wal, "cannot write to WAL directory", ret_why);
        else
            explain(ret_why, r, "cannot write to WAL directory", wal);
    }
    if (r < 0)
        return r;
    /* A keyspace without its WAL belongs to a member that needs a repair, not a bootstrap. */
    d->is_born = datadir_has_files(wal) || db_id_read(member, &id) == 0;
    return open_lock(d, ret_why);
}

static char *read_note(const struct datadir *d)
{
    char *text = xcalloc(1, LOCK_TEXT_MAX);

    if (pread(d->file_fd, text, LOCK_TEXT_MAX - 1, 0) < 0)
        text[0] = '\0';
    return text;
}

/* Value of "key=" in the note; free(). NULL: not there. */
static char *note_value(const struct datadir *d, const char *key)
{
    CLEANUP(freep) char *text = read_note(d);
    char *rest = text, *line;

    while ((line = strsep(&rest, "\n")) != NULL) {
        size_t len = strlen(key);

        if (strncmp(line, key, len) == 0 && line[len] == '=')
            return xstrdup(line + len + 1);
    }
    return NULL;
}

int datadir_try_lock(struct datadir *d, pid_t *ret_holder)
{
    CLEANUP(freep) char *pid = NULL;
    int r;

    if (d->path == NULL || flock(d->lock_fd, LOCK_EX | LOCK_NB) == 0)
        return 0;
    r = -errno;
    pid = note_value(d, "pid");
    *ret_holder = pid != NULL ? (pid_t)strtol(pid, NULL, 10) : 0;
    return r;
}

int datadir_lock_wal(struct datadir *d, char **ret_why)
{
    static const char what[] = "cannot access WAL directory";
    int r;

    if (d->wal_fd >= 0) /* of the member that this host was before */
        close(d->wal_fd);
    d->wal_fd = -1;
    if ((r = make_dir(d, d->wal_path)) < 0)
        return explain(ret_why, r, what, d->wal_path);
    d->wal_fd = open(d->wal_path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (d->wal_fd < 0)
        return explain(ret_why, -errno, what, d->wal_path);
    if (flock(d->wal_fd, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK)
        return 0; /* or a file system without such locks */
    *ret_why = xasprintf("WAL directory %s is in use by another member; who starts a copy of a "
                         "data directory has to copy the WAL too, and to name the copy with "
                         "--wal-dir",
                         d->wal_path);
    return -EBUSY;
}

const char *datadir_displaced(const struct datadir *d)
{
    if (file_is_displaced(d->dir_fd, d->path))
        return d->path;
    return d->wal_fd >= 0 && file_is_displaced(d->wal_fd, d->wal_path) ? d->wal_path : NULL;
}

/* A note without this line is of 0.3.0 or earlier, whose members can differ without knowing it.
 * Returns the line, or nothing if the next start has to try again. */
static const char *request_comparison(const struct datadir *d)
{
    CLEANUP(freep) char *compares = note_value(d, "compares");
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER, d->path);
    int r = 0;

    if (compares == NULL && datadir_has(member, DATA_RAFTD_LOCK))
        r = finding_write(member, DATA_UNCOMPARED, "", true);
    if (r < 0)
        log_error("cannot write %s/" DATA_UNCOMPARED ": %s; this member will request the "
                  "comparison that follows an upgrade only at its next start",
                  member, strerror(-r));
    return r < 0 ? "" : "compares=1\n";
}

int datadir_note(struct datadir *d)
{
    CLEANUP(freep) char *before = note_value(d, "generation");
    CLEANUP(freep) char *text = NULL;
    uint64_t reserved = before != NULL ? strtoull(before, NULL, 10) : 0;
    struct timespec now;
    size_t len;

    if (datadir_format_read(d->path) < DATADIR_FORMAT_INITIAL)
        write_initial_format(d->path);
    clock_gettime(CLOCK_REALTIME, &now);
    /* seconds leave room for 2^20 generations each and stay below 2^63 for ever */
    d->generation = MAX(reserved, (uint64_t)now.tv_sec << 20);
    text = xasprintf("pid=%ld\ngeneration=%" PRIu64 "\n%s", (long)getpid(),
                     d->generation + generation_block, request_comparison(d));
    len = strlen(text);
    /* The text is written in place, which works on a full disk and never leaves an empty file. */
    if (pwrite(d->file_fd, text, len, 0) != (ssize_t)len)
        return errno != 0 ? -errno : -EIO;
    if (ftruncate(d->file_fd, (off_t)len) < 0 || fsync(d->file_fd) < 0)
        return -errno;
    return 0;
}

uint64_t datadir_next_generation(struct datadir *d)
{
    return ++d->generation;
}

int datadir_abandon(struct datadir *d)
{
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER, d->path);
    int r = 0;

    if (strncmp(d->wal_path, member, strlen(member)) == 0) /* else it is the operator's */
        (void)rmdir(d->wal_path);
    if (rmdir(member) < 0)
        r = -errno;
    datadir_close(d);
    return r;
}

void datadir_remove_new(const struct datadir *d)
{
    if (d->lock_fd >= 0 && flock(d->lock_fd, LOCK_EX | LOCK_NB) < 0)
        return;
    for (size_t i = d->new_dir_count; i-- > 0;) {
        if (paths_are_same_file(d->new_dirs[i], d->path) &&
            datadir_use_of(d->path) == DATADIR_UNUSED) {
            finding_remove(d->path, DATA_FORMAT);
            finding_remove(d->path, DATA_LOCK);
        }
        if (rmdir(d->new_dirs[i]) < 0)
            return;
    }
}

void datadir_close(struct datadir *d)
{
    if (d->lock_fd >= 0)
        close(d->lock_fd);
    if (d->file_fd >= 0)
        close(d->file_fd);
    if (d->dir_fd >= 0)
        close(d->dir_fd);
    if (d->wal_fd >= 0)
        close(d->wal_fd);
    for (size_t i = 0; i < d->new_dir_count; i++)
        free(d->new_dirs[i]);
    free(d->new_dirs);
    free(d->path);
    free(d->wal_path);
    datadir_init_absent(d);
}
