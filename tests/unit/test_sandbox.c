/* Tries the acts that lib/sandbox forbids. Each case runs in a child, as a sandbox cannot be left. */
#include "lib/sandbox/sandbox.h"

#include <assert.h>
#include <criterion/criterion.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <seccomp.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>
#include "lib/util/fs/tree.h"

static void expect_success(long result)
{
    assert(result >= 0);
}

static void expect_error(long result, int error)
{
    assert(result == -1);
    assert(errno == error);
}

static void in_child(void (*body)(void))
{
    char dir[] = "/tmp/conclave-sandbox-XXXXXX";
    pid_t child;
    int status;

    cr_assert_not_null(mkdtemp(dir));
    child = fork();
    if (child == 0) {
        expect_success(chdir(dir));
        body();
        _exit(0);
    }
    cr_assert_eq(waitpid(child, &status, 0), child);
    tree_remove(dir);
    cr_assert_eq(status, 0);
}

static void on_two_threads(void *(*attempt)(void *))
{
    pthread_t thread;

    attempt(NULL);
    expect_success(-pthread_create(&thread, NULL, attempt, NULL));
    pthread_join(thread, NULL);
}

static void *try_network_and_programs(void *unused)
{
    char name[] = "/bin/false", *argv[] = {name, NULL};

    expect_error(socket(AF_INET, SOCK_STREAM, 0), EPERM);
    expect_error(socket(AF_INET6, SOCK_DGRAM, 0), EPERM);
    expect_error(socket(AF_NETLINK, SOCK_RAW, 0), EPERM);
    expect_error(execv(name, argv), EPERM);
    expect_error(syscall(SYS_execveat, AT_FDCWD, name, argv, argv + 1, 0), EPERM);
    expect_success(socket(AF_UNIX, SOCK_STREAM, 0));
    expect_success(creat("file", 0600));
    return NULL;
}

static void without_network(void)
{
    expect_success(sandbox_forbid_network_and_programs());
    on_two_threads(try_network_and_programs);
}

static void *try_writes(void *unused)
{
    expect_error(open("old", O_WRONLY), EACCES);
    expect_error(open("old", O_RDWR), EACCES);
    expect_error(creat("new", 0600), EACCES);
    expect_error(unlink("old"), EACCES);
    expect_error(rename("old", "new"), EACCES);
    expect_error(mkdir("new", 0700), EACCES);
    expect_error(symlink("../old", "own/link"), EACCES);
    expect_success(open("old", O_RDONLY));
    expect_success(creat("own/next", 0600));
    expect_success(rename("own/next", "own/file"));
    return NULL;
}

static void without_writes(void)
{
    char own[] = "own", missing[] = "missing";
    int fd = creat("old", 0600), r;

    expect_success(mkdir(own, 0700));
    r = sandbox_forbid_file_writes((char *[]){own, missing}, 2);
    expect_success(write(fd, "x", 1));
    if (r == 0)
        on_two_threads(try_writes);
    else /* Only a system without Landlock may refuse. */
        expect_error(syscall(SYS_landlock_create_ruleset, NULL, 0, 1), -r);
}

/* Installs a filter as a service manager or a container runtime does. */
static void inherit_filter(uint32_t action, int call)
{
    scmp_filter_ctx filter = seccomp_init(SCMP_ACT_ALLOW);

    expect_success(seccomp_rule_add(filter, action, SCMP_SYS(seccomp), 0));
    expect_success(seccomp_rule_add(filter, action, call, 0));
    expect_success(seccomp_load(filter));
    seccomp_release(filter);
}

static void under_filter_against_landlock(uint32_t action, int call)
{
    int r;

    inherit_filter(action, call);
    r = sandbox_forbid_file_writes(NULL, 0);
    assert(r < 0);
    without_network();
}

static void under_killing_filter(void)
{
    under_filter_against_landlock(SCMP_ACT_KILL_PROCESS, SCMP_SYS(landlock_restrict_self));
}

static void under_refusing_filter(void)
{
    under_filter_against_landlock(SCMP_ACT_ERRNO(ENOSYS), SCMP_SYS(landlock_create_ruleset));
}

static void under_filter_with_landlock(void)
{
    inherit_filter(SCMP_ACT_KILL_PROCESS, SCMP_SYS(reboot));
    without_writes();
}

Test(sandbox, no_network_and_no_programs)
{
    in_child(without_network);
}

Test(sandbox, no_file_writes)
{
    in_child(without_writes);
}

Test(sandbox, survives_a_filter_that_kills)
{
    in_child(under_killing_filter);
}

Test(sandbox, goes_on_without_landlock)
{
    in_child(under_refusing_filter);
}

Test(sandbox, uses_landlock_where_a_filter_allows_it)
{
    in_child(under_filter_with_landlock);
}
