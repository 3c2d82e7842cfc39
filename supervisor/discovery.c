#include "supervisor/discovery.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/log/log.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"
#include "supervisor/conf_fd.h"
#include "supervisor/daemons.h"
#include "supervisor/helper.h"
#include "supervisor/notify.h"

bool discovery_is_wanted(const struct settings *s)
{
    return *settings_text(s, "discovery") != '\0' || *settings_text(s, "discovery-srv") != '\0' ||
           *settings_text(s, "discovery-endpoints") != '\0';
}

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
    } else if (strncmp(line, "error", len) == 0) {
        log_error("%s", value);
    } else if (strncmp(line, "initial-cluster", len) == 0) {
        log_info("discovered the initial cluster %s", value);
        settings_override(s, "initial-cluster", value);
    } else if (strncmp(line, "surplus", len) == 0) {
        log_warn("discovery: the cluster is full; this becomes a proxy of its members %s", value);
        settings_override(s, "initial-cluster", value);
        settings_override(s, "proxy", "on");
    } else if (strncmp(line, "initial-cluster-token", len) == 0) {
        settings_override(s, "initial-cluster-token", value);
    }
}

int discovery_run(struct settings *s, const char *libexec_dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/conclave-discover", libexec_dir);
    CLEANUP(buf_fini) struct buf conf = BUF_INIT;
    CLEANUP(closep) int conf_fd = -1;
    const char *const argv[] = {path, NULL};

    if (*settings_text(s, "discovery-srv") == '\0' && !daemons_are_proxy(s) &&
        strcmp(settings_text(s, "initial-cluster-state"), "existing") == 0) {
        log_error("discovery URL should not be set when joining existing initial cluster");
        return -EINVAL;
    }
    settings_write(s, FOR_DISCOVERY, &conf);
    conf_fd = conf_fd_make(buf_bytes(&conf));
    buf_wipe(&conf);
    if (conf_fd < 0) {
        log_error("discovery cannot begin: %s", strerror(-conf_fd));
        return -EIO;
    }
    return helper_run(&(struct helper_args){.argv = argv,
                                            .stdin_fd = conf_fd,
                                            .out_fd = STDOUT_FILENO,
                                            .on_line = take_line,
                                            .user = s});
}
