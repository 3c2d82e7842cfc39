/* See shared_settings.h. The members show these settings as metrics (lib/metrics/setting_info.h). */
#include "admin/membership/shared_settings.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "admin/host/service_access.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/host/yaml_edit.h"
#include "admin/json/trustd_messages.h"
#include "lib/auth/auth_jwt.h"
#include "lib/conf/conf.h"
#include "lib/conf/settings_table.h"
#include "lib/metrics/setting_info.h"
#include "lib/trust/call.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

enum { METRICS_MS = 3000 };

/* Asks with the certificate in `dir`. A member whose stored is restarting shows only some of the
 * settings. NULL: no member has shown all. free() */
static char *ask_members(const char *dir)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct pairs members = known_members_read(&pool, dir);
    struct trust_error ignored;
    struct trust_host host;

    if (trust_host_read(dir, &host, &ignored) < 0)
        return NULL;
    FOR_EACH(member, members.items, members.count) {
        CLEANUP(freep) char *url = trust_url(member->value, host.client_port);
        CLEANUP(reply_fini) struct reply reply = {0};

        if (!host_same_address(member->value, host.address) &&
            trust_get(dir, url, "/metrics", METRICS_MS, &reply) &&
            strstr(reply.text, "\nconclave_stored_setting_info{") != NULL)
            return xstrdup(reply.text);
    }
    return NULL;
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

static bool issues_jwts(const char *metrics)
{
    CLEANUP(freep) char *kind = metrics != NULL ? setting_info_find(metrics, "auth-token") : NULL;

    return kind != NULL && strcmp(kind, "jwt") == 0;
}

/* The keys are secret, and the members would refuse each other's tokens without them. */
static int check_tokens(const struct managed *m, bool needs_keys)
{
    if (!needs_keys || starts_with(managed_auth_token(m), "jwt"))
        return 0;
    return admin_fail(
        "the members sign logins with JWT keys. Copy those files to this host, and run this command "
        "again with --auth-token, whose value is the setting auth-token of the members");
}

int shared_settings_check_jwt_key(const struct managed *m, const char *theirs)
{
    CLEANUP(freep) char *why = NULL, *own = NULL;
    struct auth_jwt *jwt = NULL;

    if (theirs == NULL || *theirs == '\0')
        return 0;
    if (auth_token_parse(managed_auth_token(m), &jwt, &why) < 0)
        return admin_fail("%s", why);
    own = xstrdup(jwt != NULL ? auth_jwt_fingerprint(jwt) : "none");
    auth_jwt_unref(jwt);
    if (strcmp(own, theirs) == 0)
        return 0;
    return admin_fail(
        "this host's JWT key (%s) is not that of the members (%s), so they would refuse each "
        "other's tokens. Copy the key files from a member, and run this command again with "
        "--auth-token and the members' sign-method",
        own, theirs);
}

/* This command reads the file as root, and outside the unit's sandbox. */
static int check_key_file(const char *path)
{
    struct stat st;
    bool has_group;

    if (*path != '/')
        return admin_fail("the JWT key file %s needs an absolute path", path);
    if (path_is_hidden(path))
        return admin_fail(UNIT_MEMBER " cannot see the directory of the JWT key file %s. Keep the "
                                      "file in /etc/conclave instead",
                          path);
    has_group =
        stat(path, &st) == 0 && supplementary_group(UNIT_MEMBER, "conclave", st.st_gid) != NULL;
    if (!service_can_access(path, R_OK, has_group ? &st.st_gid : NULL))
        return admin_fail(
            "the member runs as the user conclave, who cannot read the JWT key file %s", path);
    return 0;
}

int shared_settings_check_auth_token(const struct managed *m)
{
    CLEANUP(freep) char *why = NULL, *setting = NULL;
    struct auth_jwt *jwt = NULL;
    char *rest;

    rest = setting = xstrdup(managed_auth_token(m));
    if (auth_token_parse(setting, &jwt, &why) < 0)
        return admin_fail("%s", why);
    if (jwt == NULL)
        return 0;
    if (auth_jwt_warning(jwt) != NULL)
        why = xstrdup(auth_jwt_warning(jwt));
    auth_jwt_unref(jwt);
    for (const char *option; (option = strsep(&rest, ",")) != NULL;) {
        const char *path = starts_with(option, "pub-key=") || starts_with(option, "priv-key=")
                               ? strchr(option, '=') + 1
                               : "";

        if (*path != '\0' && check_key_file(path) < 0)
            return -1;
    }
    return why != NULL ? admin_fail("%s", why) : 0;
}

int shared_settings_check_terms(const struct managed *m, const struct trust_terms *terms)
{
    return check_tokens(m, terms->issues_jwts) < 0 ||
                   shared_settings_check_jwt_key(m, terms->jwt_key) < 0
               ? -1
               : managed_check_member_ports(m, terms->client_port, terms->peer_port);
}

int shared_settings_take(const struct managed *m, bool keeps_copy)
{
    CLEANUP(freep) char *metrics = ask_members(m->trust_dir), *text = NULL, *key = NULL;

    if (metrics == NULL) {
        admin_warn("no member has shown its settings. Those for compaction and the quota affect "
                   "the whole cluster, so make them the same in %s as on the members",
                   admin_path(ADMIN_CONFIG));
        return 0;
    }
    if (admin_config_read(&text) < 0)
        return -1;
    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];
        CLEANUP(freep) char *shown = setting_info_find(metrics, d->name);

        if (shown != NULL && strcmp(d->name, "auth-token") != 0 &&
            take(m, d, shown, must_be_given(d, metrics), &text) < 0)
            return -1;
    }
    if (admin_config_replace(text, keeps_copy) < 0)
        return -1;
    /* The member that told the terms may have been of release 0.4.0. */
    key = setting_info_find(metrics, SETTING_INFO_JWT_KEY);
    return check_tokens(m, issues_jwts(metrics)) < 0 ? -1 : shared_settings_check_jwt_key(m, key);
}
