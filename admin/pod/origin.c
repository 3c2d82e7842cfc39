/* See origin.h. */
#include "admin/pod/origin.h"

#include <sys/stat.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/offsite/access.h"
#include "lib/cli/moment.h"
#include "lib/offsite/status.h"
#include "lib/util/clock.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

static char *path_of(const struct admin_settings *s)
{
    return xasprintf("%s.origin", admin_setting(s, "bootstrap-snapshot"));
}

int origin_write(const struct admin_settings *s, const char *location, const char *cluster_id)
{
    json_auto_t *note = json_pack("{ss ss}", "location", location, "cluster_id", cluster_id);
    CLEANUP(freep) char *path = path_of(s), *text = json_dumps(note, JSON_COMPACT);

    return text != NULL ? admin_write_file(path, bytes_str(text), 0640) : 0;
}

void origin_remove(const struct admin_settings *s)
{
    CLEANUP(freep) char *path = path_of(s);

    unlink(path);
}

/* A cluster that has outlived the fetch is never succeeded unasked. Otherwise a forgotten copy would
 * become the newest timeline during that cluster's next outage. */
static int check_stopped(const json_t *offsite, const char *id, int64_t fetched_ms)
{
    /* A listing is costly, so the sidecar's retries repeat it only when it can change the result. */
    static int64_t written_ms;
    const int64_t silent_ms = OFFSITE_SILENT_S * INT64_C(1000), now_ms = clock_unix_ns() / 1000000;
    json_auto_t *list = NULL;

    if (written_ms <= fetched_ms && now_ms >= written_ms + silent_ms) {
        if (access_list(offsite, &list) < 0)
            return -1;
        written_ms = field_number(list, "written_ms");
    }
    if (written_ms > fetched_ms)
        return admin_fail(
            "another cluster has written to %s since this one was restored from there. Choose another location, or if that cluster is gone for good, set the Helm value backup.continue to %s",
            field_text(offsite, "location"), id);
    if (now_ms < written_ms + silent_ms)
        return admin_fail(
            "the cluster from which this one was restored may still run, so the backups wait until %s for its next write to %s. If it is gone for good, they begin at once when you set the Helm value backup.continue to %s",
            moment_format(written_ms + silent_ms).text, field_text(offsite, "location"), id);
    return 0;
}

int origin_apply(const struct admin_settings *s, json_t *offsite)
{
    CLEANUP(freep) char *path = path_of(s);
    json_auto_t *note =
        *admin_setting(s, "bootstrap-snapshot") != '\0' ? json_load_file(path, 0, NULL) : NULL;
    const char *source = field_text(note, "location"), *own = field_text(offsite, "location");
    struct stat st;

    if (!field_is(offsite, "continues", "") || field_is(note, "cluster_id", "") ||
        !starts_with(source, own) ||
        source[strlen(own) + strspn(source + strlen(own), "/")] != '\0' || stat(path, &st) < 0)
        return 0;
    if (check_stopped(offsite, field_text(note, "cluster_id"),
                      (int64_t)st.st_mtim.tv_sec * 1000 + st.st_mtim.tv_nsec / 1000000) < 0)
        return -1;
    json_object_set(offsite, "continues", json_object_get(note, "cluster_id"));
    return 1;
}
