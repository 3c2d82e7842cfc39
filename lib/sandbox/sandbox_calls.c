/*
 * The seccomp filter against network sockets and new programs.
 *
 * The filter lists the forbidden calls and allows the rest, so an update of a library cannot break
 * the daemon. Only socket() and socketpair() are judged by an argument. For every other allowed call
 * the kernel remembers the verdict and does not run the filter.
 */
#include "lib/sandbox/sandbox.h"

#include <errno.h>
#include <seccomp.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include "lib/util/macros.h"

#ifdef __has_feature
#if __has_feature(address_sanitizer)
#define HAS_LEAK_CHECK
#endif
#elif defined(__SANITIZE_ADDRESS__)
#define HAS_LEAK_CHECK
#endif

static const int forbidden_calls[] = {
    SCMP_SYS(execve),
    SCMP_SYS(execveat),
    /* A ring can open sockets without a system call. */
    SCMP_SYS(io_uring_setup),
    /* These calls would borrow the rights of another daemon. */
    SCMP_SYS(pidfd_getfd),
    SCMP_SYS(process_vm_writev),
#ifndef HAS_LEAK_CHECK /* LeakSanitizer stops the threads with ptrace. */
    SCMP_SYS(ptrace),
#endif
};

static const int socket_calls[] = {SCMP_SYS(socket), SCMP_SYS(socketpair)};

int sandbox_forbid_network_and_programs(void)
{
    scmp_filter_ctx filter;
    int r = 0;

    /* An inherited filter may kill a caller of seccomp(2), as @system-service of systemd 252 does.
     * At API level 1 libseccomp uses prctl(2) alone. */
    if (prctl(PR_GET_SECCOMP) != 0)
        (void)seccomp_api_set(1);
    filter = seccomp_init(SCMP_ACT_ALLOW);
    if (filter == NULL)
        return -EOPNOTSUPP;
    (void)seccomp_attr_set(filter, SCMP_FLTATR_API_SYSRAWRC, 1);
    /* Without this, kernels before 5.16 slow the process down with mitigations for speculation. */
    (void)seccomp_attr_set(filter, SCMP_FLTATR_CTL_SSB, 1);
    for (size_t i = 0; r == 0 && i < ARRAY_LEN(forbidden_calls); i++)
        r = seccomp_rule_add(filter, SCMP_ACT_ERRNO(EPERM), forbidden_calls[i], 0);
    for (size_t i = 0; r == 0 && i < ARRAY_LEN(socket_calls); i++)
        r = seccomp_rule_add(filter, SCMP_ACT_ERRNO(EPERM), socket_calls[i], 1,
                             SCMP_A0(SCMP_CMP_NE, AF_UNIX, 0));
    if (r == 0)
        r = seccomp_load(filter);
    seccomp_release(filter);
    return r;
}
