#include "supervisor/takeover.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "supervisor/helper.h"
#include "supervisor/notify.h"

bool takeover_is_due(const char *data_dir)
{
    CLEANUP(freep) char *db = xasprintf("%s/member/snap/db", data_dir);
    CLEANUP(freep) char *built = xasprintf("%s/taken-over", data_dir);
    struct stat st;

    return (stat(db, &st) == 0 && S_ISREG(st.st_mode)) || access(built, F_OK) == 0;
}

static void take_line(void *user, const char *line)
{
    static const char error[] = "Error: ", warning[] = "Warning: ";
    char **why = user;

    if (strncmp(line, warning, sizeof(warning) - 1) == 0) {
        log_warn("%s", line + sizeof(warning) - 1);
        return;
    }
    if (strncmp(line, error, sizeof(error) - 1) != 0) {
        log_info("%s", line);
        return;
    }
    free(*why);
    *why = xstrdup(line + sizeof(error) - 1);
}

int takeover_run(const char *data_dir, const char *wal_dir, const char *libexec_dir, char **ret_why)
{
    CLEANUP(freep) char *path = xasprintf("%s/conclave-restore", libexec_dir);
    const char *const argv[] = {path, "--take-over", data_dir, "--wal-dir", wal_dir, NULL};
    CLEANUP(freep) char *why = NULL;
    int r;

    notify_manager("STATUS=taking over etcd's data in %s", data_dir);
    r = helper_run(&(struct helper_args){
        .argv = argv, .stdin_fd = -1, .out_fd = STDERR_FILENO, .on_line = take_line, .user = &why});
    if (r != 0)
        *ret_why = xasprintf(
            "%s holds data of etcd, which cannot be taken over: %s. A snapshot can move it "
            "here: etcdctl snapshot save, conclavectl snapshot restore",
            data_dir, why != NULL ? why : "see above");
    return r;
}
