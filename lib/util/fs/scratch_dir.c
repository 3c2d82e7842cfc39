/*
 * See scratch_dir.h. No handler runs after SIGKILL, so a second process removes the directory when a pipe
 * from the command closes. It holds a lock on the directory, by which the next command recognizes
 * what a power loss has left.
 */
#include "lib/util/fs/scratch_dir.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <linux/magic.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <sys/wait.h>
#include <unistd.h>
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

#define PREFIX "conclave-restore-"

static const char *choose_parent(const char *wanted)
{
    const char *const places[] = {wanted, "/var/tmp", "/var/lib"};
    struct statfs fs;

    for (size_t i = 0; i < ARRAY_LEN(places); i++)
        if (places[i] != NULL && *places[i] == '/' && access(places[i], W_OK) == 0 &&
            statfs(places[i], &fs) == 0 && fs.f_type != TMPFS_MAGIC && fs.f_type != RAMFS_MAGIC)
            return places[i];
    return NULL;
}

static int lock_dir(const char *dir)
{
    int fd = open(dir, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    struct stat st;

    if (fd >= 0 && fstat(fd, &st) == 0 && st.st_uid == geteuid() &&
        flock(fd, LOCK_EX | LOCK_NB) == 0)
        return fd;
    closep(&fd);
    return -1;
}

/* An empty directory may be another command's that is about to be locked. */
static void remove_abandoned(const char *parent)
{
    CLEANUP(freep) char *pattern = xasprintf("%s/" PREFIX "??????"
                                             "/*",
                                             parent);
    glob_t found = {0};

    (void)glob(pattern, 0, NULL, &found);
    for (size_t i = 0; i < found.gl_pathc; i++) {
        CLEANUP(freep) char *dir = xstrndup(found.gl_pathv[i], strlen(pattern) - strlen("/*"));
        CLEANUP(closep) int fd = lock_dir(dir);

        if (fd >= 0)
            tree_remove(dir);
    }
    globfree(&found);
}

NORETURN static void run_janitor(const char *dir, int pipe_fd, int lock_fd)
{
    char byte;
    sigset_t all;

    sigfillset(&all);
    sigprocmask(SIG_BLOCK, &all, NULL);
    dup2(pipe_fd, STDIN_FILENO);
    dup2(lock_fd, STDOUT_FILENO);
    closefrom(STDERR_FILENO);
    (void)!read(STDIN_FILENO, &byte, 1);
    /* A child of the killed command may still create a file. */
    for (int i = 0; i < 10 && access(dir, F_OK) == 0; i++)
        tree_remove(dir);
    _exit(0);
}

char *scratch_dir_open(struct scratch_dir *s)
{
    const char *wanted = getenv("TMPDIR"), *parent = choose_parent(wanted);
    CLEANUP(freep) char *dir = NULL;
    CLEANUP(closep) int lock_fd = -1;
    int ends[2] = {-1, -1}, error;

    if (parent == NULL)
        return xstrdup(
            "there is no place for temporary files: set TMPDIR to a directory on a disk");
    if (wanted != NULL && *wanted != '\0' && strcmp(wanted, parent) != 0)
        fprintf(
            stderr,
            "Warning: TMPDIR is not the absolute path of a writable directory on a disk, so %s is used.\n",
            parent);
    remove_abandoned(parent);
    dir = xasprintf("%s/" PREFIX "XXXXXX", parent);
    if (mkdtemp(dir) == NULL)
        return xasprintf("%s: %s", parent, strerror(errno));
    if ((lock_fd = lock_dir(dir)) >= 0 && pipe2(ends, O_CLOEXEC) == 0 && (s->janitor = fork()) == 0)
        run_janitor(dir, ends[0], lock_fd);
    error = errno;
    closep(&ends[0]);
    if (s->janitor <= 0) {
        closep(&ends[1]);
        rmdir(dir);
        return xasprintf("%s: %s", dir, strerror(error));
    }
    /* Here and not in the child, so that it is out of reach of ^C before there is a file. */
    setpgid(s->janitor, s->janitor);
    s->lifeline_fd = ends[1];
    s->dir = TAKE(dir);
    return NULL;
}

void scratch_dir_close(struct scratch_dir *s)
{
    if (s->dir == NULL)
        return;
    tree_remove(s->dir);
    close(s->lifeline_fd);
    waitpid(s->janitor, NULL, 0);
    free(TAKE(s->dir));
}
