/* See daily_backups.h. A snapshot records no times, so only the one in its name is known. */
#include "ctl/backup/daily_backups.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>
#include "ctl/backup/backup_dir.h"
#include "ctl/backup/backup_file.h"
#include "ctl/backup/backup_history.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/offsite/settings.h"
#include "lib/stream/owner.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

static int scan_as_owner(struct backup_dir *dir)
{
    CLEANUP(owner_leave) struct owner_scope owner = {0};
    int r = backup_dir_scan(dir);
    struct stat st;

    if (r != -EACCES || geteuid() != 0 || owner_stat(AT_FDCWD, dir->path, &st) != 0)
        return r;
    if (!S_ISDIR(st.st_mode))
        return -ENOTDIR;
    owner = owner_enter(st.st_uid, st.st_gid);
    return backup_dir_scan(dir);
}

struct daily_backups daily_backups_list(const char *path)
{
    CLEANUP(backup_dir_close) struct backup_dir dir = {.path = path, .fd = -1};
    CLEANUP(freep) char *marker = xasprintf("%s/" OFFSITE_MARKER, path);
    struct stat st;
    int r = owner_stat(AT_FDCWD, marker, &st) == 0 ? 0 : scan_as_owner(&dir);
    struct daily_backups d = {xcalloc(dir.older_count + 1, sizeof(*d.list)), dir.older_count};

    if (r < 0 && r != -ENOENT && r != -ENOTDIR)
        ctl_die(CTL_EXIT_ERROR, "%s: %s", path, strerror(-r));
    for (size_t i = 0; i < d.count; i++) {
        char *backup = xasprintf("%s/%s", path, dir.older[i]->d_name);
        CLEANUP(freep) char *kept = backup_dir_marker_path(backup);

        d.list[i] = (struct daily_backup){.path = backup,
                                          .time_ms = backup_dir_time_ms(dir.older[i]),
                                          .ends_history = owner_stat(AT_FDCWD, kept, &st) == 0};
    }
    return d;
}

void daily_backups_fini(struct daily_backups *d)
{
    for (size_t i = 0; i < d->count; i++)
        free(d->list[i].path);
    free(d->list);
}

static void open_backup(struct daily_backup *b, struct snapshot_file *ret)
{
    char *why = NULL;

    if (backup_file_open_input(b->path, ret, &why) != 0 || bbolt_check(&ret->db, &why) != 0 ||
        (b->span.newest == 0 && !snapshot_walk(ret, NULL, NULL, &b->span)))
        ctl_die(CTL_EXIT_ERROR, "%s: %s; give another of the files as --from", b->path,
                why != NULL ? why : SNAPSHOT_UNREADABLE);
}

static struct snapshot_span span_of(struct daily_backup *b)
{
    CLEANUP(snapshot_file_close) struct snapshot_file file = {0};

    if (b->span.newest == 0)
        open_backup(b, &file);
    return b->span;
}

/* The retention's rule. Its markers count too, because it may have removed the backup that showed a wipe. */
static bool follows_previous(struct daily_backup *b)
{
    CLEANUP(snapshot_file_close) struct snapshot_file older_file = {0};
    CLEANUP(snapshot_file_close) struct snapshot_file newer_file = {0};
    CLEANUP(backup_history_fini) struct backup_history older = {0};
    CLEANUP(backup_history_fini) struct backup_history newer = {0};
    struct daily_backup *previous = b - 1;

    if (previous->is_continued || previous->ends_history)
        return previous->is_continued;
    open_backup(previous, &older_file);
    open_backup(b, &newer_file);
    older = backup_history_of(&older_file, backup_dir_read_incarnation(previous->path));
    newer = backup_history_of(&newer_file, backup_dir_read_incarnation(b->path));
    previous->is_continued = !backup_is_of_other_cluster(&older_file, &newer_file) &&
                             backup_history_continues(&newer, &older);
    previous->ends_history = !previous->is_continued;
    return previous->is_continued;
}

size_t daily_backups_trace(struct daily_backups *d, size_t last)
{
    size_t first = last;

    (void)span_of(&d->list[last]);
    while (first > 0 && follows_previous(&d->list[first]))
        first--;
    return first;
}

NORETURN static void refuse(const struct daily_backups *d, const char *why)
{
    struct buf text = BUF_INIT;

    for (const struct daily_backup *b = d->list; b < d->list + d->count; b++) {
        buf_appendf(&text, "\n  %s: made at %s", b->path, moment_format(b->time_ms).text);
        if (b->span.newest != 0)
            buf_appendf(&text, ", revisions %" PRId64 " to %" PRId64, b->span.oldest,
                        b->span.newest);
    }
    ctl_die(CTL_EXIT_ERROR, "%s. Give one of these files as --from:%.*s", why, (int)text.len,
            (const char *)text.data);
}

static size_t choose_by_revision(struct daily_backups *d, int64_t revision)
{
    size_t chosen = SIZE_MAX;

    for (size_t i = 0; i < d->count; i++) {
        struct snapshot_span span = span_of(&d->list[i]);

        if (revision < span.oldest || revision > span.newest)
            continue;
        if (daily_backups_trace(d, i) > chosen)
            refuse(d, "backups from before and after a restore have that revision");
        chosen = i;
    }
    if (chosen == SIZE_MAX)
        refuse(d, "no backup has that revision");
    return chosen;
}

void daily_backups_check_time(struct daily_backups *d, int64_t time_ms)
{
    for (struct daily_backup *b = d->list + 1; b < d->list + d->count; b++)
        if (b[-1].time_ms < time_ms && time_ms < b->time_ms && !follows_previous(b))
            refuse(d, "no backup covers that time, because the backups before and after it are of "
                      "different clusters or histories, as after a wipe or a restore");
}

size_t daily_backups_choose(struct daily_backups *d, struct moment to)
{
    size_t count = d->count;

    if (to.revision != 0)
        return choose_by_revision(d, to.revision);
    if (to.time_ms == 0)
        return count - 1;
    while (count > 0 && d->list[count - 1].time_ms > to.time_ms)
        count--;
    if (count == 0)
        refuse(d, "no backup had been made by that time");
    for (size_t i = 0; i < count; i++)
        if (d->list[i].time_ms > to.time_ms)
            refuse(d, "that time is ambiguous, because the times of the backups go backwards");
    daily_backups_check_time(d, to.time_ms);
    return count - 1;
}
