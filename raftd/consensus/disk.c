/* Makes the folders, takes the lock, and opens or creates the log. */
#include "raftd/consensus/disk.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

enum { LOCK_WAIT_MS = 10000 }; /* for a predecessor that is ending */

struct disk {
    struct disk_args args;
    char *member_dir, *wal_dir, *snap_dir;
    int lock_fd;
    struct wal_options wal_options;
    struct wal *wal;
};

struct disk *disk_new(const struct disk_args *args)
{
    struct disk *d = xcalloc(1, sizeof(*d));

    d->args = *args;
    d->lock_fd = -1;
    d->member_dir = xasprintf("%s/member", args->self->conf->data_dir);
    d->snap_dir = xasprintf("%s/snap", d->member_dir);
    d->wal_dir = *args->self->conf->wal_dir != '\0' ? xstrdup(args->self->conf->wal_dir)
                                                    : xasprintf("%s/wal", d->member_dir);
    return d;
}

void disk_free(struct disk *d)
{
    if (d == NULL)
        return;
    wal_close(d->wal);
    free(d->member_dir);
    free(d->wal_dir);
    free(d->snap_dir);
    if (d->lock_fd >= 0)
        close(d->lock_fd);
    free(d);
}

/* A new folder's name must be as durable as the files that are synced in it. */
static int sync_parent(const char *path)
{
    CLEANUP(freep) char *parent = xasprintf("%s/..", path);
    CLEANUP(closep) int fd = open(parent, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    return fd >= 0 && fsync(fd) == 0 ? 0 : -errno;
}

static int make_dir(const char *path, const char *what)
{
    struct stat st;
    bool made = mkdir(path, 0700) == 0;

    if ((!made && errno != EEXIST) || (made && sync_parent(path) != 0)) {
        int err = errno;

        log_error("cannot access %s directory: %s: %s", what, path, strerror(err));
        return -err;
    }
    if (stat(path, &st) != 0 || !S_ISDIR(st.st_mode)) {
        log_error("cannot access %s directory: %s: not a directory", what, path);
        return -ENOTDIR;
    }
    if (access(path, W_OK | X_OK) != 0) {
        int err = errno;

        log_error("cannot write to %s directory: %s: %s", what, path, strerror(err));
        return -err;
    }
    return 0;
}

static int take_lock(struct disk *d)
{
    CLEANUP(freep) char *path = xasprintf("%s/raftd.lock", d->member_dir);
    const struct timespec pause = {.tv_nsec = 20 * 1000 * 1000};

    d->lock_fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (d->lock_fd < 0) {
        int err = errno;

        log_error("%s: %s", path, strerror(err));
        return -err;
    }
    /* A predecessor that is ending holds the lock for a moment. */
    for (int waited = 0; flock(d->lock_fd, LOCK_EX | LOCK_NB) != 0; waited += 20) {
        if (errno != EWOULDBLOCK || waited >= LOCK_WAIT_MS) {
            log_error("%s is locked by another process", path);
            return -EBUSY;
        }
        nanosleep(&pause, NULL); /* The loop does not run yet, so no request waits. */
    }
    return 0;
}

void disk_report_corruption(struct disk *d, const char *text)
{
    daemon_fatal(d->args.self->daemon, "the log is damaged: %s; " DAEMON_DAMAGE_ADVICE, text);
}

static int open_existing(struct disk *d)
{
    struct wal_error err = {.text = ""};
    const struct wal_info *info;
    int e = wal_open(&d->wal_options, NULL, &d->wal, &err);

    if (e == -EBADMSG)
        disk_report_corruption(d, err.text);
    if (e != 0) {
        log_error("cannot read the log: %s: %s", strerror(-e), err.text);
        return e;
    }
    info = wal_info(d->wal);
    if (info->repaired_bytes != 0)
        log_warn("%s: cut a torn tail of %" PRIu64 " bytes at %" PRIu64, info->repaired_file,
                 info->repaired_bytes, info->repaired_offset);
    log_info("restarting member %016" PRIx64 " in cluster %016" PRIx64 " at commit index %" PRIu64
             ", log %" PRIu64 "..%" PRIu64 ", term %" PRIu64,
             info->metadata.member_id, info->metadata.cluster_id, info->hard_state.commit,
             info->first_index, info->last_index, info->hard_state.term);
    return 0;
}

int disk_open(struct disk *d)
{
    int e = make_dir(d->args.self->conf->data_dir, "data");

    if (e == 0)
        e = make_dir(d->member_dir, "member");
    if (e == 0)
        e = make_dir(d->snap_dir, "snapshot");
    if (e == 0)
        e = take_lock(d);
    if (e != 0)
        return e;
    d->wal_options = (struct wal_options){.wal_dir = d->wal_dir,
                                          .snap_dir = d->snap_dir,
                                          .unsafe_no_fsync = d->args.self->conf->unsafe_no_fsync};
    e = wal_exists(&d->wal_options);
    if (e < 0) {
        log_error("cannot write to WAL directory: %s: %s", d->wal_dir, strerror(-e));
        return e;
    }
    return e == 1 ? open_existing(d) : 0;
}

void disk_create_log(struct disk *d, const struct wal_batch *batch)
{
    const struct raftd_self *self = d->args.self;
    struct wal_metadata meta = {.cluster_id = self->cluster_id, .member_id = self->member_id};
    struct wal_error err = {.text = ""};
    int e = wal_create(&d->wal_options, &meta, batch, &d->wal, &err);

    if (e != 0)
        daemon_fatal(self->daemon, "cannot write to WAL directory: %s: %s", strerror(-e), err.text);
    log_info("starting member %016" PRIx64 " in cluster %016" PRIx64, self->member_id,
             self->cluster_id);
}

struct wal *disk_wal(const struct disk *d)
{
    return d->wal;
}

const char *disk_member_dir(const struct disk *d)
{
    return d->member_dir;
}
