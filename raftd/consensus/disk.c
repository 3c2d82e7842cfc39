/* Makes the folders, takes the lock, and opens or creates the log. */
#include "raftd/consensus/disk.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/datadir/member_files.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"
#include "raftd/identity/identity.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

enum { LOCK_WAIT_MS = 10000 }; /* for a predecessor that is ending */

struct disk {
    struct disk_args args;
    char *member_dir, *wal_dir, *snap_dir;
    int lock_fd;
    struct wal_options wal_options;
    struct wal *wal;
    struct identity *identity;
    char *moving_dir; /* exists only while segments are moved aside */
    char *loss;
    struct db_id owner; /* of the lost log */
};

struct disk *disk_new(const struct disk_args *args)
{
    struct disk *d = xcalloc(1, sizeof(*d));

    d->args = *args;
    d->lock_fd = -1;
    d->member_dir = xasprintf("%s/" DATA_MEMBER, args->self->conf->data_dir);
    d->snap_dir = xasprintf("%s/" DATA_SNAP, d->member_dir);
    d->wal_dir = *args->self->conf->wal_dir != '\0' ? xstrdup(args->self->conf->wal_dir)
                                                    : xasprintf("%s/" DATA_WAL, d->member_dir);
    d->moving_dir = xasprintf("%s/" DATA_WAL_CORRUPT_NEW, d->wal_dir);
    return d;
}

void disk_free(struct disk *d)
{
    if (d == NULL)
        return;
    wal_close(d->wal);
    identity_free(d->identity);
    free(d->member_dir);
    free(d->wal_dir);
    free(d->snap_dir);
    free(d->moving_dir);
    free(d->loss);
    if (d->lock_fd >= 0)
        close(d->lock_fd);
    free(d);
}

/* A new folder's name must be as durable as the files that are synced in it. */
static int sync_parent(const char *path)
{
    CLEANUP(freep) char *parent = xasprintf("%s/..", path);

    return tree_sync(parent);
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
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_RAFTD_LOCK, d->member_dir);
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

static const char *run_dir(const struct disk *d)
{
    return daemon_common(d->args.self->daemon)->run_dir;
}

void disk_report_corruption(struct disk *d, const char *text)
{
    int e = finding_write(run_dir(d), FINDING_WAL, text, false);

    if (e != 0)
        daemon_fatal(d->args.self->daemon,
                     "the log is damaged: %s; no repair can begin: cannot write to %s: %s", text,
                     run_dir(d), strerror(-e));
    daemon_exit(d->args.self->daemon, DAEMON_EXIT_RESTART, "the log is damaged: %s", text);
}

static void note_loss(struct disk *d, const char *text)
{
    if (db_id_read(d->member_dir, &d->owner) != 0)
        daemon_exit(d->args.self->daemon, DAEMON_EXIT_CORRUPT,
                    "the log is damaged: %s; no repair is possible without %s/" DATA_DB_ID
                    ": " DAEMON_DAMAGE_ADVICE,
                    text, d->member_dir);
    d->loss = xasprintf("the log is damaged: %s", text);
}

static int open_existing(struct disk *d)
{
    struct wal_error err = {.text = ""};
    const struct wal_info *info;
    int e = wal_open(&d->wal_options, NULL, &d->wal, &err);

    if (e == -EBADMSG) {
        note_loss(d, err.text);
        return 0;
    }
    if (e != 0) {
        log_error("cannot read the log: %s: %s", strerror(-e), err.text);
        return e;
    }
    info = wal_info(d->wal);
    if (info->repaired_bytes != 0)
        log_warn("%s: truncated a torn tail of %" PRIu64 " bytes at offset %" PRIu64,
                 info->repaired_file, info->repaired_bytes, info->repaired_offset);
    log_info("restarting member %016" PRIx64 " in cluster %016" PRIx64 " at commit index %" PRIu64
             ", log %" PRIu64 "..%" PRIu64 ", term %" PRIu64,
             info->metadata.member_id, info->metadata.cluster_id, info->hard_state.commit,
             info->first_index, info->last_index, info->hard_state.term);
    return 0;
}

/* stored writes db.id only after the log was created, so that file proves that there was one. */
static int open_if_intact(struct disk *d, bool has_segments)
{
    CLEANUP(freep) char *finding = finding_read(run_dir(d), FINDING_WAL);

    if (finding != NULL)
        note_loss(d, finding);
    else if (access(d->moving_dir, F_OK) == 0)
        note_loss(d, "its repair was interrupted");
    else if (has_segments)
        return open_existing(d);
    else if (db_id_read(d->member_dir, &d->owner) == 0)
        d->loss = xasprintf("the keyspace is there but its log is gone: %s has no segment (check "
                            "that wal-dir is right and mounted)",
                            d->wal_dir);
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
    d->identity = identity_open(d->args.self, d->member_dir, d->wal_dir);
    d->wal_options = (struct wal_options){.wal_dir = d->wal_dir,
                                          .snap_dir = d->snap_dir,
                                          .unsafe_no_fsync = d->args.self->conf->unsafe_no_fsync};
    e = wal_exists(&d->wal_options);
    if (e < 0) {
        log_error("cannot write to WAL directory: %s: %s", d->wal_dir, strerror(-e));
        return e;
    }
    e = open_if_intact(d, e == 1);
    if (d->wal != NULL)
        identity_resume(d->identity, wal_info(d->wal)->metadata.cluster_id,
                        wal_info(d->wal)->metadata.member_id, d->wal);
    else if (d->loss != NULL)
        identity_resume(d->identity, d->owner.cluster_id, d->owner.member_id, NULL);
    return e;
}

void disk_create_log(struct disk *d, const struct wal_batch *batch, uint64_t sponsor)
{
    const struct raftd_self *self = d->args.self;
    struct wal_metadata meta = {.cluster_id = self->cluster_id, .member_id = self->member_id};
    struct wal_error err = {.text = ""};
    int e;

    identity_begin(d->identity, sponsor);
    e = wal_create(&d->wal_options, &meta, batch, &d->wal, &err);
    if (e != 0)
        daemon_fatal(self->daemon, "cannot write to WAL directory: %s: %s", strerror(-e), err.text);
    identity_bind_log(d->identity, d->wal);
    log_info("starting member %016" PRIx64 " in cluster %016" PRIx64, self->member_id,
             self->cluster_id);
}

const char *disk_loss(const struct disk *d, struct wal_metadata *ret_owner)
{
    if (ret_owner != NULL)
        *ret_owner = (struct wal_metadata){d->owner.cluster_id, d->owner.member_id};
    return d->loss;
}

/* The directory has to exist even if no segment is left to move. */
static int move_segments(const struct disk *d)
{
    CLEANUP(freep) char *aside = NULL;
    int e = mkdir(d->moving_dir, 0700) == 0 || errno == EEXIST ? 0 : -errno;

    if (e == 0)
        e = datadir_move_aside(d->wal_dir, DATADIR_WAL, DATADIR_REPAIR, &aside);
    return e == 0 ? tree_sync(d->moving_dir) : e;
}

/* After a crash at any step the next start finds moving_dir or no segment, and repairs again. */
struct wal_options disk_set_log_aside(struct disk *d)
{
    CLEANUP(freep) char *first = xasprintf("%s/" DATA_WAL_CORRUPT, d->wal_dir);
    CLEANUP(freep) char *aside = tree_unused_path(first);

    if (wal_exists(&d->wal_options) != 0 || access(d->moving_dir, F_OK) == 0) {
        int e = move_segments(d);

        if (e == 0)
            e = rename(d->moving_dir, aside) == 0 ? tree_sync(d->wal_dir) : -errno;
        if (e != 0)
            daemon_fatal(d->args.self->daemon, "cannot move the corrupt WAL to %s: %s", aside,
                         strerror(-e));
        log_info("the corrupt WAL is kept in %s", aside);
    }
    identity_release_log(d->identity);
    finding_remove(run_dir(d), FINDING_WAL_CLAIM);
    finding_remove(run_dir(d), FINDING_WAL);
    return d->wal_options;
}

/* The core needs the term before its first entry, and skips one entry if no marker has it. */
uint64_t disk_oldest_usable_index(const struct disk *d)
{
    uint64_t first = wal_info(d->wal)->first_index, term;

    return first == 1 || wal_entry_term(d->wal, first - 1, &term) == 0 ? first - 1 : first;
}

struct wal *disk_wal(const struct disk *d)
{
    return d->wal;
}

struct identity *disk_identity(const struct disk *d)
{
    return d->identity;
}

const char *disk_member_dir(const struct disk *d)
{
    return d->member_dir;
}
