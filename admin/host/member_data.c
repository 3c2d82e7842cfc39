#include "admin/host/member_data.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/trust/fields.h"
#include "lib/util/advice.h"
#include "lib/util/hosts.h"
#include "lib/datadir/member_files.h"
#include "lib/util/tree.h"
#include "lib/util/xmalloc.h"

static bool has_entry(const char *dir, const char *name)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);

    return access(path, F_OK) == 0;
}

bool member_data_exists(const char *data_dir, const char *wal_dir)
{
    CLEANUP(freep) char *inner = xasprintf("%s/member/wal", data_dir);

    return wal_dir_has_segments(inner) || (*wal_dir != '\0' && wal_dir_has_segments(wal_dir)) ||
           has_entry(data_dir, "member/db.id") || has_entry(data_dir, "member/snap/db");
}

bool member_data_is_listed(const char *data_dir, const json_t *list, const char *address)
{
    CLEANUP(freep) char *member_dir = xasprintf("%s/member", data_dir);
    const json_t *members = json_object_get(list, "members");
    struct db_id id;
    bool has_id = db_id_read(member_dir, &id) == 0;

    if (has_id && id.cluster_id != strtoull(field_text(list, "cluster_id"), NULL, 16))
        return false;
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *m = json_array_get(members, i);

        if (has_id ? id.member_id == strtoull(field_text(m, "id"), NULL, 16)
                   : host_same_address(field_text(m, "address"), address))
            return true;
    }
    return false;
}

int member_data_check_dir(const char *data_dir)
{
    static const char ours[] =
        "@(.|..|.restore-*|lost+found|lock|format|member|proxy|fixtures|" ADVICE_SET_ASIDE
        "*|before-restore-*|restore-unfinished)";
    DIR *dir =
        has_entry(data_dir, "lock") && has_entry(data_dir, "format") ? NULL : opendir(data_dir);
    const struct dirent *e;
    int r = 0;

    while (dir != NULL && r == 0 && (e = readdir(dir)) != NULL)
        if (fnmatch(ours, e->d_name, FNM_EXTMATCH) != 0)
            r = admin_fail("%s contains %s; give the member a directory of its own with --data-dir",
                           data_dir, e->d_name);
    if (dir != NULL)
        closedir(dir);
    return r;
}

/* Either directory may be a mount point, so only entries move. */
static int move_aside(const char *from, const char *pattern)
{
    CLEANUP(freep) char *aside = NULL;
    DIR *dir = opendir(from);
    const struct dirent *e;
    struct stat owner;
    int r = 0;

    if (dir == NULL)
        return errno == ENOENT ? 0 : admin_fail_path(from, errno);
    while (r == 0 && (e = readdir(dir)) != NULL) {
        CLEANUP(freep) char *to = NULL;

        if (fnmatch(pattern, e->d_name, FNM_EXTMATCH) != 0)
            continue;
        if (aside == NULL) {
            aside = xasprintf("%s/" ADVICE_SET_ASIDE "XXXXXX", from);
            if (mkdtemp(aside) == NULL || fstat(dirfd(dir), &owner) < 0 ||
                lchown(aside, owner.st_uid, owner.st_gid) < 0)
                r = -errno;
        }
        to = xasprintf("%s/%s", aside, e->d_name);
        if (r == 0 && renameat(dirfd(dir), e->d_name, AT_FDCWD, to) < 0)
            r = -errno;
    }
    closedir(dir);
    if (r == 0 && aside != NULL && (r = tree_sync(aside)) == 0 && (r = tree_sync(from)) == 0)
        admin_progress("The old data is kept in %s.", aside);
    return r < 0 ? admin_fail_path(from, r) : 0;
}

/* The member holds this lock while any of its daemons runs. */
static int lock_data(const char *data_dir, int *ret_fd)
{
    CLEANUP(freep) char *path = xasprintf("%s/lock", data_dir);

    *ret_fd = open(path, O_RDONLY | O_CLOEXEC);
    if (*ret_fd >= 0 && flock(*ret_fd, LOCK_EX | LOCK_NB) < 0)
        return admin_fail("%s is in use by a member that " UNIT_MEMBER " did not start; stop it",
                          data_dir);
    return 0;
}

int member_data_set_aside(const char *data_dir, const char *wal_dir)
{
    CLEANUP(closep) int lock = -1;

    /* The WAL goes first, since wal-dir may be inside member/. */
    if (lock_data(data_dir, &lock) < 0 ||
        (*wal_dir != '\0' && move_aside(wal_dir, "@(*.wal|" WAL_SET_ASIDE "*)") < 0))
        return -1;
    return move_aside(data_dir, "@(member|proxy|taken-over|restore-unfinished)");
}
