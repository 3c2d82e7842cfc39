/* See audit_log.h. */
#include "supervisor/logfiles/audit_log.h"

#include <errno.h>
#include <fnmatch.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/audit/target.h"
#include "lib/log/log_output.h"
#include "lib/log/log_pump.h"
#include "lib/util/xmalloc.h"
#include "lib/settings/settings.h"

static int try_file(const char *path)
{
    struct stat st;
    int fd;

    /* The reader of a FIFO would take our close for the end of the log. */
    if (stat(path, &st) == 0 && S_ISFIFO(st.st_mode))
        return access(path, W_OK) == 0 ? 0 : -errno;
    fd = log_file_open(path, AUDIT_FILE_MODE);
    if (fd < 0)
        return fd;
    close(fd);
    return 0;
}

/* By LogsDirectory of the systemd units, or for an ordinary log that is rotated. */
static bool is_created_at_start(const struct settings *s, const char *directory)
{
    return strcmp(directory, "/var/log/conclave/") == 0 ||
           fnmatch("/var/log/conclave-*/", directory, FNM_PATHNAME) == 0 ||
           (settings_bool(s, "enable-log-rotation") &&
            strstr(settings_text(s, "log-outputs"), directory) != NULL);
}

int audit_log_check_directory(const struct settings *s, char **ret_why)
{
    const char *path = settings_text(s, "audit-log");
    CLEANUP(freep) char *directory = NULL;
    struct stat st;
    int r;

    if (audit_target_of(path) != AUDIT_TO_FILE)
        return 0;
    directory = xasprintf("%.*s/", (int)(strrchr(path, '/') - path), path);
    if (stat(path, &st) == 0)
        r = S_ISDIR(st.st_mode) ? -EISDIR : 0;
    else
        r = stat(directory, &st) == 0 ? 0 : -errno;
    if (r == 0 || r == -EACCES || (r == -ENOENT && is_created_at_start(s, directory)))
        return 0;
    *ret_why = xasprintf("cannot open %s (--audit-log): %s", path, strerror(-r));
    return r;
}

int audit_log_check(const struct settings *s, char **ret_why)
{
    const char *setting = settings_text(s, "audit-log");
    enum audit_target target = audit_target_of(setting);
    int r = 0;

    if (target == AUDIT_TO_FILE && (r = try_file(setting)) < 0) {
        *ret_why = xasprintf("cannot open %s (--audit-log): %s%s", setting, strerror(-r),
                             r == -EROFS ? "; a systemd unit may write only to its own "
                                           "directories, such as /var/log/conclave"
                                         : "");
    } else if (target == AUDIT_TO_JOURNAL && access(log_journal_path, W_OK) != 0) {
        r = -errno;
        *ret_why = xasprintf("cannot reach the journal at %s (--audit-log): %s", log_journal_path,
                             strerror(-r));
    }
    return r;
}
