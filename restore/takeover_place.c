#include "restore/takeover_place.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/util/tree.h"

static char *in(const char *dir, const char *name)
{
    return *dir != '\0' ? xasprintf("%s/%s", dir, name) : xstrdup("");
}

void takeover_place_init(struct takeover_place *p, const char *data_dir, const char *wal_dir)
{
    *p = (struct takeover_place){
        .data_dir = xstrdup(data_dir),
        .wal_dir = xstrdup(wal_dir),
        .member = in(data_dir, "member"),
        .building = in(data_dir, "taking-over"),
        .complete = in(data_dir, "taken-over"),
        .new_wal = in(wal_dir, "taking-over"),
        .complete_wal = in(wal_dir, "taken-over"),
        .kept = xstrdup(""),
        .kept_wal = xstrdup(""),
    };
}

void takeover_place_fini(struct takeover_place *p)
{
    free(p->data_dir);
    free(p->wal_dir);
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
    CLEANUP(freep) char *db = xasprintf("%s/snap/db", p->member);
    struct stat st;

    return stat(db, &st) == 0 && S_ISREG(st.st_mode);
}

bool takeover_place_is_begun(const struct takeover_place *p)
{
    return exists(p->complete);
}

static int move_member_away(struct takeover_place *p)
{
    CLEANUP(freep) char *to = NULL;
    time_t now = time(NULL);
    struct tm tm;
    char name[64];
    int e;

    strftime(name, sizeof(name), "etcd-%Y%m%d-%H%M%S", gmtime_r(&now, &tm));
    free(p->kept);
    p->kept = in(p->data_dir, name);
    if (mkdir(p->kept, 0700) != 0)
        return -errno;
    to = in(p->kept, "member");
    if (rename(p->member, to) != 0) {
        e = -errno;
        rmdir(p->kept);
        return e;
    }
    e = tree_sync(p->kept);
    return e != 0 ? e : tree_sync(p->data_dir);
}

/* Its log goes to a directory of the same name, which is the newest one when a crash was in between. */
static int make_kept_wal(struct takeover_place *p)
{
    CLEANUP(freep) char *newest = xstrdup("");
    DIR *dir = opendir(p->data_dir);
    const struct dirent *entry;

    while (dir != NULL && (entry = readdir(dir)) != NULL) {
        if (strncmp(entry->d_name, "etcd-", 5) != 0 || strcmp(entry->d_name, newest) < 0)
            continue;
        free(newest);
        newest = xstrdup(entry->d_name);
    }
    if (dir != NULL)
        closedir(dir);
    free(p->kept_wal);
    p->kept_wal = in(p->wal_dir, *newest != '\0' ? newest : "etcd-log");
    return mkdir(p->kept_wal, 0700) == 0 || errno == EEXIST ? 0 : -errno;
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
        e = make_kept_wal(p);
        if (e == 0)
            e = move_files(p->wal_dir, p->kept_wal);
        if (e == 0 && rename(p->new_wal, p->complete_wal) != 0)
            e = -errno;
        if (e == 0)
            e = tree_sync(p->wal_dir);
    }
    if (e != 0 || !exists(p->complete_wal))
        return e;
    e = move_files(p->complete_wal, p->wal_dir);
    if (e == 0 && rmdir(p->complete_wal) != 0)
        e = -errno;
    return e;
}

int takeover_place_exchange(struct takeover_place *p, char **ret_error)
{
    CLEANUP(freep) char *built = in(p->complete, "member");
    const char *what = p->member;
    int e = 0;

    if (takeover_place_has_etcd(p)) {
        if (rename(p->building, p->complete) != 0)
            e = -errno;
        if (e == 0)
            e = tree_sync(p->data_dir);
        if (e == 0)
            e = move_member_away(p);
    }
    if (e == 0 && *p->wal_dir != '\0' && exists(built)) {
        what = p->wal_dir;
        e = exchange_wal(p);
    }
    if (e == 0 && exists(built) && rename(built, p->member) != 0)
        e = -errno;
    if (e == 0 && rmdir(p->complete) != 0)
        e = -errno;
    if (e == 0)
        e = tree_sync(p->data_dir);
    if (e != 0)
        *ret_error = xasprintf("%s cannot be replaced: %s", what, strerror(-e));
    return e;
}
