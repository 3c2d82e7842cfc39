#include "supervisor/children/discovery.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"
#include "supervisor/children/conf_fd.h"
#include "supervisor/children/daemons.h"
#include "supervisor/children/helper.h"
#include "supervisor/systemd/notify.h"

/* "initial-cluster=..." and what is for the log. */
static void take_line(void *user, const char *line)
{
    struct settings *s = user;
    const char *value = strchr(line, '=');
    size_t len = value != NULL ? (size_t)(value - line) : 0;

    if (value == NULL)
        return;
    value++;
    if (strncmp(line, "info", len) == 0) {
        log_info("%s", value);
        notify_manager("STATUS=%s", value);
    } else if (strncmp(line, "warn", len) == 0) {
        log_warn("%s", value);
        notify_manager("STATUS=%s", value);
    } else if (strncmp(line, "error", len) == 0) {
        log_error("%s", value);
    } else if (strncmp(line, "initial-cluster", len) == 0) {
        log_info("discovered the initial cluster %s", value);
        settings_override(s, "initial-cluster", value);
    } else if (strncmp(line, "surplus", len) == 0) {
        log_warn("discovery: the cluster is full; starting as a proxy to %s", value);
        settings_override(s, "initial-cluster", value);
        settings_override(s, "proxy", "on");
    } else if (strncmp(line, "initial-cluster-token", len) == 0) {
        settings_override(s, "initial-cluster-token", value);
    }
}

int discovery_make_input(const struct settings *s)
{
    CLEANUP(buf_fini) struct buf conf = BUF_INIT;
    int conf_fd;

    settings_write(s, FOR_DISCOVERY, &conf);
    conf_fd = conf_fd_make(buf_bytes(&conf));
    buf_wipe(&conf);
    if (conf_fd < 0)
        log_error("discovery cannot begin: %s", strerror(-conf_fd));
    return conf_fd;
}

static int run_program(struct settings *s, const char *libexec_dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/conclave-discover", libexec_dir);
    CLEANUP(closep) int conf_fd = discovery_make_input(s);
    const char *const argv[] = {path, NULL};

    if (conf_fd < 0)
        return -EIO;
    return helper_run(&(struct helper_args){.argv = argv,
                                            .stdin_fd = conf_fd,
                                            .out_fd = STDOUT_FILENO,
                                            .on_line = take_line,
                                            .user = s});
}

int discovery_run(struct settings *s, const char *libexec_dir)
{
    if (*settings_text(s, "discovery-srv") == '\0' && !settings_are_proxy(s) &&
        strcmp(settings_text(s, "initial-cluster-state"), "existing") == 0) {
        log_error("discovery URL should not be set when joining existing initial cluster");
        return -EINVAL;
    }
    return run_program(s, libexec_dir);
}

int discovery_ask_permit(struct settings *s, const char *libexec_dir)
{
    /* A reload may have removed the setting since raftd asked. */
    return *settings_text(s, "bootstrap-configmap") != '\0' ? run_program(s, libexec_dir) : 0;
}

/* An old directory has no record, and its list is kept. */
static bool differs_from_record(const char *path, const char *text)
{
    CLEANUP(freep) char *record = NULL;
    FILE *f = fopen(path, "re");
    size_t size = 0;
    bool differs;

    if (f == NULL)
        return false;
    differs = getdelim(&record, &size, '\0', f) < 0 || strcmp(record, text) != 0;
    (void)fclose(f);
    return differs;
}

int discovery_run_for_proxy(struct settings *s, const char *libexec_dir)
{
    CLEANUP(freep) char *list = xasprintf("%s/" DATA_PROXY_CLUSTER, settings_text(s, "data-dir"));
    CLEANUP(freep) char *record =
        xasprintf("%s/" DATA_PROXY "/" DATA_DISCOVERY, settings_text(s, "data-dir"));
    CLEANUP(freep)
    char *text = xasprintf("%s\n%s\n%s\n%s\n", settings_text(s, "discovery"),
                           settings_text(s, "discovery-token"), settings_text(s, "discovery-srv"),
                           settings_text(s, "discovery-srv-name"));
    int r = 0;

    if (access(list, F_OK) == 0 && !differs_from_record(record, text))
        settings_override(s, "initial-cluster", "");
    else if ((r = discovery_run(s, libexec_dir)) < 0)
        return r;
    else if (unlink(list) < 0 && errno != ENOENT)
        r = -errno;
    if (r == 0)
        r = atomic_file_write(record, bytes_str(text), 0600, true);
    if (r < 0)
        log_error("cannot update %s/" DATA_PROXY ": %s", settings_text(s, "data-dir"),
                  strerror(-r));
    return r;
}
