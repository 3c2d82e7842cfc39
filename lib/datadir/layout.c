/* The table of a data directory's entries, and what follows from it. test_datadir compares it with
 * the rows of docs/reference/files.md. */
#include "lib/datadir/layout.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/datadir/predecessors.h"
#include "lib/datadir/rescue_request.h"
#include "lib/datadir/uncompared.h"
#include "lib/util/macros.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

enum {
    TOP = DATADIR_TOP,
    WAL = DATADIR_WAL,
    UNDO = DATADIR_UNDO,
    COMMANDS = DATADIR_RESET | DATADIR_RESTORE | UNDO,
    STANDBY = DATADIR_REPLACE | DATADIR_DISMISS,
};

#define IN_MEMBER(name) DATA_MEMBER "/" name, TOP

const struct datadir_entry datadir_entries[] = {
    {DATA_LOCK, TOP, .movers = UNDO},
    {DATA_FORMAT, TOP, .movers = DATADIR_RESTORE | UNDO},
    {DATA_FIXTURES, TOP, .movers = UNDO},
    {DATA_ELSEWHERE "*", TOP, .movers = UNDO},
    {DATA_RUN_PREFIX "*", TOP, .movers = UNDO},
    {DATA_PROBE, WAL, .movers = UNDO},
    {DATA_DISCOVERY, TOP, .movers = UNDO},
    {DATA_MEMBER, TOP, .movers = COMMANDS | STANDBY},
    {DATA_SEGMENTS, WAL, DATADIR_DATA, COMMANDS | STANDBY | DATADIR_REPAIR},
    {IN_MEMBER(DATA_DB), .kind = DATADIR_AUXILIARY},
    {IN_MEMBER(DATA_DB_ID), .kind = DATADIR_DATA},
    {DATA_ETCD_DB, TOP, .kind = DATADIR_DATA},
    {DATA_PROXY, TOP, .movers = COMMANDS},
    {DATA_RESCUE "*", TOP, .movers = COMMANDS | STANDBY},
    /* A restore sets this mark before it moves anything. */
    {DATA_RESTORE_MARK, TOP, .movers = DATADIR_RESET | UNDO},
    {DATA_RESTORE_COPY, TOP, .movers = UNDO},
    {DATA_RESTORE_STAGE, TOP | WAL, .movers = UNDO},
    {DATA_RESTORING, TOP, .movers = UNDO},
    {DATA_TAKING_OVER, TOP | WAL, .movers = UNDO},
    /* The next start would complete that migration, over the new data. */
    {DATA_TAKEN_OVER, TOP | WAL, .movers = COMMANDS},
    {DATA_ADOPTING, TOP | WAL, .kind = DATADIR_AUXILIARY},
    {DATA_RETURN_SNAPSHOT, TOP, .movers = UNDO},
    {DATA_WAL_CORRUPT_NEW, WAL, .movers = COMMANDS},
    {DATA_WAL_CORRUPT "*", WAL, DATADIR_OLD_DATA, COMMANDS},
    {IN_MEMBER(DATA_DB_CORRUPT "*"), .kind = DATADIR_OLD_DATA},
    {IN_MEMBER(DATA_DB_KEPT "*"), .kind = DATADIR_OLD_DATA},
    {IN_MEMBER(DATA_ENTRIES_KEPT "*"), .kind = DATADIR_OLD_DATA},
    {DATA_REPLACED "*", TOP | WAL, DATADIR_OLD_DATA, UNDO},
    {DATA_FORMER_LEARNER "*", TOP | WAL, DATADIR_OLD_DATA, UNDO},
    {DATA_BEFORE_RESTORE "*", TOP | WAL, DATADIR_OLD_DATA, UNDO},
    {DATA_SET_ASIDE "*", TOP | WAL, .kind = DATADIR_OLD_DATA},
    {DATA_OF_ETCD_GLOB, TOP | WAL, .kind = DATADIR_OLD_DATA},
    {DATA_LOST_FOUND, TOP | WAL, .kind = DATADIR_AUXILIARY},
};
const size_t datadir_entry_count = ARRAY_LEN(datadir_entries);

/* ---- what is there ---- */

static const struct datadir_entry *entry_of(const char *name, unsigned int places)
{
    for (size_t i = 0; i < datadir_entry_count; i++)
        if ((datadir_entries[i].places & places) != 0 &&
            fnmatch(datadir_entries[i].glob, name, 0) == 0)
            return &datadir_entries[i];
    return NULL;
}

static bool is_dot(const char *name)
{
    return strcmp(name, ".") == 0 || strcmp(name, "..") == 0;
}

static bool has_any(const char *path, bool (*is_wanted)(const char *name))
{
    DIR *dir = opendir(path);
    const struct dirent *e;
    bool found = false;

    while (dir != NULL && !found && (e = readdir(dir)) != NULL)
        found = is_wanted(e->d_name);
    if (dir != NULL)
        closedir(dir);
    return found;
}

bool datadir_has(const char *dir, const char *path)
{
    CLEANUP(freep) char *whole = xasprintf("%s/%s", dir, path);

    return access(whole, F_OK) == 0;
}

enum datadir_use datadir_use_of(const char *data_dir)
{
    if (datadir_has(data_dir, DATA_MEMBER))
        return datadir_has(data_dir, DATA_PROXY) ? DATADIR_BOTH : DATADIR_MEMBER;
    return datadir_has(data_dir, DATA_PROXY) ? DATADIR_PROXY : DATADIR_UNUSED;
}

static bool is_segment(const char *name)
{
    const struct datadir_entry *e = entry_of(name, WAL);

    return e != NULL && e->kind == DATADIR_DATA;
}

bool wal_dir_has_segments(const char *wal_dir)
{
    return has_any(wal_dir, is_segment);
}

bool datadir_has_data(const char *data_dir, const char *wal_dir)
{
    CLEANUP(freep) char *inner = xasprintf("%s/" DATA_MEMBER_WAL, data_dir);

    for (size_t i = 0; i < datadir_entry_count; i++)
        if (datadir_entries[i].kind == DATADIR_DATA && datadir_entries[i].places == TOP &&
            datadir_has(data_dir, datadir_entries[i].glob))
            return true;
    return wal_dir_has_segments(inner) || wal_dir_has_segments(wal_dir);
}

static bool is_current(const char *name)
{
    const struct datadir_entry *e = entry_of(name, TOP | WAL);

    return *name != '.' && strcmp(name, DATA_LOST_FOUND) != 0 &&
           (e == NULL || e->kind != DATADIR_OLD_DATA);
}

bool datadir_has_files(const char *dir)
{
    return has_any(dir, is_current);
}

static bool is_left_by_repair(const char *name)
{
    CLEANUP(freep) char *in_member = xasprintf(DATA_MEMBER "/%s", name);
    const struct datadir_entry *e = entry_of(in_member, TOP);

    if (e == NULL)
        e = entry_of(name, WAL);
    return e != NULL && e->kind == DATADIR_OLD_DATA;
}

bool member_dir_has_old_data(const char *member_dir)
{
    CLEANUP(freep) char *wal = xasprintf("%s/" DATA_WAL, member_dir);

    return has_any(member_dir, is_left_by_repair) || has_any(wal, is_left_by_repair) ||
           datadir_has(member_dir, DATA_DB "/" DATA_KEEP_MARK);
}

bool datadir_knows(const char *name)
{
    return is_dot(name) || entry_of(name, TOP) != NULL;
}

static bool is_foreign(const char *name)
{
    return is_current(name) && !datadir_knows(name);
}

bool datadir_is_foreign(const char *data_dir)
{
    return datadir_use_of(data_dir) == DATADIR_UNUSED && has_any(data_dir, is_foreign);
}

/* ---- moving ---- */

bool datadir_moves(const char *name, enum datadir_place place, enum datadir_mover mover)
{
    const struct datadir_entry *e = entry_of(name, place);

    if (e != NULL)
        return (e->movers & mover) != 0;
    /* An adoption begins with empty directories, so all but temporary files are Conclave's. */
    return mover == DATADIR_UNDO && !is_dot(name) && fnmatch("*.tmp", name, 0) != 0;
}

/* Root may run this, and the service's user has to be able to remove the result. */
static int make_unique(const char *dir, char **ret)
{
    struct stat owner;

    *ret = xasprintf("%s/" DATA_SET_ASIDE "XXXXXX", dir);
    if (stat(dir, &owner) < 0 || mkdtemp(*ret) == NULL ||
        (geteuid() == 0 && lchown(*ret, owner.st_uid, owner.st_gid) < 0))
        return -errno;
    return 0;
}

static int make_numbered(const char *dir, char **ret)
{
    for (unsigned int number = 1;; number++) {
        free(*ret);
        *ret = xasprintf("%s/" DATA_BEFORE_RESTORE "%u", dir, number);
        if (mkdir(*ret, 0700) == 0)
            return 0;
        if (errno != EEXIST)
            return -errno;
    }
}

static int make_aside(const char *dir, enum datadir_mover mover, bool is_renamed, char **ret)
{
    if (mover == DATADIR_RESET || mover == DATADIR_UNDO)
        return make_unique(dir, ret);
    if (mover == DATADIR_RESTORE)
        return make_numbered(dir, ret);
    *ret = xasprintf("%s/%s", dir,
                     mover == DATADIR_REPAIR    ? DATA_WAL_CORRUPT_NEW
                     : mover == DATADIR_REPLACE ? DATA_REPLACED
                                                : DATA_FORMER_LEARNER);
    return is_renamed || mkdir(*ret, 0700) == 0 || errno == EEXIST ? 0 : -errno;
}

/* If *to is NULL, the first entry creates the directory for old data. */
static int move(const char *from, enum datadir_place place, enum datadir_mover mover, char **to)
{
    /* A standby's old member/ becomes that directory itself. */
    bool is_renamed = place == DATADIR_TOP && (mover & STANDBY) != 0;
    DIR *dir = opendir(from);
    const struct dirent *e;
    int r = 0;

    if (dir == NULL)
        return errno == ENOENT ? 0 : -errno;
    while (r == 0 && (e = readdir(dir)) != NULL) {
        CLEANUP(freep) char *target = NULL;

        if (!datadir_moves(e->d_name, place, mover))
            continue;
        if (*to == NULL &&
            ((r = make_aside(from, mover, is_renamed, to)) < 0 || (r = tree_sync(from)) < 0))
            break;
        target = is_renamed ? xstrdup(*to) : xasprintf("%s/%s", *to, e->d_name);
        if (renameat(dirfd(dir), e->d_name, AT_FDCWD, target) < 0)
            r = -errno;
    }
    closedir(dir);
    if (r == 0 && *to != NULL && (r = tree_sync(*to)) == 0)
        r = tree_sync(from);
    return r;
}

int datadir_move_aside(const char *dir, enum datadir_place place, enum datadir_mover mover,
                       char **ret_aside)
{
    assert(*dir != '\0');
    assert(__builtin_popcount(mover) == 1);
    *ret_aside = NULL;
    return move(dir, place, mover, ret_aside);
}

int datadir_move_in(const char *dir, enum datadir_place place)
{
    CLEANUP(freep) char *stage = xasprintf("%s/" DATA_RESTORE_STAGE, dir);
    CLEANUP(freep) char *to = xstrdup(dir);

    assert(*dir != '\0');
    return move(stage, place, DATADIR_RESTORE, &to);
}
