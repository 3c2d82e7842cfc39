/*
 * conclave-restore builds the new files beside the old ones, which move only after that has
 * succeeded. Root becomes the directory's owner before it writes there: the files then have the
 * right owner, and root follows no link that the service's user could have made.
 */
#include "admin/recovery/restore_data.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <inttypes.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/recovery/restore_source.h"
#include "lib/datadir/layout.h"
#include "lib/datadir/member_files.h"
#include "lib/util/text/text.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

int restore_data_open(struct restore_data *r, const char *path, const char *name)
{
    uint8_t tail[sizeof(r->fingerprint)];

    *r = (struct restore_data){
        .name = name, .backup_fd = -1, .lock_fd = -1, .wal_fd = -1, .etcd_fd = -1};
    /* The path of a descriptor is all that a file without a name has. */
    r->backup = starts_with(path, "/proc/self/fd/") ? xstrdup(path) : realpath(path, NULL);
    if (r->backup == NULL || (r->backup_fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC)) < 0)
        return admin_fail_path(name, errno);
    if (lseek(r->backup_fd, -(off_t)sizeof(tail), SEEK_END) < 0 ||
        read(r->backup_fd, tail, sizeof(tail)) != (ssize_t)sizeof(tail))
        return admin_fail("%s is not a snapshot file", name);
    r->fingerprint = wire_load_be64(tail);
    return 0;
}

void restore_data_close(struct restore_data *r)
{
    if (r->was_root && (setresuid(0, 0, 0) < 0 || setgid(r->root_gid) < 0))
        PANIC("cannot become root again");
    umask(022);
    closep(&r->backup_fd);
    closep(&r->lock_fd);
    closep(&r->wal_fd);
    closep(&r->etcd_fd);
    free(r->backup);
}

/* ---- the directories ---- */

/* A new directory belongs to the user who is named like the configuration's group, because
 * `conclave setup` gives the file to root:conclave. */
static void find_owner(const struct restore_data *r, struct stat *ret)
{
    const struct group *group = NULL;
    const struct passwd *user;

    if (stat(r->data_dir, ret) == 0 &&
        (ret->st_uid != 0 || datadir_use_of(r->data_dir) != DATADIR_UNUSED))
        return;
    if (r->config_file != NULL && stat(r->config_file, ret) == 0)
        group = getgrgid(ret->st_gid);
    user = group != NULL ? getpwnam(group->gr_name) : NULL;
    ret->st_uid = user != NULL ? user->pw_uid : 0;
    ret->st_gid = user != NULL ? user->pw_gid : 0;
}

/* An empty directory, such as a new mount point, is given to the owner like a missing one. */
static int make_dir(const char *path, const struct stat *owner)
{
    CLEANUP(freep) char *copy = xstrdup(path);

    (void)tree_make_parents(copy, 0755); /* mkdir reports what matters */
    if (mkdir(path, 0700) < 0 && errno != EEXIST)
        return admin_fail_path(path, errno);
    if (geteuid() == 0 && datadir_use_of(path) == DATADIR_UNUSED && !datadir_is_foreign(path) &&
        lchown(path, owner->st_uid, owner->st_gid) < 0)
        return admin_fail_path(path, errno);
    return 0;
}

/* The saved user ID stays root for restore_data_close, and an executed program does not get it. */
static int become_owner(struct restore_data *r)
{
    struct stat owner;

    find_owner(r, &owner);
    if (make_dir(r->data_dir, &owner) < 0 ||
        (*r->wal_dir != '\0' && make_dir(r->wal_dir, &owner) < 0))
        return -1;
    umask(077);
    if (geteuid() != 0 || owner.st_uid == 0)
        return 0;
    r->was_root = true;
    r->root_gid = getegid();
    if (setgroups(0, NULL) < 0 || setresgid(owner.st_gid, owner.st_gid, owner.st_gid) < 0 ||
        setresuid(owner.st_uid, owner.st_uid, 0) < 0)
        return admin_fail("cannot become the owner of %s: %s", r->data_dir, strerror(errno));
    return 0;
}

static int lock_path(const char *path, int flags, int *fd)
{
    *fd = open(path, flags | O_CLOEXEC, 0600);
    if (*fd >= 0 && flock(*fd, LOCK_EX | LOCK_NB) == 0)
        return 0;
    if (errno != EWOULDBLOCK)
        return admin_fail_path(path, errno);
    return admin_fail("%s is in use: stop the member on every host first (systemctl stop conclave)",
                      path);
}

/* These are the locks of a running member (supervisor/datadir.h), and that of a running etcd. */
static int lock_dirs(struct restore_data *r)
{
    CLEANUP(freep) char *lock = xasprintf("%s/" DATA_LOCK, r->data_dir);
    CLEANUP(freep) char *etcd_db = xasprintf("%s/" DATA_ETCD_DB, r->data_dir);
    int e = access(etcd_db, F_OK) == 0 ? lock_path(etcd_db, O_RDONLY, &r->etcd_fd) : 0;

    if (e == 0)
        e = lock_path(lock, O_RDWR | O_CREAT, &r->lock_fd);
    return e == 0 && *r->wal_dir != '\0' ? lock_path(r->wal_dir, O_RDONLY, &r->wal_fd) : e;
}

int restore_data_lock(struct restore_data *r)
{
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER "/", r->data_dir);

    if (strncmp(r->wal_dir, member, strlen(member)) == 0)
        return admin_fail("wal-dir is inside %s, which moves aside: remove that setting", member);
    return become_owner(r) < 0 ? -1 : lock_dirs(r);
}

/* ---- the files ---- */

/* A file that only root can read is copied through the descriptor that root opened. */
static int make_readable(struct restore_data *r)
{
    CLEANUP(closep) int fd = -1;
    off_t offset = 0;
    ssize_t n;

    if (access(r->backup, R_OK) == 0)
        return 0;
    free(r->backup);
    r->backup = xasprintf("%s/" DATA_RESTORE_COPY, r->data_dir);
    fd = open(r->backup, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return admin_fail_path(r->backup, errno);
    do
        n = sendfile(fd, r->backup_fd, &offset, 1 << 30);
    while (n > 0);
    return n < 0 ? admin_fail_path(r->backup, errno) : 0;
}

char *restore_data_rename(const char *report, const char *path, const char *name)
{
    const char *at = strstr(report, path);

    return at == NULL ? xstrdup(report)
                      : xasprintf("%.*s%s%s", (int)(at - report), report, name, at + strlen(path));
}

/* The token, and so the cluster's ID, depends on the backup. Otherwise a member that was forgotten
 * or got another file would be accepted, with other keys under the same log indexes. */
static int build_member(const struct restore_data *r, const struct restore_member *m)
{
    const struct restore_source *s = m->source != NULL ? m->source : &(struct restore_source){0};
    char *argv[] = {
        xstrdup(admin_helper("conclave-restore")),
        xasprintf("--name=%s", m->name),
        xasprintf("--data-dir=%s/" DATA_RESTORE_STAGE, r->data_dir),
        xasprintf("--wal-dir=%s%s", r->wal_dir, *r->wal_dir != '\0' ? "/" DATA_RESTORE_STAGE : ""),
        xasprintf("--initial-cluster=%s", m->cluster),
        xasprintf("--initial-advertise-peer-urls=%s", m->peer_urls),
        xasprintf("--initial-cluster-token=%s-%" PRIx64 "-%s", m->token, r->fingerprint,
                  m->bump_revision),
        xasprintf("--bump-revision=%s", m->bump_revision),
        xasprintf("--mark-compacted=%d", strcmp(m->bump_revision, "0") != 0),
        xasprintf("--expect-offsite=%d", s->expects_offsite),
        xasprintf("--recover-above=%" PRId64, s->fetched.top_revision),
        xasprintf("--former-dir=%s", r->data_dir),
        xasprintf("--former-wal-dir=%s", r->wal_dir),
        xasprintf("--had-logins=%d", s->fetched.has_auth),
        xasprintf("--allow-older-users=%d", s->allows_older_users),
        xstrdup(r->backup),
        NULL,
    };
    CLEANUP(buf_fini) struct buf report = BUF_INIT;
    CLEANUP(freep) char *text = NULL;
    int status = admin_run(&(struct admin_run){.argv = (const char *const *)argv, .err = &report});

    for (size_t i = 0; i < ARRAY_LEN(argv); i++)
        free(argv[i]);
    if (report.len == 0 && status != 0)
        return admin_fail("conclave-restore ended with status %d", status);
    text = restore_data_rename((const char *)report.data, r->backup, r->name);
    if (status != 0 && admin_wants_json())
        return admin_fail("%s", text);
    for (char *rest = text, *line; (line = strsep(&rest, "\n")) != NULL;)
        if (!r->hides_summary || !starts_with(line, "restored "))
            admin_progress("%s", line);
    return status != 0 ? -1 : 0;
}

static int swap_in(const char *dir, enum datadir_place place, FILE *out)
{
    CLEANUP(freep) char *aside = NULL;
    int e = datadir_move_aside(dir, place, DATADIR_RESTORE, &aside);

    if (e == 0 && aside != NULL)
        fprintf(out, "The old files are kept in %s.\n", aside);
    return e == 0 ? datadir_move_in(dir, place) : e;
}

static int swap(const struct restore_data *r, FILE *out)
{
    CLEANUP(freep) char *mark = xasprintf("%s/" DATA_RESTORE_MARK, r->data_dir);
    int e = mkdir(mark, 0700) == 0 || errno == EEXIST ? tree_sync(r->data_dir) : -errno;

    if (e == 0)
        e = swap_in(r->data_dir, DATADIR_TOP, out);
    if (e == 0 && *r->wal_dir != '\0')
        e = swap_in(r->wal_dir, DATADIR_WAL, out);
    if (e == 0)
        e = rmdir(mark) == 0 ? tree_sync(r->data_dir) : -errno;
    if (e < 0)
        return admin_fail("cannot put the files in place: %s; correct that and restore again",
                          strerror(-e));
    return 0;
}

static void remove_entry(const char *dir, const char *name)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);

    if (*dir != '\0')
        tree_remove(path);
}

static void remove_scratch(const struct restore_data *r)
{
    remove_entry(r->data_dir, DATA_RESTORE_COPY);
    remove_entry(r->data_dir, DATA_RESTORE_STAGE);
    remove_entry(r->wal_dir, DATA_RESTORE_STAGE);
}

static int check_stage(const struct restore_data *r)
{
    CLEANUP(freep) char *dir = xasprintf("%s/" DATA_RESTORE_STAGE "/" DATA_MEMBER, r->data_dir);
    struct db_id id;
    int e;

    if (r->check == NULL)
        return 0;
    e = db_id_read(dir, &id);
    return e < 0 ? admin_fail_path(dir, -e) : r->check(r, id.cluster_id);
}

int restore_data_replace(struct restore_data *r, const struct restore_member *member, FILE *out)
{
    int e;

    assert(r->lock_fd >= 0);
    remove_scratch(r);
    if (member != NULL &&
        (make_readable(r) < 0 || build_member(r, member) < 0 || check_stage(r) < 0))
        e = admin_fail("the data in %s is unchanged", r->data_dir);
    else
        e = swap(r, out);
    remove_scratch(r);
    return e;
}
