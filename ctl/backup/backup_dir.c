/* Names, verification and retention of backups; docs/backup.md states the rules. */
#include "ctl/backup/backup_dir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "ctl/backup/backup_file.h"
#include "lib/util/fs/gentle_io.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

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
    uint64_t wanted;      /* good backups that are still to be found */
    int64_t revision_max; /* of the good backups so far */
};

static bool retain(struct retention *state, const char *path)
{
    CLEANUP(freep) char *why = NULL;
    CLEANUP(backup_file_close) struct backup_file file = {0};
    int r = backup_file_open(&file, path, &why);
    int64_t revision = file.revision;

    if (r < 0) {
        fprintf(stderr, "Warning: %s does not count: %s%s\n", path,
                r == -EBADMSG ? "it is damaged: " : "", why);
        return r != -EBADMSG || state->wanted > 0;
    }
    if (state->wanted > 0) {
        state->wanted--;
    } else if (revision > state->revision_max) {
        /* Backups of a cluster that was wiped must not displace the last one with its data. */
        fprintf(stderr,
                "Warning: %s is kept: its revision %" PRId64
                " is above that of all newer backups\n",
                path, revision);
    } else {
        return false;
    }
    state->revision_max = MAX(state->revision_max, revision);
    return true;
}

int backup_dir_prune(const struct backup_dir *d, uint64_t keep, int64_t revision, bool lacks_v2)
{
    struct retention state = {.wanted = keep - 1, .revision_max = revision};
    int r = 0;

    for (size_t i = d->older_count; i-- > 0;) {
        CLEANUP(freep) char *path = xasprintf("%s/%s", d->path, d->older[i]->d_name);
        struct stat st;
        int e;

        if (!is_of_kind(d->older[i], lacks_v2) || lstat(path, &st) < 0 || !S_ISREG(st.st_mode) ||
            retain(&state, path))
            continue;
        e = gentle_unlink(path); /* A member's WAL may be on this disk. */
        if (e == 0)
            printf("Removed %s\n", path);
        else
            r = e;
    }
    return r;
}
