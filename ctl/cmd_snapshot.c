/*
 * snapshot save, status, restore. Saving streams one member's state into a file; status reads a
 * file; restoring makes a member's data directory and is done by a program of its own, because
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
#include "ctl/backup_file.h"
#include "ctl/cmd.h"
#include "ctl/ctl.h"
#include "lib/cli/ctl_text.h"
#include "ctl/print.h"
#include "ctl/snapshot_fetch.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/util/buf.h"
#include "lib/util/go_text.h"
#include "lib/util/xmalloc.h"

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

static int run_save(struct ctl *c, struct ctl_args *a)
{
    CLEANUP(closep) int fd = -1;
    CLEANUP(freep) char *version = NULL;
    CLEANUP(freep) char *part = NULL;
    CLEANUP(freep) char *why = NULL;

    if (a->argc != 1)
        ctl_die(CTL_EXIT_BAD_ARGS, "snapshot save expects one argument");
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
    part = xasprintf("%s.part", a->argv[0]);
    fd = open(part, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) {
        why = go_text_errno(errno);
        ctl_die(CTL_EXIT_INTERRUPTED, "could not open %s (open %s: %s)", part, part, why);
    }
    info("created temporary db file", "path", part);
    info("fetching snapshot", "endpoint", c->endpoints[0]);
    why = snapshot_fetch(c, c->client, &(struct snapshot_target){.fd = fd, .path = part}, &version);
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

static const struct ctl_command cmd_save = {.use = "save <filename>",
                                            .summary = "Save a snapshot of one endpoint to a file",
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
    if (stat(a->argv[0], &st) != 0) {
        why = go_text_errno(errno);
        ctl_die(CTL_EXIT_ERROR, "stat %s: %s", a->argv[0], why);
    }
    if (snapshot_file_open(a->argv[0], &f.file, &why) != 0 || backup_file_check(&f, &why) != 0)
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
    .description = "Prints hash, revision, total keys, total size. As in etcd 3.5, the keys are\n"
                   "all records of the file, including old revisions, leases and users.",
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
    if (access(a->argv[0], R_OK) != 0) {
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
    .flags = restore_flags,
    .run = run_restore};

static const struct ctl_command *const children[] = {
    &cmd_save, &cmd_snapshot_restore, &cmd_snapshot_status, &cmd_snapshot_backup, NULL};
const struct ctl_command cmd_snapshot = {.use = "snapshot <subcommand>",
                                         .summary = "Save, inspect and restore snapshots",
                                         .children = children};
