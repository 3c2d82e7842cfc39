/* Names, verification and retention of backups. */
#include "ctl/backup/backup_dir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "ctl/backup/backup_file.h"
#include "ctl/backup/backup_history.h"
#include "lib/stream/owner.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

#define MARKER_SUFFIX ".kept"
#define INCARNATION_SUFFIX ".incarnation"

static const char *ending_of(bool lacks_v2)
{
    return lacks_v2 ? "Z-without-v2.db" : "Z.db";
}

static bool is_of_kind(const struct dirent *entry, bool lacks_v2)
{
    const char *ending = strchr(entry->d_name, 'Z');

    return ending != NULL && strcmp(ending, ending_of(lacks_v2)) == 0;
}

/* Returns 0 for a name that is not a backup's. */
static uint64_t number_of(const struct dirent *entry)
{
    char digits[19];
    int end = 0;

    if (sscanf(entry->d_name, "conclave-%18[0-9]-%*8[0-9]T%*6[0-9]Z%n", digits, &end) != 1 ||
        end == 0 || !(is_of_kind(entry, false) || is_of_kind(entry, true)))
        return 0;
    return strtoull(digits, NULL, 10);
}

static int is_backup(const struct dirent *entry)
{
    return number_of(entry) != 0;
}

static int by_number(const struct dirent **a, const struct dirent **b)
{
    return (number_of(*a) > number_of(*b)) - (number_of(*a) < number_of(*b));
}

int backup_dir_open(struct backup_dir *d, const char *path)
{
    CLEANUP(freep) char *inside = xasprintf("%s/.", path);
    int r = access(path, F_OK) == 0 ? 0 : tree_make_parents(inside, 0700);

    *d = (struct backup_dir){.path = path, .fd = -1};
    if (r < 0)
        return r;
    /* NFS locks only files that are open for writing, so the directory itself would not do. */
    CLEANUP(freep) char *lock = xasprintf("%s/.conclave-backup.lock", path);

    d->fd = open(lock, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0644);
    if (d->fd < 0 && errno == EACCES && access(lock, F_OK) == 0) /* a run by root made the file */
        d->fd = open(lock, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    if (d->fd < 0 || flock(d->fd, LOCK_EX | LOCK_NB) < 0)
        return -errno;
    return backup_dir_scan(d);
}

int backup_dir_scan(struct backup_dir *d)
{
    int r = scandir(d->path, &d->older, is_backup, by_number);

    if (r < 0)
        return -errno;
    d->older_count = (size_t)r;
    return 0;
}

int64_t backup_dir_time_ms(const struct dirent *backup)
{
    struct tm tm = {0};

    (void)strptime(strchr(backup->d_name + strlen("conclave-"), '-'), "-%Y%m%dT%H%M%S", &tm);
    return (int64_t)timegm(&tm) * 1000;
}

static char *hidden_path(const char *backup, const char *suffix)
{
    const char *name = strrchr(backup, '/') + 1;

    return xasprintf("%.*s.%s%s", (int)(name - backup), backup, name, suffix);
}

static void write_hidden(const char *backup, const char *suffix, struct bytes content)
{
    CLEANUP(freep) char *path = hidden_path(backup, suffix);
    int r = atomic_file_write(path, content, 0644, true);

    if (r < 0)
        fprintf(stderr, "Warning: could not write %s: %s\n", path, strerror(-r));
}

char *backup_dir_marker_path(const char *backup)
{
    return hidden_path(backup, MARKER_SUFFIX);
}

void backup_dir_write_incarnation(const char *backup, const struct incarnation *incarnation)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    incarnation_put(&text, incarnation);
    write_hidden(backup, INCARNATION_SUFFIX, buf_bytes(&text));
}

struct incarnation backup_dir_read_incarnation(const char *backup)
{
    CLEANUP(freep) char *path = hidden_path(backup, INCARNATION_SUFFIX);
    CLEANUP(closep) int fd = owner_open(AT_FDCWD, path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    char text[1024];
    ssize_t len = fd >= 0 ? read(fd, text, sizeof(text)) : 0;

    return incarnation_parse(len > 0 ? bytes_of(text, (size_t)len) : BYTES_EMPTY);
}

void backup_dir_close(struct backup_dir *d)
{
    for (size_t i = 0; i < d->older_count; i++)
        free(d->older[i]);
    free(d->older);
    closep(&d->fd);
}

char *backup_dir_next_path(const struct backup_dir *d, bool lacks_v2)
{
    uint64_t last = d->older_count > 0 ? number_of(d->older[d->older_count - 1]) : 0;
    time_t now = time(NULL);
    struct tm tm;
    char stamp[32];

    strftime(stamp, sizeof(stamp), "%Y%m%dT%H%M%S", gmtime_r(&now, &tm));
    return xasprintf("%s/conclave-%06" PRIu64 "-%s%s", d->path, last + 1, stamp,
                     ending_of(lacks_v2));
}

struct retention {
    uint64_t wanted;             /* good backups that are still to be found */
    struct snapshot_file newest; /* for its members */
    char *successor;             /* the path of the last good backup so far */
    struct backup_history later; /* of that backup, if it was read */
};

static void retention_fini(struct retention *state)
{
    snapshot_file_close(&state->newest);
    free(state->successor);
    backup_history_fini(&state->later);
}

static bool is_foreign(const struct retention *state, const char *path)
{
    CLEANUP(snapshot_file_close) struct snapshot_file file = {0};
    CLEANUP(freep) char *why = NULL;

    return snapshot_file_open(path, &file, &why) == 0 &&
           backup_is_of_other_cluster(&file, &state->newest);
}

static int verify(const char *path)
{
    CLEANUP(freep) char *why = NULL;
    CLEANUP(backup_file_close) struct backup_file file = {0};
    int r = backup_file_open(&file, path, &why);

    if (r < 0)
        fprintf(stderr, "Warning: %s does not count: %s%s\n", path,
                r == -EBADMSG ? "it is damaged: " : "", why);
    return r;
}

/* Only the next backup is sure to show a wipe: by the later ones, the cluster may have caught up and
 * compacted. So a marker records the finding. Returns whether the backup ends a history. */
static bool compare_with_successor(struct retention *state, const char *path)
{
    struct backup_history own = backup_history_read(path, backup_dir_read_incarnation(path));
    bool is_last;

    if (!state->later.is_known)
        state->later =
            backup_history_read(state->successor, backup_dir_read_incarnation(state->successor));
    is_last = !backup_history_continues(&state->later, &own);
    if (is_last && own.is_known && state->later.is_known)
        write_hidden(path, MARKER_SUFFIX, BYTES_EMPTY);
    backup_history_fini(&state->later);
    state->later = own;
    return is_last;
}

static bool retain(struct retention *state, const char *path)
{
    CLEANUP(freep) char *marker = backup_dir_marker_path(path);
    bool is_wanted = state->wanted > 0, is_last = access(marker, F_OK) == 0;
    int r;

    if (is_foreign(state, path)) {
        fprintf(stderr, "Warning: %s is kept: it is of another cluster, or from before a restore\n",
                path);
        return true;
    }
    if ((r = verify(path)) < 0)
        return r != -EBADMSG || is_wanted || is_last;
    if (is_wanted || is_last)
        backup_history_fini(&state->later);
    else
        is_last = compare_with_successor(state, path);
    if (is_wanted)
        state->wanted--;
    else if (is_last)
        fprintf(stderr,
                "Warning: %s is kept: the newer backups may not continue its history, as after a "
                "wipe or a restore\n",
                path);
    free(state->successor);
    state->successor = xstrdup(path);
    return is_wanted || is_last;
}

/* The user deletes the backups that are kept, and does not see their hidden files. */
static void remove_orphans(const char *path)
{
    DIR *dir = opendir(path);
    const struct dirent *entry;
    struct stat st;

    if (dir == NULL)
        return;
    while ((entry = readdir(dir)) != NULL) {
        CLEANUP(freep) char *backup = xstrdup(entry->d_name + 1);

        if (fnmatch(".conclave-*Z*.db" MARKER_SUFFIX, entry->d_name, 0) != 0 &&
            fnmatch(".conclave-*Z*.db" INCARNATION_SUFFIX, entry->d_name, 0) != 0)
            continue;
        *strrchr(backup, '.') = '\0';
        if (fstatat(dirfd(dir), backup, &st, AT_SYMLINK_NOFOLLOW) < 0 && errno == ENOENT)
            (void)unlinkat(dirfd(dir), entry->d_name, 0);
    }
    closedir(dir);
}

int backup_dir_prune(const struct backup_dir *d, uint64_t keep, const char *newest, bool lacks_v2)
{
    CLEANUP(retention_fini)
    struct retention state = {.wanted = keep - 1, .successor = xstrdup(newest)};
    CLEANUP(freep) char *why = NULL;
    int r = snapshot_file_open(newest, &state.newest, &why);

    if (r < 0)
        return r;
    for (size_t i = d->older_count; i-- > 0;) {
        CLEANUP(freep) char *path = xasprintf("%s/%s", d->path, d->older[i]->d_name);
        struct stat st;

        if (!is_of_kind(d->older[i], lacks_v2) || lstat(path, &st) < 0 || !S_ISREG(st.st_mode) ||
            retain(&state, path))
            continue;
        /* Not gentle_unlink: nothing shows whether a bind mount still refers to the file. */
        if (unlink(path) == 0)
            printf("Removed %s\n", path);
        else
            r = -errno;
    }
    remove_orphans(d->path);
    return r;
}
