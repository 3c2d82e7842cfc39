#include "restore/takeover_place.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "lib/datadir/layout.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/util/fs/tree.h"

static char *in(const char *dir, const char *name)
{
    return *dir != '\0' ? xasprintf("%s/%s", dir, name) : xstrdup("");
}

/* A symbolic link or a mount point. What it leads to must stay there. */
static bool leads_elsewhere(const char *parent, const char *path)
{
    struct statx st, above;

    if (statx(AT_FDCWD, path, AT_SYMLINK_NOFOLLOW, STATX_TYPE, &st) != 0 ||
        statx(AT_FDCWD, parent, 0, STATX_TYPE, &above) != 0)
        return false;
    return S_ISLNK(st.stx_mode) || (st.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0 ||
           st.stx_dev_major != above.stx_dev_major || st.stx_dev_minor != above.stx_dev_minor;
}

void takeover_place_init(struct takeover_place *p, const char *data_dir, const char *wal_dir)
{
    char *member = in(data_dir, DATA_MEMBER);
    char *wal = *wal_dir != '\0' ? xstrdup(wal_dir) : in(member, DATA_WAL);
    const char *home = leads_elsewhere(data_dir, member) ? member : data_dir;
    const char *staying = *wal_dir != '\0' || leads_elsewhere(member, wal) ? wal : "";

    *p = (struct takeover_place){
        .data_dir = xstrdup(data_dir),
        .home = xstrdup(home),
        .member = member,
        .wal = wal,
        .building = in(home, DATA_TAKING_OVER),
        .complete = in(home, DATA_TAKEN_OVER),
        .new_wal = in(staying, DATA_TAKING_OVER),
        .complete_wal = in(staying, DATA_TAKEN_OVER),
        .kept = xstrdup(""),
        .kept_wal = xstrdup(""),
    };
}

void takeover_place_fini(struct takeover_place *p)
{
    free(p->data_dir);
    free(p->home);
    free(p->wal);
    free(p->member);
    free(p->building);
    free(p->complete);
    free(p->new_wal);
    free(p->complete_wal);
    free(p->kept);
    free(p->kept_wal);
}

static bool exists(const char *path)
{
    return *path != '\0' && access(path, F_OK) == 0;
}

bool takeover_place_has_etcd(const struct takeover_place *p)
{
    CLEANUP(freep) char *db = xasprintf("%s/" DATA_SNAP "/" DATA_DB, p->member);
    struct stat st;

    return stat(db, &st) == 0 && S_ISREG(st.st_mode);
}

bool takeover_place_is_begun(const struct takeover_place *p)
{
    return exists(p->complete);
}

static int make_dir(const char *path)
{
    return mkdir(path, 0700) == 0 || errno == EEXIST ? 0 : -errno;
}

/* Moves an entry of one directory to another, durably. */
static int move(const char *name, const char *from, const char *to)
{
    CLEANUP(freep) char *old = in(from, name);
    CLEANUP(freep) char *new = in(to, name);
    int e = rename(old, new) == 0 ? tree_sync(to) : -errno;

    return e != 0 ? e : tree_sync(from);
}

static int is_kept(const struct dirent *entry)
{
    struct tm tm;
    const char *end = strptime(entry->d_name, DATA_OF_ETCD_TIME, &tm);

    return end != NULL && *end == '\0';
}

/* Creates the directories for etcd's files. After a crash they are the newest that exist. */
static int make_kept(struct takeover_place *p, bool is_resumed)
{
    CLEANUP(freep) char *member = NULL;
    struct dirent **names = NULL;
    int count = is_resumed ? scandir(p->home, &names, is_kept, alphasort) : 0, e;
    time_t now = time(NULL);
    char name[NAME_MAX + 1];
    struct tm tm;

    if (count > 0)
        snprintf(name, sizeof(name), "%s", names[count - 1]->d_name);
    else
        strftime(name, sizeof(name), DATA_OF_ETCD_TIME, gmtime_r(&now, &tm));
    while (count > 0)
        free(names[--count]);
    free(names);
    free(p->kept);
    p->kept = in(p->home, name);
    member = in(p->kept, DATA_MEMBER);
    if ((e = make_dir(p->kept)) != 0 || (e = make_dir(member)) != 0 ||
        (e = tree_sync(p->kept)) != 0)
        return e;
    if (exists(p->new_wal)) {
        free(p->kept_wal);
        p->kept_wal = in(p->wal, name);
        e = make_dir(p->kept_wal);
    }
    return e != 0 ? e : tree_sync(p->home);
}

/* The files, but no directories. */
static int move_files(const char *from, const char *to)
{
    DIR *dir = opendir(from);
    const struct dirent *entry;
    int e = dir != NULL ? 0 : -errno;

    while (e == 0 && (entry = readdir(dir)) != NULL) {
        CLEANUP(freep) char *old = in(from, entry->d_name);
        CLEANUP(freep) char *new = in(to, entry->d_name);
        struct stat st;

        if (lstat(old, &st) != 0 || (!S_ISDIR(st.st_mode) && rename(old, new) != 0))
            e = -errno;
    }
    if (dir != NULL)
        closedir(dir);
    if (e == 0)
        e = tree_sync(to);
    return e != 0 ? e : tree_sync(from);
}

/* As long as the new log is "taking-over", every file beside it is etcd's. */
static int exchange_wal(struct takeover_place *p)
{
    int e = 0;

    if (exists(p->new_wal)) {
        e = move_files(p->wal, p->kept_wal);
        if (e == 0 && rename(p->new_wal, p->complete_wal) != 0)
            e = -errno;
        if (e == 0)
            e = tree_sync(p->wal);
    }
    if (e != 0 || !exists(p->complete_wal))
        return e;
    e = move_files(p->complete_wal, p->wal);
    if (e == 0 && rmdir(p->complete_wal) != 0)
        e = -errno;
    return e;
}

static int is_entry(const struct dirent *entry)
{
    return strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0;
}

/* Each entry of the new member replaces the one of its name, which is kept. */
static int exchange_member(const struct takeover_place *p, const char *built, const char *kept)
{
    struct dirent **names = NULL;
    int count = scandir(built, &names, is_entry, alphasort);
    int e = count >= 0 ? make_dir(p->member) : -errno;

    for (int i = 0; i < count; i++) {
        CLEANUP(freep) char *old = in(p->member, names[i]->d_name);

        if (e == 0 && exists(old))
            e = move(names[i]->d_name, p->member, kept);
        if (e == 0)
            e = move(names[i]->d_name, built, p->member);
        free(names[i]);
    }
    free(names);
    return e == 0 && rmdir(built) != 0 ? -errno : e;
}

/* After a crash the WAL's disk may not be mounted, or wal-dir may differ. */
static bool finds_new_wal(const struct takeover_place *p, const char *built)
{
    CLEANUP(freep) char *inside = in(built, DATA_WAL);
    CLEANUP(freep) char *unexpected = in(p->wal, DATA_TAKING_OVER);

    return exists(inside) || exists(p->new_wal) || exists(p->complete_wal) ||
           (wal_dir_has_segments(p->wal) && !exists(unexpected));
}

int takeover_place_exchange(struct takeover_place *p, char **ret_error)
{
    CLEANUP(freep) char *built = in(p->complete, DATA_MEMBER);
    CLEANUP(freep) char *kept = NULL;
    bool has_etcd = takeover_place_has_etcd(p);
    int e = has_etcd && rename(p->building, p->complete) != 0 ? -errno : 0;

    if (e == 0 && !finds_new_wal(p, built)) {
        *ret_error = xasprintf(
            "an interrupted migration has built a WAL that is not in %s: mount its disk, and set wal-dir as it was then",
            p->wal);
        return -ENOENT;
    }
    if (e == 0)
        e = make_kept(p, !has_etcd);
    kept = in(p->kept, DATA_MEMBER);
    if (e == 0 && has_etcd)
        e = move("snap", p->member, kept);
    if (e == 0)
        e = exchange_wal(p);
    if (e == 0 && exists(built))
        e = exchange_member(p, built, kept);
    if (e == 0 && rmdir(p->complete) != 0)
        e = -errno;
    if (e == 0)
        e = tree_sync(p->home);
    if (e != 0)
        *ret_error = xasprintf("the files in %s and %s cannot be replaced: %s", p->member, p->wal,
                               strerror(-e));
    return e;
}
