/* See request.h. */
#include "admin/pod/request.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/file.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/config.h"
#include "admin/host/system.h"
#include "lib/datadir/names.h"
#include "lib/datadir/rescue_request.h"
#include "lib/util/process/pod.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

/* The container ends with its member, so kubectl would report this command as killed. */
enum { EXIT_REPORT_MS = 500 };

/* 0: none runs. */
static pid_t find_supervisor(const char *data_dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_LOCK, data_dir);
    CLEANUP(freep) char *text = config_file_read(path);
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);

    if (text == NULL || !starts_with(text, "pid=") || flock(fd, LOCK_SH | LOCK_NB) == 0)
        return 0;
    return (pid_t)MAX(strtol(text + strlen("pid="), NULL, 10), 0L);
}

static int stop_after_exit(pid_t supervisor)
{
    int lifeline[2];
    pid_t child = pipe2(lifeline, O_CLOEXEC) < 0 ? -1 : fork();
    char byte;

    if (child != 0)
        return child < 0 ? -errno : 0;
    setsid(); /* A terminal is hung up when the command ends. */
    close(lifeline[1]);
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++)
        close(fd);
    while (read(lifeline[0], &byte, 1) < 0 && errno == EINTR)
        continue;
    admin_sleep_ms(EXIT_REPORT_MS);
    kill(supervisor, SIGTERM);
    _exit(0);
}

int request_prepare(const char *data_dir, struct identity_record *ret)
{
    CLEANUP(freep) char *member_dir = xasprintf("%s/" DATA_MEMBER, data_dir);
    struct rescue_request earlier;
    int r = identity_record_read(member_dir, ret);

    if (r < 0)
        return admin_fail("cannot read %s/" DATA_IDENTITY ": %s", member_dir, strerror(-r));
    /* The supervisor keeps a spent request until the member serves. */
    if (ret->force == FORCE_PENDING ||
        (rescue_request_read(data_dir, &earlier) == 0 && rescue_request_is_spent(&earlier, ret)))
        return admin_fail("this member is already being rescued; " POD_LOGS " shows the progress");
    return 0;
}

int request_rescue(const char *data_dir, const struct identity_record *member)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_RESCUE, data_dir);
    pid_t supervisor = find_supervisor(data_dir);
    int r;

    if (supervisor != 0 && kill(supervisor, 0) < 0)
        return admin_fail("cannot signal the member: %s", strerror(errno));
    signal(SIGHUP, SIG_IGN);
    r = rescue_request_write(data_dir, member);
    if (r == 0 && supervisor != 0)
        r = stop_after_exit(supervisor);
    if (r == 0)
        return 0;
    unlink(path);
    return admin_fail_path(path, r);
}
