/* export: a range at one revision, as the file of export_file.h. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include "ctl/cmd.h"
#include "ctl/requests/ctl_http.h"
#include "ctl/print/ctl_progress.h"
#include "ctl/backup/daily_backups.h"
#include "ctl/changes/export_file.h"
#include "ctl/backup/key_source.h"
#include "lib/cli/moment.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"

enum { WRITE_BYTES = 256 << 10 };

static char *unfinished; /* the temporary file, which no failure or signal may leave behind */

static void remove_unfinished(void)
{
    if (unfinished != NULL)
        (void)unlink(unfinished);
}

static void on_signal(int number)
{
    remove_unfinished();
    (void)signal(number, SIG_DFL);
    (void)raise(number);
}

/* A device or a pipe is written in place. */
static int open_output(const char *path)
{
    static const int signals[] = {SIGHUP, SIGINT, SIGTERM};
    struct stat st;

    if (stat(path, &st) == 0 && !S_ISREG(st.st_mode))
        return open(path, O_WRONLY | O_CLOEXEC);
    (void)atexit(remove_unfinished);
    for (size_t i = 0; i < ARRAY_LEN(signals); i++)
        if (signal(signals[i], on_signal) == SIG_IGN)
            (void)signal(signals[i], SIG_IGN);
    unfinished = xasprintf("%s.XXXXXX", path);
    return mkostemp(unfinished, O_CLOEXEC);
}

static void check_written(const char *path, int r)
{
    if (r != 0)
        ctl_die(CTL_EXIT_ERROR, "cannot write %s: %s", path, strerror(-r));
}

static void flush(struct buf *out, int fd, const char *path)
{
    if (fd == STDOUT_FILENO) {
        fwrite(out->data, 1, out->len, stdout);
        ctl_flush();
    } else {
        check_written(path, file_write_all(fd, buf_bytes(out)));
    }
    buf_clear(out);
}

static void check_flags(const struct ctl_args *a)
{
    if (ctl_args_given(a, "to") && ctl_args_given(a, "rev"))
        ctl_die(CTL_EXIT_BAD_ARGS, "--to and --rev exclude each other");
    if (ctl_args_int(a, "rev") < 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "--rev must not be negative");
    (void)backup_source_check_flags(a);
}

static bool is_source(const char *path, const char *from)
{
    CLEANUP(daily_backups_fini) struct daily_backups daily = daily_backups_list(from);

    for (size_t i = 0; i < daily.count; i++)
        if (paths_are_same_file(path, daily.list[i].path))
            return true;
    return paths_are_same_file(path, from);
}

static int run_export(struct ctl *c, struct ctl_args *a)
{
    const char *given = ctl_args_string(a, "output");
    CLEANUP(freep) char *target = realpath(given, NULL); /* a symbolic link stays one */
    const char *path = target != NULL ? target : given;
    bool is_stdout = strcmp(given, "-") == 0 || strcmp(given, "/dev/stdout") == 0;
    struct ctl_progress progress = {.verb = "Exported"};
    struct key_range range = key_range_of_args(a);
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    struct key_source source;
    struct key_value kv;
    uint64_t count = 0;
    int fd;

    check_flags(a);
    if (*given == '\0')
        ctl_die(CTL_EXIT_BAD_ARGS, "--output needs a file name");
    if (!is_stdout && ctl_args_given(a, "from") && is_source(path, ctl_args_string(a, "from")))
        ctl_die(CTL_EXIT_BAD_ARGS, "--output would overwrite the backup that --from names");
    fd = is_stdout ? STDOUT_FILENO : open_output(path);
    check_written(path, fd < 0 ? -errno : 0);
    key_source_init(&source, c, range);
    export_put_head(&out, source.revision, ctl_args_bool(a, "prefix") ? a->argv[0] : NULL, range);
    while (key_source_next(&source, &kv)) {
        export_put_entry(&out, &kv, count++ == 0);
        if (out.len >= WRITE_BYTES)
            flush(&out, fd, path);
        ctl_progress_show(&progress, count);
    }
    ctl_progress_erase(&progress);
    buf_append_bytes(&out, BYTES_LIT(EXPORT_TAIL));
    flush(&out, fd, path);
    if (unfinished != NULL) {
        check_written(path, fsync(fd) != 0 ? -errno : atomic_file_commit(unfinished, path, true));
        free(TAKE(unfinished));
    }
    fprintf(stderr, "Exported %" PRIu64 " key%s at revision %" PRId64 ".%s\n", count,
            count == 1 ? "" : "s", source.revision, count == 0 ? key_range_hint(range) : "");
    if (count == 0 && source.cluster != NULL)
        ctl_http_warn_of_v2(c, range);
    else if (count == 0)
        backup_source_warn_of_v2(&source.file);
    key_source_fini(&source);
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag export_flags[] = {
    BACKUP_SOURCE_FLAGS,
    CTL_BOOL("from-key", "all keys from <key> on, in byte order"),
    {.name = "output",
     .type = CTL_FLAG_STRING,
     .initial = "-",
     .shorthand = 'o',
     .usage = "the file to write, which appears only when it is complete"},
    CTL_BOOL("prefix", "all keys that begin with <key>"),
    CTL_INT("rev", "0", "as of this revision; 0 means the latest"),
    CTL_STRING("to", "", "as of this revision or time"),
    CTL_FLAGS_END};
const struct ctl_command cmd_export = {
    .use = "export [options] <key> [range_end]",
    .summary = "Write keys and their values as JSON, for import or the console",
    .description = "All keys are read at one revision. --to takes\n" MOMENT_FORMS
                   ".\nWith --from, no cluster is needed.",
    .flags = export_flags,
    .run = run_export,
    .needs_whole_name = true,
};
