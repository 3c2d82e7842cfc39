/*
 * The `cluster:` block, which lets all hosts share one file. It fills in the name, the URLs and the
 * initial cluster of this host's member, or of its local proxy. A setting that is given wins.
 */
#include "lib/settings/settings.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/audit/target.h"
#include "lib/log/log_output.h"
#include "lib/util/xmalloc.h"
#include "lib/settings/plan.h"
#include "lib/util/cluster/hosts.h"

static bool has_text(const struct settings *s, const char *name)
{
    return *settings_text(s, name) != '\0';
}

/* The certificates of the cluster's own CA are required on every port. */
static bool is_managed(const struct settings *s)
{
    return has_text(s, "cluster-trust-dir") && !settings_bool(s, "cluster-securing");
}

/* Takes `text`. */
static void fill(struct settings *s, const char *name, char *text)
{
    struct setting_value *v = &s->values[settings_find(name)];

    if (v->text != NULL && *v->text != '\0') {
        free(text);
        return;
    }
    free(v->text);
    *v = (struct setting_value){.text = text, .source = SOURCE_CLUSTER};
}

static char *client_url(const struct settings *s, const char *address, uint64_t port)
{
    return host_url(has_text(s, "cert-file") || settings_bool(s, "auto-tls") ? "https" : "http",
                    address, port);
}

static char *peer_url(const struct settings *s, const char *address)
{
    bool tls = has_text(s, "peer-cert-file") || settings_bool(s, "peer-auto-tls");

    return host_url(tls ? "https" : "http", address, settings_u64(s, "cluster-peer-port"));
}

static int read_plan(const struct settings *s, struct plan *plan, struct settings_error *e)
{
    static const char *const ports[] = {"cluster-client-port", "cluster-peer-port"};
    const char *proxy = settings_text(s, "cluster-proxy");
    CLEANUP(url_list_fini) struct url_list urls = {0};
    CLEANUP(freep) char *why = NULL;

    if (hosts_add(&plan->hosts, settings_text(s, "cluster-members"), &why) < 0)
        return settings_error_at(s, "cluster-members", e, "%s", why);
    plan->member_count = plan->hosts.count;
    if (hosts_add(&plan->hosts, settings_text(s, "cluster-spares"), &why) < 0)
        return settings_error_at(s, "cluster-spares", e, "%s", why);
    for (size_t i = 0; i < ARRAY_LEN(ports); i++) {
        uint64_t port = settings_u64(s, ports[i]);

        if (settings_is_given(s, ports[i]) &&
            (port == 0 || port > UINT16_MAX || port == settings_u64(s, ports[1 - i])))
            return settings_error_at(
                s, ports[i], e, "the client port and the peer port must differ, and be 1 to 65535");
    }
    if (*proxy != '\0' && strcmp(proxy, "off") != 0 &&
        url_list_parse(bytes_str(proxy), &urls, &why) < 0)
        return settings_error_at(s, "cluster-proxy", e, "expected off or URLs: %s", why);
    return 0;
}

/* What raftd compares with the offers of standbys (raftd/members/admission.h). Discovery replaces the
 * token later on, and a member that was replaced stands by although `spares` does not list it. */
static void fill_admission(struct settings *s)
{
    const char *token = settings_text(s, "initial-cluster-token");

    if (!has_text(s, "cluster-name") &&
        strcmp(token, setting_default(&setting_defs[settings_find("initial-cluster-token")])) != 0)
        settings_set(s, "cluster-name", xstrdup(token));
    if (is_managed(s)) /* A standby's certificate is its admission. */
        settings_set(s, "cluster-spares", xstrdup(""));
    else if (settings_is_given(s, "cluster-spares"))
        settings_set(s, "cluster-spares",
                     xasprintf("%s%s%s", settings_text(s, "cluster-spares"),
                               has_text(s, "cluster-spares") ? "," : "",
                               settings_text(s, "cluster-members")));
}

static void fill_common(struct settings *s)
{
    if (settings_bool(s, "cluster-encrypt") && !has_text(s, "peer-cert-file"))
        fill(s, "peer-auto-tls", xstrdup("true"));
    if (has_text(s, "cluster-name"))
        fill(s, "initial-cluster-token", xstrdup(settings_text(s, "cluster-name")));
}

/* Appends a place to ask, unless its address is there. Its address stands in for a name that is taken. */
static void add_place(struct hosts *places, const char *name, const char *address)
{
    CLEANUP(freep) char *named = xasprintf("%s=%s", name, address);
    CLEANUP(freep) char *renamed = xasprintf("%s.%zu=%s", name, places->count, address);
    CLEANUP(freep) char *why = NULL, *why_again = NULL;

    if (hosts_add(places, named, &why) < 0)
        (void)hosts_add(places, renamed, &why_again);
}

/* trustd keeps the current member hosts in this file. Before its first contact there is none. */
static void add_places_of_trust_dir(const struct settings *s, struct hosts *places)
{
    CLEANUP(freep) char *path = xasprintf("%s/members", settings_text(s, "cluster-trust-dir"));
    CLEANUP(freep) char *line = NULL;
    FILE *file = has_text(s, "cluster-trust-dir") ? fopen(path, "re") : NULL;
    size_t size = 0;

    while (file != NULL && getline(&line, &size, file) >= 0) {
        char *address = strchr(line, '=');

        line[strcspn(line, "\n")] = '\0';
        if (address == NULL)
            continue;
        *address = '\0';
        add_place(places, line, address + 1);
    }
    if (file != NULL)
        fclose(file);
}

static bool is_listed_member(const struct plan *plan)
{
    for (size_t i = 0; i < plan->member_count; i++)
        if (strcmp(plan->hosts.list[i].name, plan->self->name) == 0 &&
            host_same_address(plan->hosts.list[i].address, plan->self->address))
            return true;
    return false;
}

/* A member that the list lacks can only join. To one that joins, the list says where to ask. */
static void fill_initial_cluster(struct settings *s, const struct plan *plan, bool for_member)
{
    CLEANUP(freep) struct hosts *places = xcalloc(1, sizeof(*places));
    struct buf cluster = BUF_INIT;
    bool joins;

    if (has_text(s, "initial-cluster") && settings_is_given(s, "initial-cluster"))
        return;
    if (for_member && !is_listed_member(plan))
        settings_set(s, "initial-cluster-state", xstrdup("existing"));
    joins = for_member && strcmp(settings_text(s, "initial-cluster-state"), "existing") == 0;
    if (joins && plan->self == &plan->own)
        add_place(places, plan->self->name, plan->self->address);
    for (size_t i = 0; i < plan->member_count; i++)
        add_place(places, plan->hosts.list[i].name, plan->hosts.list[i].address);
    if (joins)
        add_places_of_trust_dir(s, places);
    for (size_t i = 0; i < places->count; i++) {
        CLEANUP(freep) char *url = peer_url(s, places->list[i].address);

        buf_appendf(&cluster, "%s%s=%s", i > 0 ? "," : "", places->list[i].name, url);
    }
    buf_append_u8(&cluster, '\0');
    fill(s, "initial-cluster", (char *)cluster.data);
}

/* A clone may resolve its original's name to itself. trustd knows better (lib/trust/machine.h). */
static void wait_on_copy(struct settings *s, const struct plan *plan)
{
    CLEANUP(freep) char *path = xasprintf("%s/copy", settings_text(s, "cluster-trust-dir"));

    if (!has_text(s, "cluster-trust-dir") || access(path, F_OK) < 0)
        return;
    free(s->awaited);
    s->awaited =
        xasprintf("this machine seems to be a copy of %s; see conclave status", plan->self->name);
}

static int fill_member(struct settings *s, const struct plan *plan, struct settings_error *e)
{
    CLEANUP(url_list_fini) struct url_list ips = {0}, clients = {0}, peers = {0};
    uint64_t port = settings_u64(s, "cluster-client-port");

    if (plan_list_addresses(s, plan, &ips, e) < 0)
        return -EINVAL;
    wait_on_copy(s, plan);
    for (size_t i = 0; i < ips.count; i++) {
        CLEANUP(freep) char *client = client_url(s, ips.items[i], port);
        CLEANUP(freep) char *peer = peer_url(s, ips.items[i]);

        url_list_add(&clients, bytes_str(client));
        url_list_add(&peers, bytes_str(peer));
    }
    fill(s, "name", xstrdup(plan->self->name));
    fill(s, "listen-client-urls", url_list_join(&clients));
    fill(s, "advertise-client-urls", client_url(s, plan->self->address, port));
    fill(s, "listen-peer-urls", url_list_join(&peers));
    fill(s, "initial-advertise-peer-urls", peer_url(s, plan->self->address));
    if (plan->is_standby) {
        fill(s, "proxy", xstrdup("on"));
        fill(s, "standby", xstrdup("true"));
    }
    return 0;
}

/* The local proxy runs beside the member, so it must not take the member's files and ports. */
static void fill_local_proxy(struct settings *s)
{
    static const char *const of_member[] = {
        "data-dir",
        "wal-dir",
        "runtime-dir",
        "admin-socket",
        "listen-client-urls",
        "listen-client-http-urls",
        "listen-metrics-urls",
        "listen-console-urls",
        "log-outputs",
        "enable-log-rotation",
        "standby",
        "force-new-cluster",
    };

    for (size_t i = 0; i < ARRAY_LEN(of_member); i++) {
        struct setting_value *v = &s->values[settings_find(of_member[i])];

        if (v->source != SOURCE_FLAG) {
            free(v->text);
            *v = (struct setting_value){0};
        }
    }
    /* As a service it runs as another user, who may not open the member's audit log. */
    if (s->values[settings_find("audit-log")].source == SOURCE_FILE && log_stderr_is_journal() &&
        audit_target_file(settings_text(s, "audit-log")) != NULL) {
        settings_notice(s, false, "the audit log of the local proxy goes to the journal");
        settings_set(s, "audit-log", xstrdup("journal"));
    }
    settings_set(s, "name", xstrdup("local-proxy"));
    if (strcmp(settings_text(s, "proxy"), "off") == 0)
        settings_set(s, "proxy", xstrdup("on"));
    fill(s, "listen-client-urls", xstrdup(settings_text(s, "cluster-proxy")));
}

/* A member that listens at the local proxy's address serves the clients of its host itself. */
static bool member_serves_locally(const struct settings *s)
{
    CLEANUP(setting_urls_fini) struct setting_urls own = settings_urls(s, "listen-client-urls");
    CLEANUP(setting_urls_fini) struct setting_urls local = settings_urls(s, "cluster-proxy");

    for (size_t i = 0; i < own.count; i++) {
        const char *host = url_dial_host(&own.items[i]);
        bool is_any = strcmp(host, "0.0.0.0") == 0 || strcmp(host, "::") == 0;

        for (size_t k = 0; k < local.count; k++)
            if (strcmp(own.items[i].port, local.items[k].port) == 0 &&
                (is_any || strcmp(host, url_dial_host(&local.items[k])) == 0))
                return true;
    }
    return false;
}

/* Half a block must not start a cluster of one with default settings. */
static int check_unused(const struct settings *s, struct settings_error *e)
{
    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];

        if (d->yaml != NULL && strncmp(d->yaml, "cluster.", 8) == 0 &&
            settings_is_given(s, d->name))
            return settings_error_at(s, d->name, e, "the cluster block has no members");
    }
    if (settings_bool(s, "local-proxy"))
        return settings_error_set(
            e, 1, "--local-proxy needs a cluster block with members; see conclave setup --help");
    return 0;
}

int settings_expand_cluster(struct settings *s, struct settings_error *e)
{
    CLEANUP(freep) struct plan *plan = xcalloc(1, sizeof(*plan));

    if (!has_text(s, "cluster-members")) {
        fill_admission(s);
        return check_unused(s, e);
    }
    /* Tools that rewrite YAML 1.1 turn `off` into `false`. */
    if (strcmp(settings_text(s, "cluster-proxy"), "false") == 0)
        settings_set(s, "cluster-proxy", xstrdup("off"));
    if (read_plan(s, plan, e) < 0 || plan_read_role(s, plan, e) < 0)
        return -EINVAL;
    plan->is_managed = is_managed(s);
    fill_common(s);
    fill_admission(s);
    fill(s, "cluster-proxy", client_url(s, "127.0.0.1", 2379));
    s->has_local_proxy = strcmp(settings_text(s, "cluster-proxy"), "off") != 0;
    if (settings_bool(s, "local-proxy")) {
        if (!s->has_local_proxy)
            return settings_error_at(s, "cluster-proxy", e, "the local proxy is switched off");
        fill_initial_cluster(s, plan, false);
        fill_local_proxy(s);
        return 0;
    }
    if (!has_text(s, "cluster-role") && plan_find_self(s, plan, e) < 0)
        return -EINVAL;
    if (plan->self != NULL && fill_member(s, plan, e) < 0)
        return -EINVAL;
    fill_initial_cluster(s, plan, plan->self != NULL && !plan->is_standby);
    s->is_outside = plan->self == NULL && strcmp(settings_text(s, "proxy"), "off") == 0;
    if (plan->self == NULL && !s->is_outside) /* It is a proxy at any address. */
        free(TAKE(s->awaited));
    if (s->has_local_proxy && !s->is_outside && member_serves_locally(s))
        s->has_local_proxy = false;
    return 0;
}
