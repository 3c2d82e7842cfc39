/* See secure.h: what this host is, its configuration in each state, and its restart. */
#include "admin/secure/secure.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "admin/cluster/cluster.h"
#include "admin/cli/output.h"
#include "admin/cluster/probe.h"
#include "admin/host/system.h"
#include "admin/host/yaml_edit.h"
#include "lib/trust/call.h"
#include "lib/trust/host.h"
#include "lib/util/url.h"
#include "lib/util/xmalloc.h"

/* ---- the host ---- */

static char *host_in_url(const char *text)
{
    CLEANUP(freep) char *why = NULL;
    CLEANUP(url_fini) struct url url = {0};

    return xstrdup(url_parse(bytes_of(text, strcspn(text, ",")), &url, &why) == 0 ? url.host : "");
}

static bool is_on(const struct secure_host *h, const char *setting)
{
    return strcmp(admin_setting(&h->settings, setting), "true") == 0;
}

static char *proxy_name(const struct secure_host *h, const char *given)
{
    struct trust_host enrolled;
    struct trust_error error;
    char name[TRUST_ADDRESS_BYTES] = "";

    if (*given != '\0')
        return xstrdup(given);
    if (trust_host_read(h->trust_dir, &enrolled, &error) == 0)
        return xstrdup(enrolled.name);
    if (admin_setting_is_given(&h->settings, "name"))
        return xstrdup(admin_setting(&h->settings, "name"));
    (void)gethostname(name, sizeof(name) - 1);
    return xstrndup(name, strcspn(name, "."));
}

int secure_host_load(const struct ctl_args *args, struct secure_host *h)
{
    const struct admin_settings *s = &h->settings;
    const char *name = ctl_args_string(args, "name");

    h->timeout_ms = cluster_timeout_ms(args);
    if (admin_settings_load(NULL, &h->settings) < 0)
        return -1;
    if (*admin_setting(s, "cluster-members") == '\0')
        return admin_fail(
            "%s has no cluster block. Only a cluster that conclave setup made can be "
            "secured in place; docs/access.md has the settings for your own certificates",
            admin_path(ADMIN_CONFIG));
    h->trust_dir =
        s->is_managed ? admin_setting(s, "cluster-trust-dir") : admin_path(ADMIN_TRUST_DIR);
    h->state = !s->is_managed                 ? SECURE_OPEN
               : is_on(h, "cluster-securing") ? SECURE_SECURING
                                              : SECURE_SECURED;
    h->role = !s->is_member ? TRUST_PROXY : is_on(h, "standby") ? TRUST_STANDBY : TRUST_MEMBER;
    h->client_port = (unsigned int)strtoul(admin_setting(s, "cluster-client-port"), NULL, 10);
    h->peer_port = (unsigned int)strtoul(admin_setting(s, "cluster-peer-port"), NULL, 10);
    if (h->role == TRUST_PROXY) {
        h->name = proxy_name(h, name);
        return 0;
    }
    h->name = xstrdup(admin_setting(s, "name"));
    h->address = host_in_url(admin_setting(s, "initial-advertise-peer-urls"));
    if (*name != '\0' && strcmp(name, h->name) != 0)
        return admin_fail_usage("--name is for proxy hosts; this host is the %s %s",
                                trust_role_name(h->role), h->name);
    return 0;
}

void secure_host_fini(struct secure_host *h)
{
    admin_settings_fini(&h->settings);
    free(h->name);
    free(h->address);
}

/* ---- its file ---- */

/* `conclave setup` begins its file with this, and it stops being true. */
static void drop_first_remark(char *text)
{
    static const char remark[] = "# The same on every host.";

    if (strncmp(text, remark, strlen(remark)) == 0)
        memmove(text + 1, text + strlen(remark), strlen(text) - strlen(remark) + 1);
}

static int edit(const struct secure_host *h, enum secure_state state, char **text)
{
    bool serves = trust_role_serves(h->role);
    struct trust_host enrolled;
    struct trust_error error;

    drop_first_remark(*text);
    if (yaml_set(text, "name", h->name) < 0 ||
        yaml_set(text, "cluster.role", trust_role_name(h->role)) < 0 ||
        (serves && yaml_set(text, "cluster.address", h->address) < 0) ||
        yaml_set(text, "cluster.trust-dir", h->trust_dir) < 0 ||
        (serves && yaml_edit(text, "initial-cluster-state", "existing") < 0))
        return -1;
    if (state == SECURE_SECURING)
        return yaml_edit(text, "cluster.securing", "true");
    if (yaml_edit(text, "cluster.securing", NULL) < 0 ||
        yaml_edit(text, "cluster.encrypt", NULL) < 0 || yaml_edit(text, "cluster.spares", NULL) < 0)
        return -1;
    /* Hosts that join get the certificate authority's name, and a standby needs the members' one. */
    if (trust_host_read(h->trust_dir, &enrolled, &error) == 0 &&
        strcmp(enrolled.cluster, admin_setting(&h->settings, "cluster-name")) != 0 &&
        yaml_set(text, "cluster.name", enrolled.cluster) < 0)
        return -1;
    if (serves && !admin_setting_is_given(&h->settings, "replace-after"))
        return yaml_edit(text, "replace-after", "30m");
    return 0;
}

int secure_host_write(const struct secure_host *h, enum secure_state state)
{
    CLEANUP(freep) char *text = NULL;

    if (admin_config_read(&text) < 0 || edit(h, state, &text) < 0)
        return -1;
    return admin_config_write(text);
}

/* The second step runs unattended, so its file is tried now. */
static int try_final_file(const struct secure_host *h)
{
    const char *draft = admin_path(ADMIN_CONFIG ".secured");
    CLEANUP(admin_settings_fini) struct admin_settings settings = {0};
    CLEANUP(freep) char *text = NULL;
    int r;

    if (admin_config_read(&text) < 0 || edit(h, SECURE_SECURED, &text) < 0 ||
        admin_write_file(draft, bytes_str(text), 0640) < 0)
        return -1;
    r = admin_settings_load(draft, &settings);
    unlink(draft);
    if (r == 0 && strcmp(admin_setting(&settings, "cluster-securing"), "true") == 0)
        return admin_fail("cluster-securing is set outside of the cluster block: remove it");
    return r;
}

static void warn_of_open_proxy(const struct secure_host *h)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};

    url_list_split(bytes_str(admin_setting(&h->settings, "cluster-proxy")), &urls);
    for (size_t i = 0; i < urls.count; i++) {
        CLEANUP(freep) char *host = host_in_url(urls.items[i]);

        if (strncmp(urls.items[i], "http://", strlen("http://")) == 0 &&
            strncmp(host, "127.", strlen("127.")) != 0 && strcmp(host, "::1") != 0 &&
            strcmp(host, "localhost") != 0)
            admin_warn("cluster.proxy has %s: whoever reaches that address will still use the "
                       "cluster without a certificate",
                       urls.items[i]);
    }
}

int secure_host_check(const struct secure_host *h)
{
    static const char *const certificates[] = {"cert-file", "peer-cert-file", "trusted-ca-file",
                                               "peer-trusted-ca-file"};
    static const char *const derived[] = {
        "listen-client-urls",
        "listen-client-http-urls",
        "advertise-client-urls",
        "listen-peer-urls",
        "initial-advertise-peer-urls",
        "initial-cluster",
        "proxy-endpoints",
        "admin-socket",
    };

    for (size_t i = 0; i < ARRAY_LEN(certificates); i++)
        if (admin_setting_is_given(&h->settings, certificates[i]))
            return admin_fail("this host has its own certificates (%s), and they keep working. "
                              "Managed certificates cannot be mixed with them",
                              certificates[i]);
    for (size_t i = 0; i < ARRAY_LEN(derived); i++)
        if (admin_setting_is_given(&h->settings, derived[i]))
            return admin_fail("%s is set, but a secured host derives it. Remove it from %s or %s, "
                              "restart this host's units, and try again",
                              derived[i], admin_path(ADMIN_CONFIG), admin_path(ADMIN_ENVIRONMENT));
    if (h->role == TRUST_MEMBER && strcmp(admin_setting(&h->settings, "proxy"), "off") != 0)
        return admin_fail(
            "proxy is set, but a secured host has only the local proxy. Remove it from "
            "%s, and use conclave-proxy.service",
            admin_path(ADMIN_CONFIG));
    warn_of_open_proxy(h);
    return try_final_file(h);
}

static int64_t microseconds(struct timespec t)
{
    return (int64_t)t.tv_sec * 1000000 + t.tv_nsec / 1000;
}

static bool predates_file(const char *unit)
{
    CLEANUP(freep) char *started = admin_unit_property(unit, "ExecMainStartTimestampMonotonic");
    struct timespec monotonic, real;
    struct stat file;

    clock_gettime(CLOCK_MONOTONIC, &monotonic);
    clock_gettime(CLOCK_REALTIME, &real);
    /* The change time, because the file gets its name after it is written. */
    return stat(admin_path(ADMIN_CONFIG), &file) < 0 ||
           microseconds(monotonic) - strtoll(started, NULL, 10) >=
               microseconds(real) - microseconds(file.st_ctim);
}

int secure_host_restart(void)
{
    static const char *const units[] = {UNIT_PROXY, UNIT_MEMBER};

    for (size_t i = 0; i < ARRAY_LEN(units); i++) {
        const char *argv[] = {admin_helper("restart-in-turn"), "--only", units[i], NULL};

        if (predates_file(units[i]) && admin_run(&(struct admin_run){.argv = argv}) != 0)
            return admin_fail("%s has not been restarted with the new configuration. Correct the "
                              "cause above, and repeat this command",
                              units[i]);
    }
    return 0;
}

/* ---- the members ---- */

bool secure_host_reaches(const struct secure_host *h, const char *address, char **ret_why)
{
    CLEANUP(freep) char *url = trust_url(address, h->client_port);
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    if (probe_get(&h->settings, url, "/version", &body))
        return true;
    *ret_why = xasprintf("%s: %s", url, (const char *)body.data);
    return false;
}

json_t *secure_list_members(char **ret_why)
{
    json_auto_t *request = json_object();
    json_auto_t *response = NULL;
    struct trust_error error;

    if (trust_call_member(admin_path(ADMIN_SOCKET), "/v3/cluster/member/list", request,
                          CLUSTER_CALL_MS, &response, &error) == 0)
        return json_incref(json_object_get(response, "members"));
    *ret_why = xstrdup(error.text);
    return NULL;
}

char *secure_member_address(const json_t *member)
{
    const char *url = json_string_value(json_array_get(json_object_get(member, "peerURLs"), 0));

    return host_in_url(url != NULL ? url : "");
}
