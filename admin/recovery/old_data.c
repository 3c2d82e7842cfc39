/* See old_data.h. The table of lib/datadir decides what is old data, so live files are never found. */
#include "admin/recovery/old_data.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "admin/adopt/record.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/datadir/uncompared.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

struct search {
    struct arena *pool;
    const struct member_dirs *dirs;
    struct old_data found;
};

/* Adds up the size of a tree, and may delete it. Root runs this among the service's files, so it
 * follows no link. Returns 0 or a negative errno, which is -EXDEV at a mount point. */
static int walk(int parent, const char *name, dev_t device, bool deletes, int64_t *bytes)
{
    struct stat st;
    int r = 0;

    if (fstatat(parent, name, &st, AT_SYMLINK_NOFOLLOW) < 0)
        return errno == ENOENT ? 0 : -errno;
    *bytes += (int64_t)st.st_blocks * 512;
    if (S_ISDIR(st.st_mode)) {
        DIR *dir;
        int fd;

        if (st.st_dev != device)
            return -EXDEV;
        if ((fd = openat(parent, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)) < 0)
            return -errno;
        if ((dir = fdopendir(fd)) == NULL) {
            close(fd);
            return -ENOMEM;
        }
        for (const struct dirent *e; r == 0 && (e = readdir(dir)) != NULL;)
            if (strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0)
                r = walk(fd, e->d_name, device, deletes, bytes);
        closedir(dir);
    }
    if (r == 0 && deletes && unlinkat(parent, name, S_ISDIR(st.st_mode) ? AT_REMOVEDIR : 0) < 0)
        r = -errno;
    return r;
}

int old_data_delete(const struct old_item *item)
{
    int64_t bytes = 0;
    int r = walk(AT_FDCWD, item->path, item->st.st_dev, true, &bytes);

    return r < 0 ? admin_fail_path(item->path, r) : 0;
}

/* ---- one item ---- */

static const char *describe(const char *name)
{
    static const struct {
        const char *prefix, *text;
    } kinds[] = {
        {DATA_WAL_CORRUPT, "a WAL that a repair has replaced"},
        {DATA_DB_CORRUPT, "a keyspace that a repair has replaced"},
        {DATA_DB_KEPT, "a former keyspace, which may have writes that the cluster lacks"},
        {DATA_ENTRIES_KEPT, "requests that a leader has replaced in this member's log"},
        {DATA_REPLACED, "the data of a member that became a standby"},
        {DATA_FORMER_LEARNER, "the data of a learner that became a standby"},
        {DATA_BEFORE_RESTORE, "the data that a restore has replaced"},
        {DATA_SET_ASIDE, "the data from before a leave, join, reset or adopt --undo"},
    };

    FOR_EACH(kind, kinds, ARRAY_LEN(kinds))
        if (starts_with(name, kind->prefix))
            return kind->text;
    return "etcd's files from before the migration";
}

/* The table's pattern also fits names that a user may have given to a backup of etcd. */
static bool is_of_migration(const char *name)
{
    const char *end = strptime(name, DATA_OF_ETCD_TIME, &(struct tm){0});

    return end != NULL && *end == '\0';
}

/* Whether the cluster is known to have all of it. */
static bool is_redundant(const struct member_dirs *dirs, const char *name)
{
    return is_of_migration(name) && datadir_has_data(dirs->data, dirs->wal) &&
           !datadir_has(dirs->data, DATA_MEMBER "/" DATA_UNCOMPARED);
}

static bool contains(const char *path, const char *dir)
{
    CLEANUP(freep) char *outer = realpath(path, NULL), *inner = realpath(dir, NULL);

    return outer != NULL && inner != NULL && starts_with(inner, outer) &&
           strchr("/", inner[strlen(outer)]) != NULL;
}

static bool has_in_either(const struct member_dirs *dirs, const char *name)
{
    return datadir_has(dirs->data, name) || (*dirs->wal != '\0' && datadir_has(dirs->wal, name));
}

static const char *why_in_use(const struct member_dirs *dirs, const char *path, const char *name)
{
    const char *record = admin_path(ADOPT_RECORD);
    bool is_etcds = is_of_migration(name);

    if (member_data_is_locked(path, path) || contains(path, dirs->data) ||
        contains(path, dirs->wal))
        return "a member uses it";
    if (starts_with(name, DATA_BEFORE_RESTORE) && datadir_has(dirs->data, DATA_RESTORE_MARK))
        return "a restore has not finished";
    if (is_etcds && (has_in_either(dirs, DATA_TAKING_OVER) || has_in_either(dirs, DATA_TAKEN_OVER)))
        return "the migration has not finished";
    if (!is_etcds && !starts_with(name, DATA_SET_ASIDE))
        return NULL;
    if (access(record, F_OK) == 0 && access(record, R_OK) != 0)
        return "only root can tell whether conclave adopt needs it";
    return adoption_unfinished() != NULL ? "conclave adopt has not finished" : NULL;
}

static int add(struct search *s, const char *dir, const char *name, const char *description)
{
    struct old_item item = {.path = pool_printf(s->pool, "%s/%s", dir, name),
                            .description = description};
    struct stat of_dir;
    int r;

    if (lstat(item.path, &item.st) < 0 || stat(dir, &of_dir) < 0)
        return errno == ENOENT ? 0 : admin_fail_path(item.path, errno);
    FOR_EACH(known, s->found.items, s->found.count) /* Two settings can name one directory. */
        if (known->st.st_dev == item.st.st_dev && known->st.st_ino == item.st.st_ino)
            return 0;
    r = walk(AT_FDCWD, item.path, of_dir.st_dev, false, &item.bytes);
    if (r < 0 && r != -EXDEV)
        return admin_fail_path(item.path, r);
    item.in_use = r < 0 ? "a file system is mounted there" : why_in_use(s->dirs, item.path, name);
    item.may_be_only_copy = !S_ISDIR(item.st.st_mode) || !is_redundant(s->dirs, name);
    *POOL_PUSH(s->pool, s->found.items, s->found.count) = item;
    return 0;
}

/* ---- the directories ---- */

/* The first row that fits counts, which excludes the files of a repair in progress. */
static bool is_old(const char *prefix, const char *name, enum datadir_place place)
{
    CLEANUP(freep) char *path = xasprintf("%s%s", prefix, name);

    FOR_EACH(e, datadir_entries, datadir_entry_count)
        if ((e->places & place) != 0 && fnmatch(e->glob, path, FNM_PATHNAME) == 0)
            return e->kind == DATADIR_OLD_DATA;
    return false;
}

/* `prefix` is what the table has before the names in `dir`. NULL: `dir` has the host's keys. */
static int search_dir(struct search *s, const char *dir, const char *prefix,
                      enum datadir_place place)
{
    struct dirent **names = NULL;
    int count = scandir(dir, &names, NULL, alphasort), r = 0;

    if (count < 0)
        return errno == ENOENT ? 0 : admin_fail_path(dir, errno);
    for (int i = 0; i < count; i++) {
        const char *name = names[i]->d_name;

        if (r == 0 && prefix == NULL && starts_with(name, DATA_SET_ASIDE))
            r = add(s, dir, name, "the keys from before a reset, with the CA key");
        else if (r == 0 && prefix != NULL && is_old(prefix, name, place))
            r = add(s, dir, name, describe(name));
        free(names[i]);
    }
    free(names);
    return r;
}

int old_data_find(struct arena *pool, const struct member_dirs *dirs, struct old_data *ret)
{
    struct search s = {.pool = pool, .dirs = dirs};

    if (search_dir(&s, dirs->data, "", DATADIR_TOP) < 0 ||
        search_dir(&s, pool_printf(pool, "%s/" DATA_MEMBER, dirs->data), DATA_MEMBER "/",
                   DATADIR_TOP) < 0 ||
        search_dir(&s, pool_printf(pool, "%s/" DATA_MEMBER_WAL, dirs->data), "", DATADIR_WAL) < 0 ||
        (*dirs->wal != '\0' && search_dir(&s, dirs->wal, "", DATADIR_WAL) < 0) ||
        (*dirs->trust != '\0' &&
         search_dir(&s, pool_printf(pool, "%s/authority", dirs->trust), NULL, DATADIR_TOP) < 0))
        return -1;
    *ret = s.found;
    return 0;
}
