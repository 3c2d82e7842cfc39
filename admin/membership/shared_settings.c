/* See shared_settings.h. The members show these settings as metrics (lib/metrics/setting_info.h). */
#include "admin/membership/shared_settings.h"

#include <stdlib.h>
#include <string.h>
#include "admin/cli/output.h"
#include "admin/cluster/probe.h"
#include "admin/host/system.h"
#include "admin/host/yaml_edit.h"
#include "admin/json/trustd_messages.h"
#include "lib/conf/conf.h"
#include "lib/conf/settings_table.h"
#include "lib/trust/call.h"
#include "lib/util/xmalloc.h"

/* NULL: the member does not show it. free() */
static char *shown_value(const char *metrics, const char *name)
{
    CLEANUP(freep) char *start = xasprintf("_setting_info{name=\"%s\",value=\"", name);
    const char *at = strstr(metrics, start);

    return at != NULL ? xstrndup(at + strlen(start), strcspn(at + strlen(start), "\"\n")) : NULL;
}

/* A member whose stored is restarting shows only some of them. */
static bool ask_members(const struct managed *m, struct buf *metrics)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct pairs members = known_members_read(&pool, m->trust_dir);

    FOR_EACH(member, members.items, members.count) {
        CLEANUP(freep) char *url = trust_url(member->value, m->host.client_port);

        if (!host_same_address(member->value, m->host.address) &&
            probe_get(&m->settings, url, "/metrics", metrics) &&
            strstr((const char *)metrics->data, "\nconclave_stored_setting_info{") != NULL)
            return true;
    }
    return false;
}

static bool means_same(const struct setting_def *d, const char *text, const char *shown)
{
    uint64_t a, b;

    if (d->type == SETTING_DURATION && conf_parse_duration(text, &a) == 0 &&
        conf_parse_duration(shown, &b) == 0)
        return a == b;
    if (d->zero_means != NULL && strcmp(text, "0") == 0)
        text = d->zero_means;
    return strcmp(text, shown) == 0;
}

/* A cluster that was migrated from etcd serves the v2 API only where the setting is given, and
 * possibly JSON too. */
static bool must_be_given(const struct setting_def *d, const char *metrics)
{
    if (strcmp(d->name, "enable-grpc-gateway") == 0 || strcmp(d->name, "console") == 0)
        return strstr(metrics, "\nconclave_gateway_json_off_by_default 1\n") != NULL;
    return strcmp(d->name, "enable-v2") == 0 &&
           strstr(metrics, "\nconclave_gateway_v2_migrated 1\n") != NULL;
}

static int take(const struct managed *m, const struct setting_def *d, const char *shown,
                bool is_explicit, char **text)
{
    CLEANUP(freep) char *quoted = yaml_quote(shown);

    if (means_same(d, admin_setting(&m->settings, d->name), shown) &&
        (!is_explicit || admin_setting_is_given(&m->settings, d->name)))
        return 0;
    admin_progress("Setting %s to %s, as on the members.", d->name, shown);
    if (!is_explicit && means_same(d, setting_default(d), shown))
        return yaml_edit(text, d->name, NULL);
    return yaml_edit(text, d->name, strcmp(shown, "-1") == 0 ? shown : quoted);
}

/* The keys are secret, and the members would refuse each other's tokens without them. */
static int check_tokens(const struct managed *m, const char *metrics)
{
    CLEANUP(freep) char *kind = shown_value(metrics, "auth-token");

    if (kind == NULL || strcmp(kind, "jwt") != 0 ||
        strncmp(admin_setting(&m->settings, "auth-token"), kind, strlen(kind)) == 0)
        return 0;
    return admin_fail("the members sign logins with JWT keys. Copy those files to this host, set "
                      "auth-token in %s as on the members, and run this command again",
                      admin_path(ADMIN_CONFIG));
}

int shared_settings_take(const struct managed *m, bool keeps_copy)
{
    CLEANUP(buf_fini) struct buf metrics = BUF_INIT;
    CLEANUP(freep) char *text = NULL;

    if (!ask_members(m, &metrics)) {
        admin_warn("no member has shown its settings. Those for compaction and the quota affect "
                   "the whole cluster, so make them the same in %s as on the members",
                   admin_path(ADMIN_CONFIG));
        return 0;
    }
    if (admin_config_read(&text) < 0)
        return -1;
    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];
        CLEANUP(freep) char *shown = shown_value((const char *)metrics.data, d->name);

        if (shown != NULL && strcmp(d->name, "auth-token") != 0 &&
            take(m, d, shown, must_be_given(d, (const char *)metrics.data), &text) < 0)
            return -1;
    }
    if (admin_config_replace(text, keeps_copy) < 0)
        return -1;
    return check_tokens(m, (const char *)metrics.data);
}
