/* See revert_backup.h. */
#include "ctl/revert_backup.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>
#include "install_dirs.h"
#include "lib/cli/moment.h"
#include "lib/stream/compression.h"
#include "lib/stream/plain_file.h"
#include "lib/util/clock.h"
#include "lib/util/tree.h"
#include "lib/util/xmalloc.h"

/* A private directory. A process of its own removes it once the last holder of `fd` has closed that
 * or died, so that not even SIGKILL leaves decrypted data behind. */
struct scratch {
    char *dir;
    int fd;
    pid_t remover;
};

NORETURN static void remove_at_end(const char *dir, int fd)
{
    sigset_t all;
    char byte;

    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, NULL);
    setsid();
    while (read(fd, &byte, 1) > 0)
        ;
    tree_remove(dir);
    _exit(0);
}

static struct scratch scratch_create(void)
{
    const char *tmp = getenv("TMPDIR"), *parent = tmp != NULL && *tmp != '\0' ? tmp : "/var/tmp";
    struct scratch s = {.dir = xasprintf("%s/conclave-revert-XXXXXX", parent)};
    int ends[2];

    /* Without O_CLOEXEC: conclave-archive holds it too, for as long as it can create files. */
    if (pipe(ends) != 0 || mkdtemp(s.dir) == NULL)
        ctl_die(CTL_EXIT_ERROR, "cannot create a directory in %s: %s; set TMPDIR to another one",
                parent, strerror(errno));
    s.remover = fork();
    if (s.remover < 0) {
        rmdir(s.dir);
        ctl_die(CTL_EXIT_ERROR, "cannot start a process");
    }
    if (s.remover == 0) {
        close(ends[1]);
        remove_at_end(s.dir, ends[0]);
    }
    close(ends[0]);
    s.fd = ends[1];
    return s;
}

static void scratch_remove(struct scratch *s)
{
    close(s->fd);
    waitpid(s->remover, NULL, 0);
    free(s->dir);
}

/* Returns the exit status of the program, which has printed its own error. */
static int run_fetch(const struct ctl_args *a, const char *program, const char *output)
{
    static const char *const passed[] = {"to", "identity", "settings", "timeline"};
    CLEANUP(freep) char *why = NULL;
    char *flags[ARRAY_LEN(passed)] = {0};
    const char *argv[ARRAY_LEN(passed) + 6] = {program, "fetch", ctl_args_string(a, "from"),
                                               "--output", output};
    size_t count = 5;
    int status;
    pid_t pid;

    for (size_t i = 0; i < ARRAY_LEN(passed); i++)
        if (ctl_args_given(a, passed[i]))
            argv[count++] = flags[i] =
                xasprintf("--%s=%s", passed[i], ctl_args_string(a, passed[i]));
    pid = ctl_spawn(argv, NULL, 0, CTL_SPAWN_TIED | CTL_SPAWN_NO_OUTPUT, &why);
    if (pid < 0)
        ctl_die(CTL_EXIT_ERROR,
                "conclave-archive cannot be run: %s; it comes with the package conclave", why);
    for (size_t i = 0; i < ARRAY_LEN(passed); i++)
        free(flags[i]);
    if (waitpid(pid, &status, 0) != pid || !WIFEXITED(status))
        ctl_die(CTL_EXIT_ERROR, "conclave-archive was killed");
    return WEXITSTATUS(status);
}

static int map_fetched(const struct ctl_args *a, struct snapshot_file *ret, char **ret_error)
{
    const char *dir = getenv("CONCLAVE_LIBEXECDIR");
    CLEANUP(freep)
    char *program =
        xasprintf("%s/conclave-archive", dir != NULL && *dir != '\0' ? dir : LIBEXECDIR);
    struct scratch scratch = scratch_create();
    CLEANUP(freep) char *output = xasprintf("%s/snapshot.db", scratch.dir);
    int status = run_fetch(a, program, output);
    int r = status == 0 ? snapshot_file_map(output, ret, ret_error) : 0;

    scratch_remove(&scratch);
    if (status != 0)
        ctl_exit(CTL_EXIT_ERROR);
    return r;
}

static int map_file(const char *from, struct snapshot_file *ret, char **ret_error)
{
    struct plain_file plain;
    struct io_error e;
    int r;

    if (plain_file_open(from, NULL, &plain, &e) != 0) {
        *ret_error = xstrdup(e.text);
        return -EIO;
    }
    r = snapshot_file_map(plain.path, ret, ret_error);
    plain_file_close(&plain);
    return r;
}

static bool needs_fetch(const char *from)
{
    CLEANUP(source_freep) struct source *file = NULL;
    enum format format;
    struct io_error e;
    struct stat st;

    if (strcmp(from, "-") == 0 || stat(from, &st) != 0)
        return strstr(from, "://") != NULL;
    if (!S_ISREG(st.st_mode))
        return S_ISDIR(st.st_mode);
    file = source_open(from, &e);
    return file != NULL && source_format(file, &format, &e) == 0 && format == FORMAT_AGE;
}

static int64_t revision_in_file(const struct ctl_args *a)
{
    struct moment moment;
    char *why;

    if (!ctl_args_given(a, "to"))
        return 0;
    if (moment_parse(ctl_args_string(a, "to"), clock_unix_ns() / 1000000, &moment, &why) != 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "%s", why);
    if (moment.revision == 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "with a snapshot file, --to takes a revision and not a time");
    return moment.revision;
}

int64_t revert_backup_open(const struct ctl_args *a, struct snapshot_file *ret)
{
    const char *from = ctl_args_string(a, "from");
    bool fetches = needs_fetch(from);
    int64_t revision = fetches ? 0 : revision_in_file(a);
    char *why;

    if ((fetches ? map_fetched(a, ret, &why) : map_file(from, ret, &why)) != 0 ||
        snapshot_file_find_db(ret, &why) != 0 ||
        (!ctl_args_bool(a, "skip-hash-check") && snapshot_file_verify_hash(ret, &why) != 0) ||
        bbolt_check(&ret->db, &why) != 0)
        ctl_die(CTL_EXIT_ERROR, "%s: %s", fetches ? "the fetched snapshot" : from, why);
    return revision;
}
