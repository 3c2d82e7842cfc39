#include "admin/host/member_data.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/config.h"
#include "admin/host/system.h"
#include "lib/util/cluster/hosts.h"
#include "lib/datadir/format.h"
#include "lib/datadir/member_files.h"
#include "lib/settings/drift.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"

static const char *copy_dir(struct arena *pool, const char *dir)
{
    size_t len = strlen(dir);

    while (len > 1 && dir[len - 1] == '/')
        len--;
    return pool_printf(pool, "%.*s", (int)len, dir);
}

int member_dirs_choose(struct arena *pool, const struct ctl_args *args, struct member_dirs *ret)
{
    CLEANUP(admin_settings_fini) struct admin_settings s = {0};
    CLEANUP(freep) char *why = NULL;
    const char *data = ctl_args_string(args, "data-dir"), *wal = ctl_args_string(args, "wal-dir");
    bool has_config = admin_config_exists() && admin_settings_try(NULL, &s, &why) == 0;
    const char *own = has_config ? admin_setting(&s, "data-dir") : admin_path(ADMIN_STATE_DIR);
    const char *trust = "";
    bool is_own;

    if (*data == '\0' && (ctl_args_given(args, "data-dir") || *wal != '\0'))
        return admin_fail_usage("--data-dir is missing or empty");
    if (*data == '\0' && why != NULL)
        return admin_fail("%s. Correct that, or give --data-dir", why);
    if (*data == '\0') {
        data = own;
        trust = admin_trust_dir(&s);
    }
    data = copy_dir(pool, data);
    is_own = strcmp(data, copy_dir(pool, own)) == 0 || paths_are_same_file(data, own);
    if (*wal == '\0' && has_config && is_own)
        wal = admin_setting(&s, "wal-dir");
    *ret = (struct member_dirs){data, copy_dir(pool, wal), copy_dir(pool, trust), is_own};
    return 0;
}

/* Replaces *fd, which then holds the lock unless another process has it. */
static bool is_locked(const char *dir, const char *name, int *fd)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);

    closep(fd);
    *fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    return *fd >= 0 && flock(*fd, LOCK_EX | LOCK_NB) < 0 && errno == EWOULDBLOCK;
}

bool member_data_is_locked(const char *data_dir, const char *wal_dir)
{
    CLEANUP(closep) int fd = -1;

    return is_locked(data_dir, DATA_LOCK, &fd) || is_locked(data_dir, DATA_ETCD_DB, &fd) ||
           (*wal_dir != '\0' && is_locked(wal_dir, ".", &fd));
}

int member_data_lock(const char *data_dir, int *ret_fd)
{
    if (is_locked(data_dir, DATA_LOCK, ret_fd))
        return admin_fail("%s is in use by a member that " UNIT_MEMBER " did not start; stop it",
                          data_dir);
    return 0;
}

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

int member_data_move_aside(const char *data_dir, const char *wal_dir)
{
    CLEANUP(closep) int lock = -1;
    int r;

    if (member_data_lock(data_dir, &lock) < 0)
        return -1;
    /* The WAL goes first, since wal-dir may be inside member/. */
    if (*wal_dir != '\0' && move_aside(wal_dir, DATADIR_WAL) < 0)
        return -1;
    if (move_aside(data_dir, DATADIR_TOP) < 0)
        return -1;
    /* Without the data, the directory belongs to no cluster version. */
    r = datadir_format_read(data_dir) > DATADIR_FORMAT_INITIAL
            ? datadir_format_write(data_dir, DATADIR_FORMAT_INITIAL)
            : 0;
    return r < 0 ? admin_fail_path(data_dir, r) : 0;
}

int member_data_set_aside(const char *data_dir, const char *wal_dir)
{
    if (member_data_move_aside(data_dir, wal_dir) < 0)
        return -1;
    drift_forget_data_dir(admin_path(ADMIN_STATE_DIR));
    return 0;
}
