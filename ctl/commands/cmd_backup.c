/*
 * snapshot backup: one run of a backup schedule. The order is fetch, sync, verify, rename, sync the
 * directory, prune. A run that fails or is killed before the last step has removed no backup.
 */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "ctl/backup/backup_compare.h"
#include "ctl/backup/backup_dir.h"
#include "ctl/backup/backup_file.h"
#include "ctl/cmd.h"
#include "ctl/ctl.h"
#include "ctl/backup/snapshot_fetch.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/fs/gentle_io.h"
#include "lib/util/xmalloc.h"

enum { FETCHES_MAX = 3, CATCH_UP_US = 100000 };

struct origin {
    uint64_t cluster_id;
    int64_t revision;
    bool lacks_v2;
    struct incarnation incarnation;
};

/* A member that is cut off would deliver the same old state for ever, so it has to answer a
 * linearizable read first. */
static struct grpc_channel *connect_current(struct ctl *c, char *endpoint, struct origin *ret,
                                            char **ret_why)
{
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    struct grpc_channel *channel = ctl_connect_one(c, endpoint, &error);
    ProtobufCMessage *answer = NULL;

    request.key = ctl_data("health");
    if (channel != NULL && grpc_channel_unary(channel, &etcd_method_range, &request.base,
                                              c->command_ns, &answer, &error) == 0) {
        const Etcdserverpb__ResponseHeader *header =
            ((Etcdserverpb__RangeResponse *)answer)->header;

        if (header != NULL)
            *ret = (struct origin){.cluster_id = header->cluster_id, .revision = header->revision};
        ctl_answer_free(answer);
        return channel;
    }
    if (channel != NULL)
        grpc_channel_free(channel);
    *ret_why = xstrdup(error.message);
    return NULL;
}

/* Returns NULL, or the reason for the failure (free()). */
static char *fetch_file(struct ctl *c, struct grpc_channel *channel,
                        const struct snapshot_target *target, struct backup_file *file,
                        bool *ret_lacks_v2)
{
    CLEANUP(freep) char *version = NULL;
    char *why;

    backup_file_close(file);
    if (ftruncate(target->fd, 0) != 0 || lseek(target->fd, 0, SEEK_SET) != 0)
        return xasprintf("truncate %s: %s", target->path, strerror(errno));
    why = snapshot_fetch(c, channel, target, &version, ret_lacks_v2);
    if (why != NULL)
        return why;
    /* The verification should read the disk and not the page cache. */
    (void)posix_fadvise(target->fd, 0, 0, POSIX_FADV_DONTNEED);
    file->wants_hash = true;
    return backup_file_open(file, target->path, &why) == 0 ? NULL : why;
}

static void on_revision(void *comparison, int64_t revision, uint64_t file_bytes)
{
    backup_compare_begin(comparison, revision, file_bytes);
}

/* Returns NULL, or the reason for the failure (free()). */
static char *fetch_verified(struct ctl *c, char *endpoint, const char *part, struct origin *ret)
{
    CLEANUP(closep) int fd = open(part, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    CLEANUP(backup_file_close) struct backup_file file = {0};
    struct origin current = {0};
    struct snapshot_target target = {.endpoint = endpoint,
                                     .token_replaces_v2_user = true,
                                     .fd = fd,
                                     .path = part,
                                     .on_revision = on_revision,
                                     .ret_incarnation = &current.incarnation,
                                     .free_bytes_min =
                                         (uint64_t)ctl_args_int(c->args, "min-free-mib") << 20};
    struct backup_compare *comparison;
    struct grpc_channel *channel;
    char *why = NULL;

    if (fd < 0)
        return xasprintf("open %s: %s", part, strerror(errno));
    channel = connect_current(c, endpoint, &current, &why);
    if (channel == NULL)
        return why;
    target.user = comparison = backup_compare_new(c, channel);
    /* A proxy may take the snapshot from another member, which has yet to apply that revision. */
    for (int i = 0; i < FETCHES_MAX && why == NULL && (i == 0 || file.revision < current.revision);
         i++) {
        usleep(CATCH_UP_US);
        why = fetch_file(c, channel, &target, &file, &current.lacks_v2);
    }
    if (why == NULL && file.revision < current.revision)
        why = xasprintf("the snapshot ends at revision %" PRId64
                        ", but the cluster had reached %" PRId64,
                        file.revision, current.revision);
    if (why == NULL)
        why = backup_compare_finish(comparison, &file);
    backup_compare_free(comparison);
    grpc_channel_free(channel);
    *ret = current;
    ret->revision = file.revision;
    return why;
}

static bool fetch_from(struct ctl *c, char *endpoint, const char *part, struct origin *ret)
{
    CLEANUP(freep) char *why = fetch_verified(c, endpoint, part, ret);

    if (why == NULL)
        return true;
    (void)gentle_unlink(part);
    fprintf(stderr, "No backup from %s: %s\n", endpoint, why);
    return false;
}

/* Credentials that were given are for the endpoints; the socket needs none. */
static bool fetch_from_member(struct ctl *c, const char *part, struct origin *ret)
{
    const char *path = ctl_args_string(c->args, "admin-socket");
    CLEANUP(freep) char *endpoint = xasprintf("unix://%s", path);
    char *user;
    bool is_done;

    if (ctl_args_given(c->args, "endpoints") || ctl_args_given(c->args, "discovery-srv") ||
        access(path, W_OK) != 0)
        return false;
    user = TAKE(c->user);
    is_done = fetch_from(c, endpoint, part, ret);
    c->user = user;
    return is_done;
}

static struct origin fetch_from_any(struct ctl *c, const char *part)
{
    struct origin origin;

    (void)gentle_unlink(part); /* of a run that was killed */
    if (fetch_from_member(c, part, &origin))
        return origin;
    for (size_t i = 0; i < c->endpoint_count; i++)
        if (fetch_from(c, c->endpoints[i], part, &origin))
            return origin;
    ctl_die(CTL_EXIT_INTERRUPTED, "no backup was made; the older ones are untouched");
}

/* The file's modification time is the time of the backup. */
static void write_record(const char *path, uint64_t cluster_id, const char *dir)
{
    CLEANUP(freep) char *absolute = realpath(dir, NULL);
    CLEANUP(freep) char *text =
        xasprintf("%" PRIx64 "\nBACKUP_DIR=%s\n", cluster_id, absolute != NULL ? absolute : dir);
    int r = *path != '\0' ? atomic_file_write(path, bytes_str(text), 0644, true) : 0;

    if (r < 0)
        fprintf(stderr, "Warning: could not write %s: %s\n", path, strerror(-r));
}

static int run_backup(struct ctl *c, struct ctl_args *a)
{
    const char *where = ctl_only_arg(a, "snapshot backup expects one directory");
    int64_t keep = ctl_args_int(a, "keep"), free_mib = ctl_args_int(a, "min-free-mib");
    CLEANUP(backup_dir_close) struct backup_dir dir = {.fd = -1};
    CLEANUP(freep) char *part = xasprintf("%s/.conclave-backup.part", where);
    CLEANUP(freep) char *path = NULL;
    struct origin origin;
    int r;

    if (*where == '\0')
        ctl_die(CTL_EXIT_BAD_ARGS, "the name of the directory is empty");
    if (keep < 1)
        ctl_die(CTL_EXIT_BAD_ARGS, "--keep must be at least 1");
    if (free_mib < 0 || free_mib > INT64_MAX >> 20)
        ctl_die(CTL_EXIT_BAD_ARGS, "--min-free-mib is out of range");
    ctl_globals(c);
    signal(SIGXFSZ, SIG_IGN); /* a limit on file sizes is handled like a full disk */
    r = backup_dir_open(&dir, where);
    if (r < 0)
        ctl_die(CTL_EXIT_INTERRUPTED, "%s: %s", where,
                r == -EWOULDBLOCK ? "another backup is running" : strerror(-r));
    origin = fetch_from_any(c, part);
    path = backup_dir_next_path(&dir, origin.lacks_v2);
    backup_dir_write_incarnation(path, &origin.incarnation);
    r = atomic_file_commit(part, path, true);
    if (r < 0)
        ctl_die(CTL_EXIT_INTERRUPTED, "could not rename %s to %s: %s", part, path, strerror(-r));
    printf("Backup of revision %" PRId64 " saved and verified at %s\n", origin.revision, path);
    write_record(ctl_args_string(a, "record"), origin.cluster_id, where);
    r = backup_dir_prune(&dir, (uint64_t)keep, path, origin.lacks_v2);
    if (r < 0)
        ctl_die(CTL_EXIT_ERROR, "could not remove an old backup from %s: %s", where, strerror(-r));
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag flags[] = {
    CTL_STRING("admin-socket", "",
               "admin socket to try first if it exists and no endpoints are given"),
    CTL_INT("keep", "7", "number of valid backups to keep, including the new one"),
    CTL_INT("min-free-mib", "256", "fail rather than leave less than this many MiB free"),
    CTL_STRING("record", "",
               "file in which to record a success, for a member's backup-record setting"),
    SNAPSHOT_FETCH_FLAGS,
    CTL_FLAGS_END,
};
const struct ctl_command cmd_snapshot_backup = {
    .use = "backup <directory> [options]",
    .summary = "Add a verified snapshot to a directory and delete the oldest ones",
    .flags = flags,
    .run = run_backup,
};
