#include "admin/host/member_data.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/file.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/cluster/hosts.h"
#include "lib/datadir/member_files.h"
#include "lib/settings/drift.h"
#include "lib/util/xmalloc.h"

bool member_data_is_listed(const char *data_dir, const struct raft_members *list,
                           const char *address)
{
    CLEANUP(freep) char *member_dir = xasprintf("%s/" DATA_MEMBER, data_dir);
    struct db_id id;
    bool has_id = db_id_read(member_dir, &id) == 0;

    if (has_id && id.cluster_id != list->cluster_id)
        return false;
    FOR_EACH(m, list->items, list->count)
        if (has_id ? id.member_id == m->id : host_same_address(m->address, address))
            return true;
    return false;
}

int member_data_check_dir(const char *data_dir)
{
    bool is_ours = datadir_has(data_dir, DATA_LOCK) && datadir_has(data_dir, DATA_FORMAT);
    DIR *dir = is_ours ? NULL : opendir(data_dir);
    const struct dirent *e;
    int r = 0;

    while (dir != NULL && r == 0 && (e = readdir(dir)) != NULL)
        if (!datadir_knows(e->d_name))
            r = admin_fail("%s contains %s; give the member a directory of its own with --data-dir",
                           data_dir, e->d_name);
    if (dir != NULL)
        closedir(dir);
    return r;
}

static int move_aside(const char *dir, enum datadir_place place)
{
    CLEANUP(freep) char *aside = NULL;
    int r = datadir_move_aside(dir, place, DATADIR_RESET, &aside);

    if (r == 0 && aside != NULL)
        admin_progress("The old data is kept in %s.", aside);
    return r < 0 ? admin_fail_path(dir, r) : 0;
}

/* The member holds this lock while any of its daemons runs. */
static int lock_data(const char *data_dir, int *ret_fd)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_LOCK, data_dir);

    *ret_fd = open(path, O_RDONLY | O_CLOEXEC);
    if (*ret_fd >= 0 && flock(*ret_fd, LOCK_EX | LOCK_NB) < 0)
        return admin_fail("%s is in use by a member that " UNIT_MEMBER " did not start; stop it",
                          data_dir);
    return 0;
}

int member_data_check_unused(const char *data_dir)
{
    CLEANUP(closep) int lock = -1;

    return lock_data(data_dir, &lock);
}

int member_data_set_aside(const char *data_dir, const char *wal_dir)
{
    CLEANUP(closep) int lock = -1;

    /* The WAL goes first, since wal-dir may be inside member/. */
    if (lock_data(data_dir, &lock) < 0 ||
        (*wal_dir != '\0' && move_aside(wal_dir, DATADIR_WAL) < 0))
        return -1;
    if (move_aside(data_dir, DATADIR_TOP) < 0)
        return -1;
    drift_forget_data_dir(admin_path(ADMIN_STATE_DIR));
    return 0;
}
