/* See secure.h: a member's own settings of off-host backups become those of the cluster. */
#include "admin/secure/secure.h"

#include "admin/cli/output.h"
#include "admin/cluster/cluster.h"
#include "admin/json/offsite_draft.h"
#include "admin/offsite/access.h"
#include "lib/offsite/authority.h"
#include "lib/trust/files.h"
#include "lib/trust/registry.h"

int secure_spread_offsite(const struct secure_host *h)
{
    json_auto_t *registry = trust_file_read_json(h->trust_dir, TRUST_REGISTRY_FILE, NULL);
    json_auto_t *settings = NULL;

    if (registry == NULL || registry_setting(registry, OFFSITE_REGISTRY_SETTING) != NULL)
        return 0;
    if (access_read_settings(h->trust_dir, &settings) < 0)
        return -1;
    if (settings == NULL)
        return 0;
    admin_progress("Giving this host's settings of off-host backups to all members.");
    return cluster_request(h->trust_dir, "offsite", offsite_change_encode(settings, NULL, false),
                           h->timeout_ms, NULL);
}

void secure_report_offsite(const struct secure_host *h)
{
    json_auto_t *registry = trust_file_read_json(h->trust_dir, TRUST_REGISTRY_FILE, NULL);
    const json_t *settings = registry_setting(registry, OFFSITE_REGISTRY_SETTING);

    if (json_is_object(settings))
        admin_progress("The cluster now has the settings for %s off-host backups to %s.",
                       draft_read(settings).recipient_count > 0 ? "encrypted" : "unencrypted",
                       draft_read(settings).location);
}
