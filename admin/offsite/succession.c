/* See succession.h. A timeline of release 0.3.0 does not name its CA, so a restored CA remembers its
 * origin. */
#include "admin/offsite/succession.h"

#include <stdlib.h>
#include <time.h>
#include "admin/cli/output.h"
#include "admin/json/offsite_draft.h"
#include "admin/offsite/access.h"
#include "lib/offsite/authority.h"
#include "lib/trust/files.h"
#include "lib/trust/records.h"
#include "lib/trust/registry.h"

bool succession_ca_differs(const struct managed *m, const char *ca)
{
    uint64_t id = strtoull(ca, NULL, 16);

    return id != 0 && id != offsite_domain_id(m->host.domain);
}

void succession_record(json_t *authority, const char *cluster_id)
{
    registry_add_event(authority, TABLE_ORIGINS, cluster_id, time(NULL));
}

enum relation { CA_SAME, CA_UNKNOWN, CA_UNRELATED };

/* Every CA that was ever stored has the setting of off-host backups. */
static enum relation compare_ca(const struct managed *m, const struct archive_timeline *timeline)
{
    json_auto_t *registry = trust_file_read_json(m->trust_dir, TRUST_REGISTRY_FILE, NULL);

    if (*timeline->ca != '\0')
        return succession_ca_differs(m, timeline->ca) ? CA_UNRELATED : CA_SAME;
    if (registry_origin(registry, timeline->cluster_id).exists)
        return CA_SAME;
    return registry_setting(registry, OFFSITE_REGISTRY_SETTING) == NULL ? CA_UNRELATED : CA_UNKNOWN;
}

static bool is_continued(const struct archive_timeline *timeline, const json_t *settings)
{
    return strcmp(timeline->cluster_id, draft_read(settings).continues) == 0 &&
           timeline->has_ca_copy;
}

/* An init at the same address gives the same cluster ID, so that ID can stand for several CAs. */
int succession_check(const struct managed *m, const json_t *settings, const char *own_id)
{
    bool is_own = strcmp(draft_read(settings).continues, own_id) == 0;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct archive_listing list;

    if (!m->host.has_authority)
        return 0;
    if (access_list(settings, &pool, &list) < 0)
        return -1;
    FOR_EACH(t, list.timelines.items, list.timelines.count)
        if (is_continued(t, settings) && compare_ca(m, t) == CA_SAME)
            return 0;
    FOR_EACH(t, list.timelines.items, list.timelines.count) {
        enum relation relation = compare_ca(m, t);

        if (!is_continued(t, settings) || (relation == CA_UNKNOWN && is_own))
            continue;
        admin_warn(
            "this cluster's CA %s unrelated to that of timeline %s. The hosts and clients of another CA cannot connect, now or after a restore of the new backups, and restores then need --timeline. To get that CA back, run `conclave leave --force` here, and restore with --timeline %s",
            relation == CA_UNRELATED ? "is" : "may be", t->id, t->id);
    }
    return 0;
}
