/* Runs conclavectl, which verifies the file. */
#include "archive/site/capture.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>
#include "install_dirs.h"
#include "lib/util/macros.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

/* Its reasons go to our standard error. */
static int run_conclavectl(const char *endpoint, const char *dir, struct io_error *e)
{
    const char *bin = getenv("CONCLAVE_BINDIR");
    CLEANUP(freep) char *program = xasprintf("%s/conclavectl", bin && *bin ? bin : BINDIR);
    CLEANUP(closep) int null = open("/dev/null", O_WRONLY | O_CLOEXEC);
    char *const no_environment[] = {NULL};
    int status;
    pid_t pid;

    if (access(program, X_OK) != 0)
        return io_fail_errno(e, errno, program);
    pid = fork();
    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        dup2(null, STDOUT_FILENO);
        execle(program, program, "--endpoints", endpoint, "snapshot", "backup", dir, NULL,
               no_environment);
        _exit(127);
    }
    if (pid < 0 || waitpid(pid, &status, 0) < 0)
        return io_fail_errno(e, errno, program);
    return status == 0 ? 0 : io_fail(e, IO_FAILED, "conclavectl has made no backup");
}

static int make_file(const char *endpoint, const char *dir, struct snapshot_file *ret,
                     struct io_error *e)
{
    CLEANUP(freep) char *pattern = xasprintf("%s/*.db", dir);
    CLEANUP(freep) char *why = NULL;
    CLEANUP(globfree) glob_t found = {0};

    if (mkdir(dir, 0700) != 0)
        return io_fail_errno(e, errno, dir);
    if (run_conclavectl(endpoint, dir, e) != 0)
        return -1;
    if (glob(pattern, 0, NULL, &found) != 0)
        return io_fail(e, IO_FAILED, "conclavectl has left no file in %s", dir);
    if (snapshot_file_map(found.gl_pathv[0], ret, &why) != 0)
        return io_fail(e, IO_FAILED, "%s: %s", found.gl_pathv[0], why);
    return 0;
}

int capture_snapshot(const char *endpoint, const char *dir, struct snapshot_file *ret,
                     struct io_error *e)
{
    int r;

    tree_remove(dir);
    r = make_file(endpoint, dir, ret, e);
    tree_remove(dir); /* The mapping keeps the file. */
    return r;
}
