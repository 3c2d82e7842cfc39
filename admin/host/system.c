#include "admin/host/system.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <pwd.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "install_dirs.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/process/pod.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

#define LOCK_FILE "/run/conclave-admin.lock"

enum { EXIT_NOT_EXECUTED = 127, EXIT_SIGNAL_BASE = 128 };

/* Takes `text`, and returns an equal string that is never freed. */
static const char *intern(char *text)
{
    static char **kept;
    static size_t count;

    for (size_t i = 0; i < count; i++)
        if (strcmp(kept[i], text) == 0) {
            free(text);
            return kept[i];
        }
    kept = xreallocarray(kept, count + 1, sizeof(*kept));
    return kept[count++] = text;
}

static const char *env_or(const char *name, const char *fallback)
{
    const char *value = getenv(name);

    return value != NULL && *value != '\0' ? value : fallback;
}

const char *admin_path(const char *path)
{
    return intern(xasprintf("%s%s", env_or("CONCLAVE_ROOT", ""), path));
}

const char *admin_program(const char *name)
{
    return intern(xasprintf("%s/%s", env_or("CONCLAVE_BINDIR", BINDIR), name));
}

const char *admin_helper(const char *name)
{
    return intern(xasprintf("%s/%s", env_or("CONCLAVE_LIBEXECDIR", LIBEXECDIR), name));
}

static int lock_fd = -1;

static int lock_host(int operation)
{
    CLEANUP(freep) char *path = xstrdup(admin_path(LOCK_FILE));
    int fd;

    if (in_pod()) /* No command edits a pod's settings or units. */
        return 0;
    if (geteuid() != 0 && *admin_path("") == '\0')
        return admin_fail("run this command as root");
    (void)tree_make_parents(path, 0755); /* open reports what matters. */
    fd = open(path, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0)
        return admin_fail_path(path, errno);
    if (flock(fd, operation) == 0) {
        lock_fd = fd;
        return 0;
    }
    close(fd);
    return admin_fail(
        "another conclave command is changing this host; try again when it has ended");
}

int admin_lock_host(void)
{
    return lock_host(LOCK_EX | LOCK_NB);
}

int admin_await_host_lock(void)
{
    return lock_host(LOCK_EX);
}

void admin_unlock_host(void)
{
    if (lock_fd >= 0)
        close(lock_fd);
    lock_fd = -1;
}

/* ---- files ---- */

void admin_service_user(uid_t *ret_uid, gid_t *ret_gid)
{
    const struct passwd *user = geteuid() == 0 ? getpwnam("conclave") : NULL;

    *ret_uid = user != NULL ? user->pw_uid : geteuid();
    *ret_gid = user != NULL ? user->pw_gid : getegid();
}

int admin_make_dir(const char *path, mode_t mode)
{
    CLEANUP(freep) char *copy = xstrdup(path);
    uid_t uid;
    gid_t gid;

    admin_service_user(&uid, &gid);
    (void)tree_make_parents(copy, 0755); /* mkdir reports what matters. */
    if ((mkdir(path, mode) < 0 && errno != EEXIST) ||
        (uid != geteuid() && chown(path, uid, gid) < 0) || chmod(path, mode) < 0)
        return admin_fail_path(path, errno);
    return 0;
}

int admin_write_file(const char *path, struct bytes text, mode_t mode)
{
    CLEANUP(freep) char *draft = xasprintf("%s.tmp", path);
    CLEANUP(closep) int fd = -1;
    uid_t uid;
    gid_t gid;
    int r;

    admin_changed(true);
    admin_service_user(&uid, &gid);
    (void)tree_make_parents(draft, 0755); /* open reports what matters. */
    unlink(draft);
    fd = open(draft, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode);
    r = fd < 0 || (gid != getegid() && fchown(fd, (uid_t)-1, gid) < 0) ? -errno
                                                                       : file_write_all(fd, text);
    if (r == 0)
        r = fsync(fd) < 0 ? -errno : atomic_file_commit(draft, path, true);
    if (r == 0)
        return 0;
    unlink(draft);
    return admin_fail_path(path, r);
}

/* ---- programs ---- */

static int open_input(const char *text)
{
    int fd =
        text != NULL ? memfd_create("in", MFD_CLOEXEC) : open("/dev/null", O_RDONLY | O_CLOEXEC);

    return text != NULL && (file_write_all(fd, bytes_str(text)) < 0 || lseek(fd, 0, SEEK_SET) < 0)
               ? -1
               : fd;
}

static bool become_service(void)
{
    uid_t uid;
    gid_t gid;

    admin_service_user(&uid, &gid);
    umask(077);
    return uid == geteuid() ||
           (initgroups("conclave", gid) == 0 && setgid(gid) == 0 && setuid(uid) == 0);
}

NORETURN static void exec_child(const struct admin_run *run, int out_fd, int err_fd)
{
    int in_fd = open_input(run->in);
    bool has_user = !run->as_service || become_service();

    /* A child of a killed command must not work alongside the next command. */
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    signal(SIGPIPE, SIG_DFL);
    if (has_user && dup2(in_fd, STDIN_FILENO) >= 0 && dup2(out_fd, STDOUT_FILENO) >= 0 &&
        dup2(err_fd, STDERR_FILENO) >= 0 && (run->dir == NULL || chdir(run->dir) == 0))
        execvpe(run->argv[0], (char *const *)run->argv,
                run->env != NULL ? (char *const *)run->env : environ);
    dprintf(STDERR_FILENO, "cannot run %s: %s\n", run->argv[0], strerror(errno));
    _exit(EXIT_NOT_EXECUTED);
}

/* Trailing newlines are dropped. */
static void collect(int fd, struct buf *out)
{
    enum { CHUNK = 4096 };
    ssize_t n;

    if (out == NULL)
        return;
    buf_clear(out);
    while ((n = pread(fd, buf_reserve(out, CHUNK), CHUNK, (off_t)out->len)) > 0)
        out->len += (size_t)n;
    while (out->len > 0 && out->data[out->len - 1] == '\n')
        out->len--;
    out->data[out->len] = '\0';
    closep(&fd);
}

int admin_run(const struct admin_run *run)
{
    int out_fd = run->out != NULL ? memfd_create("out", MFD_CLOEXEC) : STDERR_FILENO;
    int err_fd = run->err != NULL ? memfd_create("err", MFD_CLOEXEC) : STDERR_FILENO;
    int status = W_EXITCODE(EXIT_NOT_EXECUTED, 0);
    pid_t pid = fork();

    if (pid == 0)
        exec_child(run, out_fd, err_fd);
    while (pid > 0 && waitpid(pid, &status, 0) < 0 && errno == EINTR)
        continue;
    collect(out_fd, run->out);
    collect(err_fd, run->err);
    return WIFEXITED(status) ? WEXITSTATUS(status) : EXIT_SIGNAL_BASE + WTERMSIG(status);
}

const char *admin_ctl_reason(int status, const struct buf *err)
{
    static const char prefix[] = "Error: ";
    const char *line = (const char *)err->data, *end;

    if (status == EXIT_SIGNAL_BASE + SIGKILL)
        return "conclavectl was killed, perhaps for lack of memory";
    if (status > EXIT_SIGNAL_BASE)
        return "conclavectl was ended by a signal";
    while (strncmp(line, prefix, strlen(prefix)) != 0 && (end = strchr(line, '\n')) != NULL)
        line = end + 1;
    return line;
}

int admin_systemctl_argv(const char *const *argv)
{
    CLEANUP(buf_fini) struct buf err = BUF_INIT;

    /* Commands also reload and restart units only to look at them afresh. */
    if (strcmp(argv[1], "enable") == 0 || strcmp(argv[1], "disable") == 0)
        admin_changed(true);
    if (admin_run(&(struct admin_run){.argv = argv, .err = &err}) == 0)
        return 0;
    return admin_fail("systemctl %s failed: %s", argv[1], (const char *)err.data);
}

char *admin_unit_property(const char *unit, const char *property)
{
    const char *argv[] = {"systemctl", "show", "--value", "--property", property, unit, NULL};
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    CLEANUP(buf_fini) struct buf err = BUF_INIT;
    int status = in_pod() ? EXIT_NOT_EXECUTED
                          : admin_run(&(struct admin_run){.argv = argv, .out = &out, .err = &err});

    return xstrdup(status == 0 ? (const char *)out.data : "");
}

void admin_unit_reset_failed(const char *unit)
{
    const char *argv[] = {"systemctl", "reset-failed", unit, NULL};
    CLEANUP(buf_fini) struct buf err = BUF_INIT;

    (void)admin_run(&(struct admin_run){.argv = argv, .err = &err});
}

bool admin_unit_is_running(const char *unit)
{
    CLEANUP(freep) char *state = admin_unit_property(unit, "ActiveState");

    return *state != '\0' && strcmp(state, "inactive") != 0 && strcmp(state, "failed") != 0;
}

void admin_sleep_ms(unsigned int ms)
{
    nanosleep(&(struct timespec){.tv_sec = ms / 1000, .tv_nsec = (ms % 1000) * 1000000L}, NULL);
}
