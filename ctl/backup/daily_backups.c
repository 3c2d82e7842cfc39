/* See daily_backups.h. A snapshot records no times, so only the one in its name is known. */
#include "ctl/backup/daily_backups.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>
#include <xxhash.h>
#include "ctl/backup/backup_dir.h"
#include "ctl/backup/backup_file.h"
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
    for (size_t i = 0; i < d.count; i++)
        d.list[i] = (struct daily_backup){.path = xasprintf("%s/%s", path, dir.older[i]->d_name),
                                          .time_ms = backup_dir_time_ms(dir.older[i])};
    return d;
}

void daily_backups_fini(struct daily_backups *d)
{
    for (size_t i = 0; i < d->count; i++)
        free(d->list[i].path);
    free(d->list);
}

struct walk {
    struct daily_backup *backup;
    const struct daily_backup *previous; /* NULL: none is compared */
};

static void take_record(void *user, const struct snapshot_record *r)
{
    const struct walk *w = user;
    struct daily_backup *b = w->backup;
    uint64_t seed = XXH3_64bits_withSeed(r->kv.key.data, r->kv.key.len,
                                         2 * (uint64_t)r->revision + r->is_deletion);

    b->last_revision = r->revision;
    b->last_hash = XXH3_64bits_withSeed(r->kv.value.data, r->kv.value.len, seed);
    b->has_previous_end |= w->previous != NULL && w->previous->last_hash == b->last_hash;
}

static void read_backup(struct daily_backup *b, const struct daily_backup *previous)
{
    CLEANUP(snapshot_file_close) struct snapshot_file file = {0};
    char *why = NULL;

    if (backup_file_open_input(b->path, &file, &why) != 0 || bbolt_check(&file.db, &why) != 0 ||
        !snapshot_walk(&file, take_record, &(struct walk){b, previous}, &b->span))
        ctl_die(CTL_EXIT_ERROR, "%s: %s; give another of the files as --from", b->path,
                why != NULL ? why : SNAPSHOT_UNREADABLE);
}

static struct snapshot_span span_of(struct daily_backup *b)
{
    if (b->span.newest == 0)
        read_backup(b, NULL);
    return b->span;
}

/* A restored cluster may have used the same revisions again, and passed them, by its next backup. */
static bool follows_previous(struct daily_backup *b)
{
    if (span_of(b - 1).newest > span_of(b).newest || span_of(b - 1).oldest > span_of(b).oldest)
        return false;
    if (b[-1].last_revision <= b->span.oldest)
        return true;
    if (!b->has_previous_end)
        read_backup(b, b - 1);
    return b->has_previous_end;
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
    return count - 1;
}
