#include "admin/adopt/data.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include "admin/host/service_access.h"
#include "admin/adopt/files.h"
#include "admin/adopt/record.h"
#include "admin/cli/output.h"
#include "admin/host/config.h"
#include "admin/host/system.h"
#include "admin/json/decode.h"
#include "lib/datadir/member_files.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

enum { COPY_STEP_BYTES = 64 << 20, SETTINGS_BYTES = 1 << 20 };

/* Whether the entry is part of a member's present data. */
static int is_data(const struct dirent *entry)
{
    return datadir_moves(entry->d_name, DATADIR_TOP, DATADIR_UNDO);
}

struct listing {
    struct dirent **entries;
    int count; /* Negative, with errno, if the directory cannot be read. */
};

static struct listing list_data(const char *dir)
{
    struct listing l = {0};

    l.count = scandir(dir, &l.entries, is_data, alphasort);
    return l;
}

static void listing_fini(struct listing *l)
{
    while (l->count > 0)
        free(l->entries[--l->count]);
    free(l->entries);
}

/* ---- checks ---- */

/* The size of a directory's data, without its entry `except`. */
static uint64_t data_bytes(const char *dir, const char *except)
{
    CLEANUP(listing_fini) struct listing l = list_data(dir);
    uint64_t bytes = 0;

    for (int i = 0; i < l.count; i++) {
        CLEANUP(freep) char *path = path_in(dir, l.entries[i]->d_name);
        struct stat st;

        if (strcmp(l.entries[i]->d_name, except) != 0 && lstat(path, &st) == 0)
            bytes += S_ISDIR(st.st_mode) ? data_bytes(path, "") : (uint64_t)st.st_size;
    }
    return bytes;
}

static dev_t device_of(const char *path)
{
    CLEANUP(freep) char *existing = path_existing_part(path);
    struct stat st;

    return stat(existing, &st) == 0 ? st.st_dev : 0;
}

static int check_space(const char *dir, uint64_t bytes)
{
    CLEANUP(freep) char *staging = path_in(dir, DATA_ADOPTING);

    return files_check_space(dir, bytes, data_bytes(staging, ""), "the adoption");
}

static int check_target(const struct adoption *a, const char *dir)
{
    CLEANUP(listing_fini) struct listing l = list_data(dir);
    CLEANUP(freep) char *parent = xstrdup(dir);
    CLEANUP(freep) char *reached = NULL;

    if (!admin_unit_can_name(dir) || strstr(dir, "/..") != NULL)
        return admin_fail("%s is not an absolute path without \", \\, %% and ..", dir);
    if (path_is_within(dir, admin_path(ADOPT_PURGED_DIR)))
        return admin_fail("%s is in " ADOPT_PURGED_DIR ", which purging etcd-server deletes", dir);
    if (path_is_within(dir, a->old_data_dir) || path_is_within(dir, a->old_wal_dir))
        return admin_fail("%s is in etcd's own directory, which has to stay as it is", dir);
    if (l.count > 0)
        return admin_fail("%s is not empty: it has %s", dir, l.entries[0]->d_name);
    if (access(dir, F_OK) == 0 && l.count < 0)
        return admin_fail("%s is not a directory", dir);
    *strrchr(parent, '/') = '\0';
    reached = path_existing_part(*parent != '\0' ? parent : "/");
    if (path_is_hidden(dir) || !service_can_access(reached, X_OK, NULL))
        return admin_fail(UNIT_MEMBER " has no access to %s", dir);
    return 0;
}

bool adopt_data_has_original(const struct adoption *a)
{
    return datadir_has(a->old_data_dir, a->is_converted ? DATA_MEMBER_DB : DATA_ETCD_DB) &&
           wal_dir_has_segments(a->old_wal_dir);
}

/* Both servers hold a flock for as long as they run. *ret_fd keeps them from starting. */
static int lock_original(const struct adoption *a, int *ret_fd)
{
    CLEANUP(freep) char *path =
        path_in(a->old_data_dir, a->is_converted ? DATA_LOCK : DATA_ETCD_DB);

    *ret_fd = open(path, O_RDONLY | O_CLOEXEC);
    if (*ret_fd >= 0 && flock(*ret_fd, LOCK_EX | LOCK_NB) < 0 && errno == EWOULDBLOCK)
        return admin_fail(
            "a process outside %s is running on %s: name its unit with --unit, or else stop it first",
            a->unit, a->old_data_dir);
    return 0;
}

int adopt_data_check(struct adoption *a, bool is_dir_chosen)
{
    CLEANUP(freep) char *member = path_in(a->old_data_dir, DATA_MEMBER);
    CLEANUP(closep) int lock_fd = -1;
    bool has_wal_dir = *a->wal_dir != '\0';
    uint64_t state_bytes = data_bytes(member, DATA_WAL), wal_bytes = data_bytes(a->old_wal_dir, "");

    a->is_converted = datadir_has(member, DATA_DB);
    if (!adopt_data_has_original(a))
        return admin_fail("%s has no data to adopt: there is no database in %s, or no WAL in %s",
                          a->unit, member, a->old_wal_dir);
    if ((!a->was_running && lock_original(a, &lock_fd) < 0) || check_target(a, a->data_dir) < 0 ||
        (has_wal_dir && check_target(a, a->wal_dir) < 0))
        return -1;
    if (has_wal_dir &&
        (path_is_within(a->wal_dir, a->data_dir) || path_is_within(a->data_dir, a->wal_dir)))
        return admin_fail("--wal-dir and the data directory must not contain each other");
    /* A disk of its own was somebody's decision about latency or space. */
    if (!is_dir_chosen && device_of(member) != device_of(a->data_dir))
        return admin_fail("etcd's data in %s is on another file system than %s: choose the new "
                          "directory with --data-dir, which may also be %s",
                          member, a->data_dir, a->data_dir);
    if (!is_dir_chosen && !has_wal_dir && device_of(a->old_wal_dir) != device_of(member))
        return admin_fail("etcd's WAL in %s has a file system of its own: choose the new WAL "
                          "directory with --wal-dir, or keep the WAL with the data by --data-dir",
                          a->old_wal_dir);
    if (!a->is_converted) /* The copy and its conversion exist side by side. */
        state_bytes *= 2;
    if (!has_wal_dir || device_of(a->wal_dir) == device_of(a->data_dir))
        return check_space(a->data_dir, state_bytes + wal_bytes);
    if (check_space(a->wal_dir, wal_bytes) < 0)
        return -1;
    return check_space(a->data_dir, state_bytes);
}

int adopt_data_check_room(const struct adoption *a)
{
    const char *record = admin_path(ADOPT_RECORD);
    struct statvfs fs;

    if (statvfs(record, &fs) < 0)
        return admin_fail_path(record, errno);
    if ((fs.f_flag & ST_RDONLY) != 0)
        return admin_fail_path(record, EROFS);
    if ((uint64_t)fs.f_bfree * fs.f_frsize < SETTINGS_BYTES)
        return admin_fail_path(record, ENOSPC);
    if (*a->wal_dir != '\0' && files_check_space(a->wal_dir, 0, 0, "the switch") < 0)
        return -1;
    return files_check_space(a->data_dir, 0, 0, "the switch");
}

/* ---- copying ---- */

static int copy_file(const char *from, const char *to)
{
    /* A link in a directory of etcd's user must not make root read another file. */
    CLEANUP(closep) int source = open(from, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    CLEANUP(closep) int target = -1;
    ssize_t n = -1;

    if (source >= 0)
        target = open(to, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    while (target >= 0 && (n = sendfile(target, source, NULL, COPY_STEP_BYTES)) > 0)
        continue;
    return n < 0 ? admin_fail("cannot copy %s to %s: %s", from, to, strerror(errno)) : 0;
}

static int copy_dir(const char *from, const char *to, const char *except)
{
    CLEANUP(listing_fini) struct listing l = list_data(from);

    if (l.count < 0)
        return admin_fail_path(from, errno);
    if (mkdir(to, 0700) < 0)
        return admin_fail_path(to, errno);
    for (int i = 0; i < l.count; i++) {
        CLEANUP(freep) char *source = path_in(from, l.entries[i]->d_name);
        CLEANUP(freep) char *target = path_in(to, l.entries[i]->d_name);
        struct stat st;
        bool is_dir = lstat(source, &st) == 0 && S_ISDIR(st.st_mode);

        if (strcmp(l.entries[i]->d_name, except) != 0 &&
            (is_dir ? copy_dir(source, target, "") : copy_file(source, target)) < 0)
            return -1;
    }
    return 0;
}

static int copy_entry(const struct adoption *a, const char *staging, const char *name)
{
    CLEANUP(freep) char *from = path_in(a->old_data_dir, name);
    CLEANUP(freep) char *to = path_in(staging, name);

    return access(from, F_OK) == 0 ? copy_dir(from, to, DATA_WAL) : 0;
}

/* One line of the output of `conclave-restore --json`. Each text may be NULL. */
struct convert_report {
    const char *warning, *error;
};

static struct convert_report parse_report(struct arena *pool, const char *line)
{
    json_auto_t *json = json_loads(line, 0, NULL);

    return (struct convert_report){.warning = decode_optional_text(pool, json, "warning"),
                                   .error = decode_optional_text(pool, json, "error")};
}

static int convert(const struct adoption *a, const char *staging, const char *wal_dir)
{
    const char *argv[] = {admin_helper("conclave-restore"),
                          "--json",
                          "--take-over",
                          staging,
                          "--wal-dir",
                          wal_dir,
                          "--election-timeout",
                          a->election_ms,
                          "--etcd-version",
                          a->etcd_version,
                          NULL};
    CLEANUP(buf_fini) struct buf err = BUF_INIT;
    int status = admin_run(&(struct admin_run){.argv = argv, .err = &err});
    CLEANUP(freep) char *why = xstrdup((const char *)err.data);

    /* Its summary names the temporary copy, but its warnings are about the data. */
    for (char *rest = (char *)err.data; rest != NULL;) {
        CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
        struct convert_report report = parse_report(&pool, strsep(&rest, "\n"));

        if (report.warning != NULL)
            admin_warn("%s", report.warning);
        if (report.error != NULL) {
            free(why);
            why = xstrdup(report.error);
        }
    }
    return status != 0 ? admin_fail("cannot convert the copy of %s: %s", a->old_data_dir, why) : 0;
}

static int give_to_service(const char *staging)
{
    uid_t uid;
    gid_t gid;

    admin_service_user(&uid, &gid);
    return files_give(staging, uid, gid, "the user conclave");
}

/* Removes the second copy of etcd's files, and gives the rest to the service, durably. */
static int finish_copy(const char *staging)
{
    DIR *dir = opendir(staging);

    for (const struct dirent *entry; dir != NULL && (entry = readdir(dir)) != NULL;)
        if (fnmatch(DATA_OF_ETCD_GLOB, entry->d_name, 0) == 0) {
            CLEANUP(freep) char *path = path_in(staging, entry->d_name);

            tree_remove(path);
        }
    if (dir != NULL)
        closedir(dir);
    return give_to_service(staging) < 0 ? -1 : files_sync(staging);
}

void adopt_data_discard_copy(const struct adoption *a)
{
    CLEANUP(freep) char *staging = path_in(a->data_dir, DATA_ADOPTING);
    CLEANUP(freep) char *wal = path_in(a->wal_dir, DATA_ADOPTING);

    tree_remove(staging);
    if (*a->wal_dir != '\0')
        tree_remove(wal);
}

static int check_original(const struct adoption *a)
{
    return adopt_data_has_original(a) ? 0 : admin_fail("the data in %s is gone", a->old_data_dir);
}

static int make_staging(const struct adoption *a, const char *staging)
{
    if (admin_make_dir(a->data_dir, 0700) < 0 ||
        (*a->wal_dir != '\0' && admin_make_dir(a->wal_dir, 0700) < 0))
        return -1;
    return mkdir(staging, 0700) < 0 && errno != EEXIST ? admin_fail_path(staging, errno) : 0;
}

int adopt_data_copy(const struct adoption *a)
{
    bool has_wal_dir = *a->wal_dir != '\0';
    CLEANUP(freep) char *staging = path_in(a->data_dir, DATA_ADOPTING);
    CLEANUP(freep) char *wal =
        has_wal_dir ? path_in(a->wal_dir, DATA_ADOPTING) : path_in(staging, DATA_MEMBER_WAL);
    CLEANUP(closep) int lock_fd = -1;

    if (check_original(a) < 0)
        return -1;
    adopt_data_discard_copy(a);
    if (lock_original(a, &lock_fd) < 0 || make_staging(a, staging) < 0)
        return -1;
    if (copy_entry(a, staging, DATA_MEMBER) < 0 || copy_entry(a, staging, DATA_FIXTURES) < 0 ||
        copy_dir(a->old_wal_dir, wal, "") < 0 ||
        (!a->is_converted && convert(a, staging, has_wal_dir ? wal : "") < 0))
        return -1;
    return has_wal_dir && finish_copy(wal) < 0 ? -1 : finish_copy(staging);
}

char *adopt_data_staging(const char *dir)
{
    return path_in(dir, DATA_ADOPTING);
}

int adopt_data_begin_live(const struct adoption *a)
{
    CLEANUP(freep) char *staging = path_in(a->data_dir, DATA_ADOPTING);
    CLEANUP(freep) char *fixtures = path_in(staging, DATA_FIXTURES);

    if (check_original(a) < 0 || make_staging(a, staging) < 0)
        return -1;
    tree_remove(fixtures);
    return copy_entry(a, staging, DATA_FIXTURES) < 0 ? -1 : files_sync(staging);
}

int adopt_data_end_live(const struct adoption *a)
{
    CLEANUP(freep) char *staging = path_in(a->data_dir, DATA_ADOPTING);
    CLEANUP(freep) char *wal = path_in(a->wal_dir, DATA_ADOPTING);

    return *a->wal_dir != '\0' && give_to_service(wal) < 0 ? -1 : give_to_service(staging);
}

int adopt_data_sync(const struct adoption *a)
{
    return *a->wal_dir != '\0' && files_sync(a->wal_dir) < 0 ? -1 : files_sync(a->data_dir);
}

/* ---- renaming ---- */

int adopt_data_install(const struct adoption *a)
{
    CLEANUP(freep) char *staging = path_in(a->data_dir, DATA_ADOPTING);
    CLEANUP(freep) char *wal_staging = path_in(a->wal_dir, DATA_ADOPTING);
    CLEANUP(freep) char *wal =
        *a->wal_dir != '\0' ? xstrdup(a->wal_dir) : path_in(a->data_dir, DATA_MEMBER_WAL);

    if (files_move(staging, a->data_dir, is_data) < 0 ||
        (*a->wal_dir != '\0' && files_move(wal_staging, a->wal_dir, is_data) < 0))
        return -1;
    if (!datadir_has(a->data_dir, DATA_MEMBER_DB) || !wal_dir_has_segments(wal))
        return admin_fail("the converted data is not in %s and %s; is a disk not mounted?",
                          a->data_dir, wal);
    adopt_data_discard_copy(a);
    return 0;
}

/* The supervisor creates this file, and it is not copied. */
bool adopt_data_was_used(const struct adoption *a)
{
    return datadir_has(a->data_dir, DATA_LOCK);
}

static int set_aside(const char *dir, enum datadir_place place)
{
    CLEANUP(freep) char *aside = NULL;
    int r = datadir_move_aside(dir, place, DATADIR_UNDO, &aside);

    if (aside != NULL)
        admin_progress("Conclave's files are kept in %s.", aside);
    return r < 0 ? admin_fail_path(dir, r) : 0;
}

int adopt_data_set_aside(const struct adoption *a)
{
    return *a->wal_dir != '\0' && set_aside(a->wal_dir, DATADIR_WAL) < 0
               ? -1
               : set_aside(a->data_dir, DATADIR_TOP);
}

static int set_staging_aside(const char *dir)
{
    CLEANUP(freep) char *staging = path_in(dir, DATA_ADOPTING);
    CLEANUP(freep) char *prefix = path_in(dir, DATA_SET_ASIDE);

    return files_set_aside(staging, prefix, "The copy, which may be incomplete, is");
}

int adopt_data_set_copy_aside(const struct adoption *a)
{
    return *a->wal_dir != '\0' && set_staging_aside(a->wal_dir) < 0
               ? -1
               : set_staging_aside(a->data_dir);
}
