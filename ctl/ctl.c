/* See ctl.h: exiting, and small helpers of the commands. */
#include "ctl/ctl.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>
#include "ctl/requests/admin_socket.h"
#include "lib/cli/ctl_text.h"
#include "install_dirs.h"
#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/text/go_text.h"
#include "lib/util/xmalloc.h"

void ctl_flush(void)
{
    struct pollfd out = {.fd = STDOUT_FILENO};

    if (fflush(stdout) == 0 && ferror(stdout) == 0)
        return;
    if (poll(&out, 1, 0) == 1 && (out.revents & POLLERR) != 0) { /* ignored for sockets' sake */
        signal(SIGPIPE, SIG_DFL);
        raise(SIGPIPE);
    }
    fputs("Error: cannot write to standard output\n", stderr);
    exit(CTL_EXIT_ERROR);
}

void ctl_exit(int code)
{
    if (code == CTL_EXIT_SUCCESS)
        ctl_flush();
    exit(code);
}

void ctl_die(enum ctl_exit code, const char *fmt, ...)
{
    CLEANUP(freep) char *text = NULL;
    va_list args;

    fflush(stdout);
    va_start(args, fmt);
    if (vasprintf(&text, fmt, args) < 0)
        abort();
    va_end(args);
    fprintf(stderr, "Error: %s\n%s", text, admin_socket_hint(text));
    ctl_exit((int)code);
}

void ctl_answer_free(void *answer)
{
    if (answer != NULL)
        protobuf_c_message_free_unpacked(answer, NULL);
}

const char *ctl_only_arg(const struct ctl_args *a, const char *error)
{
    if (a->argc != 1)
        ctl_die(CTL_EXIT_BAD_ARGS, "%s", error);
    return a->argv[0];
}

char *ctl_string(const char *text)
{
    return (char *)(uintptr_t)text;
}

ProtobufCBinaryData ctl_data(const char *text)
{
    return (ProtobufCBinaryData){.data = (uint8_t *)(uintptr_t)text, .len = strlen(text)};
}

ProtobufCBinaryData ctl_zero_byte(void)
{
    static uint8_t zero;

    return (ProtobufCBinaryData){.data = &zero, .len = 1};
}

ProtobufCBinaryData ctl_prefix_end(ProtobufCBinaryData prefix)
{
    uint8_t *end;

    while (prefix.len > 0 && prefix.data[prefix.len - 1] == 0xff)
        prefix.len--;
    if (prefix.len == 0)
        return ctl_zero_byte();
    end = xmemdup(prefix.data, prefix.len);
    end[prefix.len - 1]++;
    return (ProtobufCBinaryData){.data = end, .len = prefix.len};
}

char *ctl_read_stdin(size_t *ret_len)
{
    struct buf text = BUF_INIT;
    size_t n;

    do {
        n = fread(buf_reserve(&text, 65536), 1, 65536, stdin);
        text.len += n;
    } while (n > 0);
    *ret_len = text.len;
    buf_append_u8(&text, 0);
    return (char *)text.data;
}

/* ---- words ---- */

static bool is_blank(char ch)
{
    return ch == ' ' || ch == '\t' || ch == '\r' || ch == '\n' || ch == '\v' || ch == '\f';
}

void ctl_words_free(char **words, size_t count)
{
    for (size_t i = 0; i < count; i++)
        free(words[i]);
    free(words);
}

/* A word runs to the next blank; one that starts with a quote to the matching quote. */
int ctl_split_words(const char *line, char ***ret, size_t *ret_count)
{
    char **words = NULL;
    size_t count = 0;

    for (const char *p = line; *p != '\0';) {
        char *word = NULL;

        if (is_blank(*p)) {
            p++;
            continue;
        }
        if (*p == '\'') {
            const char *end = strchr(p + 1, '\'');

            if (end == NULL) {
                p++; /* a quote alone is no part of a word */
                continue;
            }
            word = xstrndup(p + 1, (size_t)(end - p) - 1);
            p = end + 1;
        } else if (*p == '"') {
            struct buf text = BUF_INIT;
            const char *end = p + 1;

            while (*end != '\0' && *end != '"')
                end += *end == '\\' && end[1] != '\0' ? 2 : 1;
            if (*end == '\0') {
                p++;
                continue;
            }
            if (ctl_text_unquote(&p, &text) != 0) {
                buf_fini(&text);
                ctl_words_free(words, count);
                return -EINVAL;
            }
            buf_append_u8(&text, 0);
            word = (char *)text.data;
        } else {
            size_t len = 0;

            while (p[len] != '\0' && !is_blank(p[len]))
                len++;
            word = xstrndup(p, len);
            p += len;
        }
        words = xreallocarray(words, count + 1, sizeof(*words));
        words[count++] = word;
    }
    *ret = words;
    *ret_count = count;
    return 0;
}

/* ---- other programs, the terminal ---- */

static void on_child(void *user)
{
    (void)user; /* only to end the loop's wait */
}

static int wait_child(struct loop *loop, pid_t pid)
{
    struct loop_signal *sig = loop != NULL ? loop_signal_new(loop, SIGCHLD, on_child, NULL) : NULL;
    int status = 0;
    pid_t r;

    for (;;) {
        r = waitpid(pid, &status, loop != NULL ? WNOHANG : 0);
        if (r == pid || (r < 0 && errno != EINTR))
            break;
        if (loop != NULL)
            loop_run_once(loop, 200);
    }
    loop_signal_free(sig);
    return status;
}

/* In the child. The parent may have died before the request to follow it was made. */
static void tie_to_parent(pid_t parent)
{
    sigset_t none;

    if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent)
        _exit(126);
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
}

static void redirect_to_null(int fd)
{
    int null = open("/dev/null", O_RDWR | O_CLOEXEC);

    if (null >= 0)
        dup2(null, fd);
}

/* In the child; what exec says goes back through the pipe, which a program that runs never sees. */
NORETURN static void run_program(const char *const *argv, const char *const *env, size_t env_count,
                                 unsigned flags, struct ctl_spawn_hook hook, pid_t parent,
                                 int report)
{
    int error;

    for (size_t i = 0; i < env_count; i++)
        putenv((char *)(uintptr_t)env[i]);
    if ((flags & CTL_SPAWN_NO_INPUT) != 0)
        redirect_to_null(STDIN_FILENO);
    if ((flags & CTL_SPAWN_NO_OUTPUT) != 0)
        redirect_to_null(STDOUT_FILENO);
    if ((flags & CTL_SPAWN_OWN_GROUP) != 0)
        setpgid(0, 0);
    if ((flags & CTL_SPAWN_TIED) != 0)
        tie_to_parent(parent);
    if (hook.run != NULL && !hook.run(hook.user))
        _exit(126);
    signal(SIGPIPE, SIG_DFL);
    execvp(argv[0], (char *const *)(uintptr_t)argv);
    error = errno;
    if (write(report, &error, sizeof(error)) < 0)
        _exit(126);
    _exit(127);
}

pid_t ctl_spawn(const char *const *argv, const char *const *env, size_t env_count, unsigned flags,
                char **ret_error)
{
    return ctl_spawn_hooked(argv, env, env_count, flags, (struct ctl_spawn_hook){0}, ret_error);
}

pid_t ctl_spawn_hooked(const char *const *argv, const char *const *env, size_t env_count,
                       unsigned flags, struct ctl_spawn_hook hook, char **ret_error)
{
    int report[2];
    int child_errno = 0;
    pid_t parent = getpid(), pid;

    ctl_flush();
    fflush(stderr);
    if (pipe2(report, O_CLOEXEC) != 0) {
        *ret_error = xasprintf("%s", strerror(errno));
        return -1;
    }
    pid = fork();
    if (pid == 0)
        run_program(argv, env, env_count, flags, hook, parent, report[1]);
    close(report[1]);
    if (pid < 0) {
        close(report[0]);
        *ret_error = xasprintf("fork: %s", strerror(errno));
        return -1;
    }
    if (read(report[0], &child_errno, sizeof(child_errno)) <= 0)
        child_errno = 0;
    close(report[0]);
    if (child_errno == 0)
        return pid;
    waitpid(pid, NULL, 0);
    if (strchr(argv[0], '/') == NULL && child_errno == ENOENT) {
        *ret_error = xasprintf("exec: \"%s\": executable file not found in $PATH", argv[0]);
    } else {
        CLEANUP(freep) char *why = go_text_errno(child_errno);

        *ret_error = xasprintf("fork/exec %s: %s", argv[0], why);
    }
    return -1;
}

int ctl_run(struct loop *loop, const char *const *argv, const char *const *env, size_t env_count,
            char **ret_error)
{
    pid_t pid = ctl_spawn(argv, env, env_count, 0, ret_error);
    int status;

    if (pid < 0)
        return -1;
    status = wait_child(loop, pid);
    return WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status);
}

char *ctl_libexec_path(const char *name)
{
    const char *dir = getenv("CONCLAVE_LIBEXECDIR");

    return xasprintf("%s/%s", dir != NULL && *dir != '\0' ? dir : LIBEXECDIR, name);
}

int ctl_run_restore(const char **argv)
{
    CLEANUP(freep) char *program = ctl_libexec_path("conclave-restore");
    CLEANUP(freep) char *why = NULL;
    int status;

    argv[0] = program;
    status = ctl_run(NULL, argv, NULL, 0, &why);
    if (status < 0)
        ctl_die(CTL_EXIT_ERROR,
                "the program that restores cannot be run: %s; it comes with the package conclave",
                why);
    return status;
}

char *ctl_signal_text(int signum)
{
    char *text = xasprintf("signal: %s", strsignal(signum));

    for (char *p = text; *p != '\0'; p++)
        if (*p >= 'A' && *p <= 'Z')
            *p = (char)(*p | 0x20);
    return text;
}
