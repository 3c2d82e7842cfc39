/* See succession.h. A timeline of release 0.3.0 does not name its CA, so a restored CA remembers its
 * origin. */
#include "admin/offsite/succession.h"

#include <stdlib.h>
#include <time.h>
#include "admin/cli/output.h"
#include "admin/offsite/access.h"
#include "lib/offsite/authority.h"
#include "lib/trust/files.h"
#include "lib/trust/registry.h"

bool succession_ca_differs(const struct managed *m, const char *ca)
{
    uint64_t id = strtoull(ca, NULL, 16);

    return id != 0 && id != offsite_domain_id(m->host.domain);
}

void succession_record(json_t *authority, const char *cluster_id)
{
    registry_put(authority, "origins", cluster_id, json_object(), time(NULL));
}

/* NULL: the CAs are the same. Every CA that was ever stored has the setting of off-host backups. */
static const char *judge(const struct managed *m, const json_t *timeline)
{
    json_auto_t *registry = trust_file_read_json(m->trust_dir, TRUST_REGISTRY_FILE, NULL);

    if (!field_is(timeline, "ca", ""))
        return succession_ca_differs(m, field_text(timeline, "ca")) ? "is" : NULL;
    if (registry_get(registry, "origins", field_text(timeline, "cluster_id")) != NULL)
        return NULL;
    return registry_setting(registry, OFFSITE_REGISTRY_SETTING) == NULL ? "is" : "may be";
}

int succession_check(const struct managed *m, const json_t *settings, const json_t *own_id)
{
    const char *words[] = {"list", field_text(settings, "location"), "--json", NULL};
    const json_t *continued = json_object_get(settings, "continues"), *last = NULL;
    CLEANUP(buf_fini) struct buf out = BUF_INIT, err = BUF_INIT;
    const struct admin_run run = {.out = &out, .err = &err, .as_service = *admin_path("") == '\0'};
    json_auto_t *list = NULL;
    const char *verdict;
    json_t *timeline;
    int status;
    size_t i;

    if (!m->host.has_authority)
        return 0;
    status = access_run_archive(settings, words, run);
    if (status == ACCESS_EXIT_EMPTY)
        return 0;
    if (status != 0 || (list = json_loads((const char *)out.data, 0, NULL)) == NULL)
        return admin_fail("cannot list the location: %s", (const char *)err.data);
    json_array_foreach(json_object_get(list, "timelines"), i, timeline)
        if (json_equal(json_object_get(timeline, "cluster_id"), continued) &&
            field_flag(timeline, "has_authority"))
            last = timeline;
    if (last == NULL || (verdict = judge(m, last)) == NULL ||
        (json_equal(continued, own_id) && strcmp(verdict, "is") != 0))
        return 0;
    admin_warn(
        "this cluster's CA %s unrelated to that of timeline %s. The hosts and clients of another CA cannot connect, now or after a restore of the new backups, and restores then need --timeline. To get that CA back, run `conclave leave --force` here, and restore with --timeline %s",
        verdict, field_text(last, "id"), field_text(last, "id"));
    return 0;
}
