/*
 * The `cluster:` block, which lets all hosts share one file. It fills in the name, the URLs and the
 * initial cluster of this host's member, or of its local proxy. A setting that is given wins.
 */
#include "supervisor/settings.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/xmalloc.h"
#include "supervisor/hosts.h"

struct plan {
    struct hosts hosts; /* the members, then the spares */
    size_t member_count;
    const struct host *self;   /* NULL: this machine is none of them */
    char ip[INET6_ADDRSTRLEN]; /* of `self`; empty: no interface has it */
};

static bool has_text(const struct settings *s, const char *name)
{
    return *settings_text(s, name) != '\0';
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

static int find_self(const struct settings *s, struct plan *plan, struct settings_error *e)
{
    bool by_name = settings_is_given(s, "name");
    const struct host *unknown = NULL;

    for (size_t i = 0; i < plan->hosts.count; i++) {
        const struct host *host = &plan->hosts.list[i];
        enum host_place place;

        if (by_name && strcmp(host->name, settings_text(s, "name")) != 0)
            continue;
        place = host_locate(host, plan->ip);
        if (place == HOST_IS_UNKNOWN)
            unknown = host;
        if (place == HOST_IS_LOOPBACK && !settings_is_given(s, "listen-peer-urls"))
            return settings_error_at(
                s, "cluster-members", e,
                "%s is %s on this host, where no other host reaches it: give its IP address, or correct /etc/hosts",
                host->address, plan->ip);
        if (!by_name && place != HOST_IS_HERE && place != HOST_IS_LOOPBACK)
            continue;
        if (plan->self != NULL)
            return settings_error_at(
                s, "cluster-members", e,
                "this host has the addresses of both %s and %s: choose one with --name",
                plan->self->name, host->name);
        plan->self = host;
    }
    if (plan->self == NULL && by_name)
        return settings_error_at(s, "name", e,
                                 "\"%s\" is not among the members and spares of the cluster block",
                                 settings_text(s, "name"));
    if (plan->self == NULL && unknown != NULL)
        return settings_error_at(s, "cluster-members", e,
                                 "%s cannot be resolved, so this host cannot tell whether it is %s",
                                 unknown->address, unknown->name);
    return 0;
}

static void fill_common(struct settings *s, const struct plan *plan)
{
    struct buf cluster = BUF_INIT;

    if (settings_bool(s, "cluster-encrypt") && !has_text(s, "peer-cert-file"))
        fill(s, "peer-auto-tls", xstrdup("true"));
    if (has_text(s, "cluster-name"))
        fill(s, "initial-cluster-token", xstrdup(settings_text(s, "cluster-name")));
    for (size_t i = 0; i < plan->member_count; i++) {
        CLEANUP(freep) char *url = peer_url(s, plan->hosts.list[i].address);

        buf_appendf(&cluster, "%s%s=%s", i > 0 ? "," : "", plan->hosts.list[i].name, url);
    }
    buf_append_u8(&cluster, '\0');
    fill(s, "initial-cluster", (char *)cluster.data);
}

static void fill_member(struct settings *s, const struct plan *plan)
{
    const char *address = plan->self->address, *ip = *plan->ip != '\0' ? plan->ip : address;
    uint64_t port = settings_u64(s, "cluster-client-port");

    fill(s, "name", xstrdup(plan->self->name));
    fill(s, "listen-client-urls", client_url(s, ip, port));
    fill(s, "advertise-client-urls", client_url(s, address, port));
    fill(s, "listen-peer-urls", peer_url(s, ip));
    fill(s, "initial-advertise-peer-urls", peer_url(s, address));
    if ((size_t)(plan->self - plan->hosts.list) >= plan->member_count) {
        fill(s, "proxy", xstrdup("on"));
        fill(s, "standby", xstrdup("true"));
    }
}

/* The local proxy runs beside the member, so it must not take the member's files and ports. */
static void fill_local_proxy(struct settings *s)
{
    static const char *const of_member[] = {
        "data-dir",
        "wal-dir",
        "runtime-dir",
        "listen-client-urls",
        "listen-client-http-urls",
        "listen-metrics-urls",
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

    if (!has_text(s, "cluster-members"))
        return check_unused(s, e);
    /* Tools that rewrite YAML 1.1 turn `off` into `false`. */
    if (strcmp(settings_text(s, "cluster-proxy"), "false") == 0)
        settings_set(s, "cluster-proxy", xstrdup("off"));
    if (read_plan(s, plan, e) < 0)
        return -EINVAL;
    fill_common(s, plan);
    fill(s, "cluster-proxy", client_url(s, "127.0.0.1", 2379));
    s->has_local_proxy = strcmp(settings_text(s, "cluster-proxy"), "off") != 0;
    if (settings_bool(s, "local-proxy")) {
        if (!s->has_local_proxy)
            return settings_error_at(s, "cluster-proxy", e, "the local proxy is switched off");
        fill_local_proxy(s);
        return 0;
    }
    if (find_self(s, plan, e) < 0)
        return -EINVAL;
    if (plan->self != NULL)
        fill_member(s, plan);
    s->is_outside = plan->self == NULL && strcmp(settings_text(s, "proxy"), "off") == 0;
    if (s->has_local_proxy && !s->is_outside && member_serves_locally(s))
        s->has_local_proxy = false;
    return 0;
}
