/* See mark.h. */
#include "admin/offsite/mark.h"

#include <libgen.h>
#include <stdlib.h>
#include "admin/cli/output.h"
#include "admin/cluster/cluster.h"
#include "lib/offsite/settings.h"
#include "lib/proto/offsite_mark.h"
#include "lib/stream/owner.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/util/process/pod.h"
#include "lib/util/xmalloc.h"

enum { ASK_MS = 3000 };

bool mark_switch(const char *socket, bool is_on)
{
    json_auto_t *request = etcd_alarm_request_encode(
        (enum etcd_alarm_action)OFFSITE_MARK_ACTION,
        (struct etcd_alarm){OFFSITE_MARK_ROW,
                            is_on ? OFFSITE_MARK_SWITCH_ON : OFFSITE_MARK_SWITCH_OFF});
    struct trust_error e;

    if (trust_call_member(socket, "/v3/maintenance/alarm", request, CLUSTER_CALL_MS, NULL, &e) >= 0)
        return true;
    admin_warn(
        "the cluster has not recorded that off-host backups are %s, so repeat this command later: %s",
        is_on ? "on" : "off", e.text);
    return false;
}

void mark_warn_if_on(const char *socket)
{
    json_auto_t *request =
        etcd_alarm_request_encode(ALARM_GET, (struct etcd_alarm){.type = OFFSITE_MARK_ROW});
    json_auto_t *response = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct etcd_alarms rows;
    struct trust_error e;

    if (trust_call_member(socket, "/v3/maintenance/alarm", request, ASK_MS, &response, &e) < 0)
        return;
    rows = etcd_alarms_decode(&pool, response);
    if (rows.count > 0 && rows.items[0].number % 2 == 1)
        admin_warn(
            "%s",
            host_or_pod(
                "the cluster expects off-host backups: resume them with `conclave backup --to LOCATION`, or run `conclave backup --off`",
                "the cluster expects off-host backups: set the Helm value backup.enabled, or run " POD_BACKUP_OFF));
}

/* Such a file is LOCATION/TIMELINE/backups/NAME. */
static bool is_in_location(const char *file)
{
    CLEANUP(freep) char *real = owner_absolute_path(file);
    CLEANUP(freep) char *marker =
        real != NULL ? xasprintf("%s/../../" OFFSITE_MARKER, dirname(real)) : NULL;

    return marker != NULL && owner_stat(AT_FDCWD, marker, &(struct stat){0}) == 0;
}

bool mark_is_due(const char *source, const char *timeline, const char *trust_dir)
{
    return *timeline != '\0' || is_in_location(source) ||
           trust_file_exists(trust_dir, OFFSITE_SETTINGS_FILE);
}
