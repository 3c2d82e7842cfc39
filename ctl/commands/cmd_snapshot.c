/*
 * snapshot save, status, restore. Saving streams one member's state into a file or a pipe; status
 * reads one; restoring makes a member's data directory and is done by a program of its own, because
 * what is in that directory is the daemons' business.
 */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "ctl/backup/backup_file.h"
#include "ctl/cmd.h"
#include "ctl/ctl.h"
#include "lib/cli/ctl_text.h"
#include "ctl/print/print.h"
#include "ctl/backup/snapshot_fetch.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/util/buf.h"
#include "lib/util/text/go_text.h"
#include "lib/util/xmalloc.h"

#define INPUT_HELP "The file may be -, a pipe, or compressed with gzip or zstd."

/* One JSON line on standard error, as the saving of etcdctl writes them. */
static void info(const char *what, const char *name, const char *value)
{
    struct timespec now;
    struct tm tm;
    char stamp[32];

    clock_gettime(CLOCK_REALTIME, &now);
    gmtime_r(&now.tv_sec, &tm);
    strftime(stamp, sizeof(stamp), "%Y-%m-%dT%H:%M:%S", &tm);
    fprintf(stderr, "{\"level\":\"info\",\"ts\":\"%s.%06ldZ\",\"msg\":\"%s\",\"%s\":\"%s\"}\n",
            stamp, now.tv_nsec / 1000, what, name, value);
}

/* ---- save ---- */

static NORETURN void save_failed(const char *part, const char *why)
{
    unlink(part);
    ctl_die(CTL_EXIT_INTERRUPTED, "%s", why);
}

static bool is_file_of(int fd, const struct stat *st)
{
    struct stat other;

    return fstat(fd, &other) == 0 && other.st_dev == st->st_dev && other.st_ino == st->st_ino;
}

/* The descriptor that a path stands for, or -1. Opening it again would fail for a socket, and lose
 * the position in a file. */
static int descriptor_named(const char *path)
{
    static const char *const standard[] = {"/dev/stdin", "/dev/stdout", "/dev/stderr"};
    struct stat st;
    int fd;
    char more;

    for (fd = 0; fd < (int)ARRAY_LEN(standard); fd++)
        if (strcmp(path, standard[fd]) == 0)
            return fd;
    if (sscanf(path, "/dev/fd/%d%c", &fd, &more) == 1 ||
        sscanf(path, "/proc/self/fd/%d%c", &fd, &more) == 1)
        return fd;
    if (strcmp(path, "-") == 0 || (lstat(path, &st) == 0 && S_ISLNK(st.st_mode) &&
                                   stat(path, &st) == 0 && is_file_of(STDOUT_FILENO, &st)))
        return STDOUT_FILENO;
    return -1;
}

/* Opens a target that is written in place. Returns -1 for one that a rename replaces. */
static int open_stream(const char *path)
{
    int fd = descriptor_named(path);
    struct stat st;

    if (fd < 0 && (stat(path, &st) != 0 || S_ISREG(st.st_mode) || S_ISDIR(st.st_mode)))
        return -1;
    /* One with FD_CLOEXEC was not inherited, but is this program's own. */
    if (fd >= 0 && fcntl(fd, F_GETFD) != 0)
        ctl_die(CTL_EXIT_INTERRUPTED, "could not open %s (bad file descriptor)", path);
    fd = fd >= 0 ? fcntl(fd, F_DUPFD_CLOEXEC, 3) : open(path, O_WRONLY | O_NOCTTY | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &st) != 0)
        ctl_die(CTL_EXIT_INTERRUPTED, "could not open %s (%s)", path, go_text_errno(errno));
    if (isatty(fd))
        ctl_die(CTL_EXIT_BAD_ARGS, "a snapshot is not written to a terminal; redirect the output");
    if (S_ISBLK(st.st_mode))
        ctl_die(CTL_EXIT_BAD_ARGS, "%s is a block device; name a file or a pipe", path);
    if (!S_ISCHR(st.st_mode) && is_file_of(STDERR_FILENO, &st))
        ctl_die(CTL_EXIT_BAD_ARGS, "messages would corrupt the snapshot; remove the 2>&1");
    return fd;
}

static int save_to_stream(struct ctl *c, int fd, const char *path)
{
    const struct snapshot_target target = {.endpoint = c->endpoints[0], .fd = fd, .path = path};
    CLEANUP(freep) char *version = NULL;
    CLEANUP(freep) char *why = NULL;

    info("fetching snapshot", "endpoint", c->endpoints[0]);
    why = snapshot_fetch(c, c->client, &target, &version, NULL);
    if (why != NULL)
        ctl_die(CTL_EXIT_INTERRUPTED, "the snapshot is incomplete: %s", why);
    fprintf(stderr, "Snapshot written to %s\n", path);
    if (version != NULL)
        fprintf(stderr, "Server version %s\n", version);
    return CTL_EXIT_SUCCESS;
}

static int run_save(struct ctl *c, struct ctl_args *a)
{
    CLEANUP(closep) int fd = -1;
    CLEANUP(freep) char *version = NULL;
    CLEANUP(freep) char *part = NULL;
    CLEANUP(freep) char *why = NULL;

    if (a->argc != 1)
        ctl_die(CTL_EXIT_BAD_ARGS, "snapshot save expects one argument");
    /* First, so that the reader of a FIFO sees its end after any failure. */
    fd = open_stream(a->argv[0]);
    ctl_globals(c);
    if (c->endpoint_count > 1) {
        struct buf list = BUF_INIT;

        for (size_t i = 0; i < c->endpoint_count; i++)
            buf_appendf(&list, "%s%s", i > 0 ? " " : "", c->endpoints[i]);
        ctl_die(CTL_EXIT_INTERRUPTED,
                "snapshot must be requested to one selected node, not multiple [%.*s]",
                (int)list.len, list.data);
    }
    ctl_connect(c);
    if (fd >= 0)
        return save_to_stream(c, fd, strcmp(a->argv[0], "-") == 0 ? "/dev/stdout" : a->argv[0]);
    part = xasprintf("%s.part", a->argv[0]);
    fd = open(part, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) {
        why = go_text_errno(errno);
        ctl_die(CTL_EXIT_INTERRUPTED, "could not open %s (open %s: %s)", part, part, why);
    }
    info("created temporary db file", "path", part);
    info("fetching snapshot", "endpoint", c->endpoints[0]);
    why = snapshot_fetch(
        c, c->client,
        &(struct snapshot_target){.endpoint = c->endpoints[0], .fd = fd, .path = part}, &version,
        NULL);
    if (why != NULL)
        save_failed(part, why);
    if (rename(part, a->argv[0]) != 0) {
        why = go_text_errno(errno);
        ctl_die(CTL_EXIT_INTERRUPTED, "could not rename %s to %s (%s)", part, a->argv[0], why);
    }
    info("saved", "path", a->argv[0]);
    printf("Snapshot saved at %s\n", a->argv[0]);
    if (version != NULL)
        printf("Server version %s\n", version);
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag save_flags[] = {SNAPSHOT_FETCH_FLAGS, CTL_FLAGS_END};
static const struct ctl_command cmd_save = {
    .use = "save <filename>",
    .summary = "Save a snapshot of one endpoint to a file",
    .description =
        "With -, or the name of a pipe, the snapshot is streamed. It is complete only if\n"
        "the exit status is 0.",
    .flags = save_flags,
    .run = run_save};

/* ---- status ---- */

static void status_print(const struct ctl *c, const struct snapshot_status *s, bool wide)
{
    static const char *const headers[] = {"HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE",
                                          "VERSION"};
    char *cells[] = {xasprintf("%" PRIx32, s->hash), xasprintf("%" PRId64, s->revision),
                     xasprintf("%" PRIu64, s->total_keys), ctl_text_size(s->total_size),
                     xstrdup(s->version)};
    size_t columns = ARRAY_LEN(cells) - (wide ? 0 : 1);

    switch (c->format) {
    case CTL_FORMAT_JSON:
        printf("{\"hash\":%" PRIu32 ",\"revision\":%" PRId64 ",\"totalKey\":%" PRIu64
               ",\"totalSize\":%" PRIu64,
               s->hash, s->revision, s->total_keys, s->total_size);
        if (s->version[0] != '\0') {
            fputs(",\"version\":", stdout);
            ctl_text_json_string(stdout, s->version);
        }
        puts("}");
        break;
    case CTL_FORMAT_FIELDS:
        printf("\"Hash\" : %" PRIu32 "\n\"Revision\" : %" PRId64 "\n\"Keys\" : %" PRIu64
               "\n\"Size\" : %" PRIu64 "\n",
               s->hash, s->revision, s->total_keys, s->total_size);
        if (s->version[0] != '\0' || wide)
            print_quoted_field("", "Version", s->version, strlen(s->version));
        break;
    case CTL_FORMAT_TABLE:
        print_table(headers, columns, cells, 1);
        break;
    case CTL_FORMAT_PROTOBUF:
        print_marshal_unsupported("snapshot.Status");
    case CTL_FORMAT_SIMPLE:
        print_row(cells, columns);
        break;
    }
    for (size_t i = 0; i < ARRAY_LEN(cells); i++)
        free(cells[i]);
}

static int run_status(struct ctl *c, struct ctl_args *a)
{
    CLEANUP(backup_file_close) struct backup_file f = {0};
    struct stat st;
    char *why = NULL;

    if (a->argc != 1)
        ctl_die(CTL_EXIT_BAD_ARGS, "snapshot status requires exactly one argument");
    ctl_globals(c);
    if (strcmp(a->argv[0], "-") != 0 && stat(a->argv[0], &st) != 0) {
        why = go_text_errno(errno);
        ctl_die(CTL_EXIT_ERROR, "stat %s: %s", a->argv[0], why);
    }
    if (backup_file_open_input(a->argv[0], &f.file, &why) != 0 || backup_file_check(&f, &why) != 0)
        ctl_die(CTL_EXIT_ERROR, "%s", why);
    if (ctl_args_bool(a, "wide"))
        f.status.total_keys = f.key_count;
    status_print(c, &f.status, ctl_args_bool(a, "wide"));
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag status_flags[] = {
    CTL_BOOL("wide",
             "print as etcdutl 3.7: count only the existing keys, and add the storage version"),
    CTL_FLAGS_END};
const struct ctl_command cmd_snapshot_status = {
    .use = "status <filename>",
    .summary = "Show a summary of a snapshot file",
    .description =
        "Prints hash, revision, total keys, total size. As in etcd 3.5, the keys are\n"
        "all records of the file, including old revisions, leases and users.\n" INPUT_HELP,
    .flags = status_flags,
    .run = run_status};

/* ---- restore ---- */

/* The program that makes the directory takes the same flags. */
static int run_restore(struct ctl *c, struct ctl_args *a)
{
    static const char *const names[] = {"data-dir",        "initial-advertise-peer-urls",
                                        "initial-cluster", "initial-cluster-token",
                                        "mark-compacted",  "name",
                                        "skip-hash-check", "wal-dir"};
    const char *argv[ARRAY_LEN(names) + 5];
    size_t argc = 1;
    char *why = NULL;

    if (a->argc != 1)
        ctl_die(CTL_EXIT_BAD_ARGS, "snapshot restore requires exactly one argument");
    if ((ctl_args_int(a, "bump-revision") != 0) != ctl_args_bool(a, "mark-compacted"))
        ctl_die(CTL_EXIT_BAD_ARGS, "--mark-compacted required if --revision-bump > 0");
    if (strcmp(a->argv[0], "-") != 0 && access(a->argv[0], R_OK) != 0) {
        why = go_text_errno(errno);
        ctl_die(CTL_EXIT_ERROR, "open %s: %s", a->argv[0], why);
    }
    for (size_t i = 0; i < ARRAY_LEN(names); i++)
        if (ctl_args_given(a, names[i]))
            argv[argc++] = xasprintf("--%s=%s", names[i], ctl_args_string(a, names[i]));
    if (ctl_args_given(a, "bump-revision")) /* which may have been hexadecimal */
        argv[argc++] =
            xasprintf("--bump-revision=%" PRIu64, (uint64_t)ctl_args_int(a, "bump-revision"));
    argv[argc++] = "--";
    argv[argc++] = a->argv[0];
    argv[argc] = NULL;
    return ctl_run_restore(argv);
}

static const struct ctl_flag restore_flags[] = {
    {.name = "bump-revision",
     .type = CTL_FLAG_UINT,
     .initial = "0",
     .usage = "add this to the revision, for clients that cache by revision; needs "
              "--mark-compacted"},
    CTL_STRING("data-dir", "", "data directory to create"),
    CTL_STRING("initial-advertise-peer-urls", "http://localhost:2380",
               "URLs at which the other members reach this member"),
    CTL_STRING("initial-cluster", "default=http://localhost:2380",
               "members of the restored cluster, as NAME=PEER-URL,..."),
    CTL_STRING("initial-cluster-token", "etcd-cluster",
               "input to the IDs of the restored cluster and its members"),
    CTL_INT("initial-memory-map-size", "0", "no effect; accepted for etcd compatibility"),
    CTL_BOOL("mark-compacted", "compact the history up to the new revision; needs --bump-revision"),
    CTL_STRING("name", "default", "name of this member in --initial-cluster"),
    CTL_BOOL("skip-hash-check",
             "do not verify the checksum, which a copy of etcd's database file lacks"),
    CTL_STRING("wal-dir", "", "WAL directory to create (default: in the data directory)"),
    CTL_FLAGS_END};
const struct ctl_command cmd_snapshot_restore = {
    .use = "restore <filename> [options]",
    .summary = "Create a member's data directory from a Conclave or etcd snapshot",
    .description = INPUT_HELP,
    .flags = restore_flags,
    .run = run_restore};

static const struct ctl_command *const children[] = {
    &cmd_save, &cmd_snapshot_restore, &cmd_snapshot_status, &cmd_snapshot_backup, NULL};
const struct ctl_command cmd_snapshot = {.use = "snapshot <subcommand>",
                                         .summary = "Save, inspect and restore snapshots",
                                         .children = children};
