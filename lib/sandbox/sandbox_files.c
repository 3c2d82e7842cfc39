/*
 * The Landlock ruleset against writing to files. The kernel consults it when a path is opened or
 * changed, and never for a read or a write on a descriptor.
 */
#include "lib/sandbox/sandbox.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/landlock.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>
#include "lib/util/xmalloc.h"

enum {
    ACCESS_TRUNCATE = 1 << 14, /* Debian 12's headers are older than this right. */
    ABI_WITH_TRUNCATE = 3,
    FILE_RIGHTS = LANDLOCK_ACCESS_FS_WRITE_FILE | ACCESS_TRUNCATE,
    DIRECTORY_RIGHTS = FILE_RIGHTS | LANDLOCK_ACCESS_FS_MAKE_REG | LANDLOCK_ACCESS_FS_REMOVE_FILE,
    ALL_RIGHTS = DIRECTORY_RIGHTS | LANDLOCK_ACCESS_FS_MAKE_DIR | LANDLOCK_ACCESS_FS_REMOVE_DIR |
                 LANDLOCK_ACCESS_FS_MAKE_CHAR | LANDLOCK_ACCESS_FS_MAKE_BLOCK |
                 LANDLOCK_ACCESS_FS_MAKE_SOCK | LANDLOCK_ACCESS_FS_MAKE_FIFO |
                 LANDLOCK_ACCESS_FS_MAKE_SYM,
};

/* An inherited seccomp filter may kill a process that calls Landlock, as @system-service of systemd
 * 252 does. A process cannot read its filters, so a child tries the calls. */
static bool may_call_landlock(void)
{
    pid_t child;
    int status = -1;

    if (prctl(PR_GET_SECCOMP) <= 0)
        return true;
    child = fork();
    if (child == 0) {
        prctl(PR_SET_DUMPABLE, 0); /* Its death must leave no core dump. */
        syscall(SYS_landlock_create_ruleset, NULL, 0, LANDLOCK_CREATE_RULESET_VERSION);
        syscall(SYS_landlock_add_rule, -1, 0, NULL, 0);
        syscall(SYS_landlock_restrict_self, -1, 0);
        _exit(0);
    }
    while (child > 0 && waitpid(child, &status, 0) < 0 && errno == EINTR)
        ;
    return status == 0;
}

static int add_exception(int ruleset, uint64_t handled, const char *path)
{
    CLEANUP(closep) int fd = open(path, O_PATH | O_CLOEXEC);
    struct landlock_path_beneath_attr rule = {.parent_fd = fd};
    struct stat st;

    if (fd < 0 || fstat(fd, &st) != 0)
        return 0;
    rule.allowed_access = handled & (S_ISDIR(st.st_mode) ? DIRECTORY_RIGHTS : FILE_RIGHTS);
    if (syscall(SYS_landlock_add_rule, ruleset, LANDLOCK_RULE_PATH_BENEATH, &rule, 0) == 0)
        return 0;
    /* A path like /dev/stdout may lead to a pipe, which Landlock does not restrict. */
    return errno == EBADFD ? 0 : -errno;
}

int sandbox_forbid_file_writes(char *const *exceptions, size_t exception_count)
{
    struct landlock_ruleset_attr attr = {.handled_access_fs = ALL_RIGHTS};
    CLEANUP(closep) int ruleset = -1;
    long abi;

    if (!may_call_landlock())
        return -EPERM;
    abi = syscall(SYS_landlock_create_ruleset, NULL, 0, LANDLOCK_CREATE_RULESET_VERSION);
    if (abi < 0)
        return -errno;
    if (abi < ABI_WITH_TRUNCATE)
        attr.handled_access_fs &= ~(uint64_t)ACCESS_TRUNCATE;
    ruleset = (int)syscall(SYS_landlock_create_ruleset, &attr, sizeof(attr), 0);
    if (ruleset < 0)
        return -errno;
    for (size_t i = 0; i < exception_count; i++) {
        int r = add_exception(ruleset, attr.handled_access_fs, exceptions[i]);

        if (r < 0)
            return r;
    }
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 ||
        syscall(SYS_landlock_restrict_self, ruleset, 0) != 0)
        return -errno;
    return 0;
}
