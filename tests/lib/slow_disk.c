/*
 * Runs a program whose syncs take as long as a test wants: slow_disk CONTROL PROGRAM [ARGUMENT...]
 *
 * A seccomp filter hands each sync of the program and its children to a second process, which lets
 * it continue after the delay in the file CONTROL. Unlike a preloaded library this also reaches Go
 * programs, and unlike strace it leaves all other system calls at full speed. It needs no
 * privileges, but Linux 5.19: before that, a signal would restart the delay.
 */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { HELD_MAX = 256, POLL_MS = 5 };

struct control { /* disk.py has the same layout */
    atomic_uint delay_ms;
    atomic_uint delayed_count;
};

struct held_call {
    uint64_t id;
    int64_t since_ms;
};

struct fd_message {
    struct msghdr header;
    struct iovec iov;
    char byte;
    _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int))];
};

static void fd_message_init(struct fd_message *m)
{
    *m = (struct fd_message){
        .header = {.msg_iov = &m->iov,
                   .msg_iovlen = 1,
                   .msg_control = m->control,
                   .msg_controllen = sizeof(m->control)},
        .iov = {.iov_base = &m->byte, .iov_len = 1},
    };
}

static void send_fd(int channel, int fd)
{
    struct fd_message m;
    struct cmsghdr *c;

    fd_message_init(&m);
    c = CMSG_FIRSTHDR(&m.header);
    c->cmsg_len = CMSG_LEN(sizeof(fd));
    c->cmsg_level = SOL_SOCKET;
    c->cmsg_type = SCM_RIGHTS;
    memcpy(CMSG_DATA(c), &fd, sizeof(fd));
    if (sendmsg(channel, &m.header, 0) != 1)
        err(1, "sendmsg");
}

static int receive_fd(int channel)
{
    struct fd_message m;
    int fd;

    fd_message_init(&m);
    if (recvmsg(channel, &m.header, 0) != 1)
        _exit(1); /* The sender has reported why. */
    memcpy(&fd, CMSG_DATA(CMSG_FIRSTHDR(&m.header)), sizeof(fd));
    return fd;
}

static int64_t now_ms(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

/* Returns when no process has the filter any more. */
static void delay_calls(int listener, struct control *control)
{
    struct held_call held[HELD_MAX];
    size_t count = 0;

    for (;;) {
        struct pollfd p = {.fd = listener, .events = count < HELD_MAX ? POLLIN : 0};
        struct seccomp_notif call = {0};

        poll(&p, 1, count > 0 ? POLL_MS : -1);
        if (p.revents & POLLHUP)
            return;
        if ((p.revents & POLLIN) && ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) == 0) {
            held[count++] = (struct held_call){.id = call.id, .since_ms = now_ms()};
            control->delayed_count += control->delay_ms > 0;
        }
        while (count > 0 && now_ms() - held[0].since_ms >= control->delay_ms) {
            struct seccomp_notif_resp response = {.id = held[0].id,
                                                  .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};

            ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response); /* fails if it was killed */
            memmove(held, held + 1, --count * sizeof(held[0]));
        }
    }
}

static int install_filter(void)
{
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 4, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 3, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_pwritev2, 0, 3),
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[5])),
        BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, RWF_DSYNC | RWF_SYNC, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {.len = sizeof(code) / sizeof(code[0]), .filter = code};
    long listener = -1;

    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0)
        listener = syscall(
            SYS_seccomp, SECCOMP_SET_MODE_FILTER,
            SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV, &program);
    if (listener < 0)
        err(1, "cannot install a seccomp filter with a listener");
    return (int)listener;
}

int main(int argc, char **argv)
{
    struct control *control;
    int channel[2];
    pid_t child;

    if (argc < 3)
        errx(2, "usage: slow_disk CONTROL PROGRAM [ARGUMENT...]");
    control = mmap(NULL, sizeof(*control), PROT_READ | PROT_WRITE, MAP_SHARED,
                   open(argv[1], O_RDWR | O_CLOEXEC), 0);
    if (control == MAP_FAILED || socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, channel) < 0)
        err(1, "%s", argv[1]);
    child = fork();
    if (child == 0) { /* Forks twice, so that the program has no child that it does not know. */
        close(channel[0]);
        if (fork() == 0)
            delay_calls(receive_fd(channel[1]), control);
        _exit(0);
    }
    if (child < 0 || waitpid(child, NULL, 0) < 0)
        err(1, "fork");
    close(channel[1]);
    send_fd(channel[0], install_filter());
    execvp(argv[2], argv + 2);
    err(1, "%s", argv[2]);
}
