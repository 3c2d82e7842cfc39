/* See child.h. */
#include "archive/upload/child.h"

#include <assert.h>
#include <errno.h>
#include <fnmatch.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>
#include "lib/util/clock.h"
#include "lib/util/text/text.h"

enum { BACKOFF_SHIFT_MAX = 6, WORDS_MAX = 16 };

int child_start(struct child *c, const struct arguments *a, const char *const *words,
                struct io_error *e)
{
    const char *argv[WORDS_MAX] = {"conclave-archive", words[0],  "--settings",
                                   a->settings,        "--state", a->state};
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    int r;

    assert(c->pid == 0);
    for (size_t count = 6; *++words != NULL; count++) {
        assert(count + 1 < WORDS_MAX);
        argv[count] = *words;
    }
    c->stderr_fd = memfd_create("stderr", MFD_CLOEXEC);
    if (c->stderr_fd < 0)
        return io_fail_errno(e, errno, "start a process");
    posix_spawn_file_actions_init(&actions);
    posix_spawn_file_actions_adddup2(&actions, c->stderr_fd, STDERR_FILENO);
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETPGROUP);
    r = posix_spawn(&c->pid, "/proc/self/exe", &actions, &attributes,
                    (char *const *)(uintptr_t)argv, environ);
    posix_spawnattr_destroy(&attributes);
    posix_spawn_file_actions_destroy(&actions);
    if (r != 0) {
        c->pid = 0;
        close(c->stderr_fd);
        return io_fail_errno(e, r, "start a process");
    }
    c->started_ms = clock_monotonic_ms();
    return 0;
}

/* Leaves out conclavectl's progress lines, which would displace the reason for a failure. Closes `fd`. */
static size_t read_said(int fd, char *text, size_t size)
{
    FILE *file = lseek(fd, 0, SEEK_SET) == 0 ? fdopen(fd, "r") : NULL;
    size_t len = 0;

    if (file == NULL) {
        close(fd);
        return 0;
    }
    while (len + 1 < size && fgets(text + len, (int)(size - len), file) != NULL)
        if (fnmatch("*: * of *, about * left\n", text + len, 0) != 0)
            len += strlen(text + len);
    text[len] = '\0';
    fclose(file);
    return len;
}

bool child_reap(struct child *c, const struct arguments *a)
{
    char text[sizeof(c->said)] = "";
    size_t len;
    int status;

    if (c->pid == 0 || waitpid(c->pid, &status, WNOHANG) != c->pid)
        return false;
    len = read_said(c->stderr_fd, text, sizeof(text));
    c->pid = 0;
    for (size_t i = 0; i < len; i++)
        if (text[i] == '\n')
            text[i] = i + 1 < len ? ' ' : '\0';
    snprintf(c->said, sizeof(c->said), "%s",
             len == 0 && status != 0 ? "it was killed"
                                     : text + (starts_with(text, "Error: ") ? 7 : 0));
    if (status != 0)
        c->retry_ms = clock_monotonic_ms() + (a->period_ms << MIN(c->failures, BACKOFF_SHIFT_MAX));
    c->status = WIFEXITED(status) ? (enum status)WEXITSTATUS(status) : STATUS_FAILED;
    c->failures = status != 0 ? c->failures + 1 : 0;
    return true;
}

void child_fini(struct child *c)
{
    if (c->pid != 0) {
        kill(-c->pid, SIGKILL);
        waitpid(c->pid, NULL, 0);
        close(c->stderr_fd);
    }
    *c = (struct child){0};
}
