#include <string.h>
#include "lib/audit/target.h"
#include "lib/daemon/daemon.h"
#include "lib/datadir/names.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"

static char *cluster_list_dir(const void *conf)
{
    const struct proxyd_conf *c = conf;

    return strcmp(c->remember, "nothing") != 0 ? xasprintf("%s/" DATA_PROXY, c->data_dir) : NULL;
}

static const char *audit_file(const void *conf)
{
    const struct proxyd_conf *c = conf;

    return audit_target_file(c->server.audit_log);
}

static const struct daemon_info proxyd_info = {
    .name = "proxyd",
    .summary = "client APIs, forwarded to the members",
    .conf = proxyd_conf_fields,
    .conf_size = sizeof(struct proxyd_conf),
    .state_size = sizeof(struct proxyd),
    .sandbox = DAEMON_NO_FILE_WRITES,
    .writable_dir = cluster_list_dir,
    .log_file = audit_file,
    .init = proxyd_init,
    .start = proxyd_start,
    .stop = proxyd_stop,
    .fini = proxyd_fini,
};

int main(int argc, char **argv)
{
    return daemon_main(&proxyd_info, argc, argv);
}
