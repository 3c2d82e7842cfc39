/*
 * What settings mean together. First etcd's rules in etcd's order with its texts, then what this
 * version cannot do, then the defaults that depend on other settings.
 */
#include "lib/settings/settings.h"

#include <assert.h>
#include <errno.h>
#include <ifaddrs.h>
#include <inttypes.h>
#include <netdb.h>
#include <netinet/in.h>
#include <arpa/inet.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#include "lib/audit/target.h"
#include "lib/auth/auth_jwt.h"
#include "lib/conf/conf.h"
#include "lib/util/net/network.h"
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"
#include "lib/settings/log_rotation_conf.h"

enum {
    ELECTION_MS_MAX = 50000,
    GATEWAY_COUNT_MAX = 16,
    /* above this etcd warns */
    RESPONSE_BUDGET_BYTES_MIN = 8 << 20, /* room for a few windows of large responses */
    REQUEST_BYTES_RECOMMENDED_MAX = 10 << 20,
};

static bool is_unix(const struct url *u)
{
    return strncmp(u->scheme, "unix", 4) == 0;
}

static int check_logging(struct settings *s, struct settings_error *e)
{
    const char *logger = settings_text(s, "logger");
    const char *log_format = settings_text(s, "log-format");
    const char *metrics = settings_text(s, "metrics");
    struct log_rotation_conf rotation;
    CLEANUP(freep) char *path = NULL;
    CLEANUP(freep) char *why = NULL;

    if (*logger != '\0' && strcmp(logger, "zap") != 0 && strcmp(logger, "capnslog") != 0)
        return settings_error_at(s, "logger", e, "unknown logger option \"%s\"", logger);
    if (*log_format != '\0' && strcmp(log_format, "json") != 0 &&
        strcmp(log_format, "console") != 0)
        return settings_error_at(s, "log-format", e, "unknown log format option \"%s\"",
                                 log_format);
    if (settings_check_levels(settings_text(s, "log-level"), &why) < 0)
        return settings_error_at(s, "log-level", e, "%s", why);
    if (strcmp(metrics, "basic") != 0 && strcmp(metrics, "extensive") != 0) {
        settings_notice(s, true, "metrics is \"%s\", neither basic nor extensive; using basic",
                        metrics);
        settings_set(s, "metrics", xstrdup("basic"));
    }
    if (audit_target_of(settings_text(s, "audit-log")) == AUDIT_TARGET_INVALID)
        return settings_error_at(s, "audit-log", e,
                                 "audit-log: \"%s\" is not off, journal, or a path with a slash "
                                 "such as /var/log/conclave/audit.log",
                                 settings_text(s, "audit-log"));
    if (log_rotation_read(s, &rotation, &path, &why) < 0)
        return settings_error_at(s, "log-rotation-config-json", e, "%s", why);
    return 0;
}

static int check_trusted_proxies(struct settings *s, struct settings_error *e)
{
    CLEANUP(freep) char *list = xstrdup(settings_text(s, "trusted-proxies"));
    char *rest = NULL;
    struct network network;

    for (char *item = strtok_r(list, ",", &rest); item != NULL; item = strtok_r(NULL, ",", &rest)) {
        item += strspn(item, " ");
        if ((strncmp(item, "CN=", strlen("CN=")) != 0 || strcmp(item, "CN=") == 0) &&
            !network_parse(bytes_str(item), &network))
            return settings_error_at(s, "trusted-proxies", e,
                                     "trusted-proxies: \"%s\" is not an IP address, a CIDR range "
                                     "such as 10.0.0.0/24, or CN=NAME",
                                     item);
    }
    return 0;
}

static int check_listen_urls(struct settings *s, const char *name, struct settings_error *e)
{
    CLEANUP(setting_urls_fini) struct setting_urls l = settings_urls(s, name);

    for (size_t i = 0; i < l.count; i++) {
        struct sockaddr_storage address;
        socklen_t len;

        if (!is_unix(&l.items[i]) && !tcp_address(&l.items[i], &address, &len))
            return settings_error_at(
                s, name, e,
                "expected IP in URL for binding (%s): --%s wants an address of "
                "this machine, or 0.0.0.0 for all",
                l.items[i].text, name);
    }
    return 0;
}

/* The console's own port has other TLS rules, so no other listener can share it. */
static int check_console_urls(struct settings *s, struct settings_error *e)
{
    static const char *const others[] = {"listen-client-urls", "listen-client-http-urls",
                                         "listen-metrics-urls"};
    CLEANUP(setting_urls_fini) struct setting_urls own = settings_urls(s, "listen-console-urls");

    for (size_t i = 0; i < ARRAY_LEN(others); i++) {
        CLEANUP(setting_urls_fini) struct setting_urls l = settings_urls(s, others[i]);

        for (size_t k = 0; k < l.count * own.count; k++) {
            const struct url *a = &own.items[k / l.count], *b = &l.items[k % l.count];

            if (strcmp(url_dial_host(a), url_dial_host(b)) == 0 && strcmp(a->port, b->port) == 0)
                return settings_error_at(s, "listen-console-urls", e,
                                         "%s is also in %s: listen-console-urls needs a port of "
                                         "its own; without it, the console is on the client port",
                                         a->text, others[i]);
        }
    }
    return 0;
}

static int check_advertised_urls(struct settings *s, const char *name, struct settings_error *e)
{
    CLEANUP(setting_urls_fini) struct setting_urls l = settings_urls(s, name);

    for (size_t i = 0; i < l.count; i++) {
        if (!is_unix(&l.items[i]) && l.items[i].host[0] == '\0')
            return settings_error_at(s, name, e,
                                     "--%s \"%s\" must be \"host:port\" (unexpected empty host "
                                     "(%s))",
                                     name, settings_text(s, name), l.items[i].text);
    }
    return 0;
}

static int check_proxy(struct settings *s, struct settings_error *e)
{
    CLEANUP(setting_urls_fini) struct setting_urls l = settings_urls(s, "proxy-endpoints");

    for (size_t i = 0; i < l.count; i++)
        if (is_unix(&l.items[i]))
            return settings_error_at(s, "proxy-endpoints", e,
                                     "--proxy-endpoints: %s: a proxy reaches members by TCP alone",
                                     l.items[i].text);
    if (l.count != 0 && strcmp(settings_text(s, "proxy"), "off") == 0)
        settings_notice(s, true, "ignoring proxy-endpoints, which needs --proxy=on");
    if (strcmp(settings_text(s, "proxy-remember"), "nothing") == 0 &&
        (l.count == 0 || strcmp(settings_text(s, "proxy"), "off") == 0))
        return settings_error_at(s, "proxy-remember", e,
                                 "--proxy-remember=nothing needs --proxy and --proxy-endpoints");
    if (*settings_text(s, "proxy-resolver-prefix") != '\0' &&
        (settings_u64(s, "proxy-resolver-ttl") == 0 ||
         *settings_text(s, "proxy-advertise-client-url") == '\0'))
        return settings_error_at(s, "proxy-resolver-prefix", e,
                                 "--proxy-resolver-prefix wants --proxy-resolver-ttl and "
                                 "--proxy-advertise-client-url");
    return check_advertised_urls(s, "proxy-endpoints", e);
}

/* A spare is judged as the member that it will be: its turn is a bad time to find a mistake. */
static int check_standby(struct settings *s, struct settings_error *e)
{
    static const char *const needed[] = {"name", "listen-peer-urls", "initial-advertise-peer-urls",
                                         "advertise-client-urls"};
    static const char *const excluded[] = {"proxy-endpoints", "proxy-namespace"};
    uint64_t after_ms = settings_duration_ms(s, "replace-after");
    bool replaces = strtoll(settings_text(s, "replace-after"), NULL, 10) != 0;

    if (replaces && (after_ms < settings_u64(s, "election-timeout")))
        return settings_error_at(s, "replace-after", e,
                                 "replace-after must be 0 or at least the election timeout, and "
                                 "should be longer than a reboot, such as 30m");
    if (!settings_bool(s, "standby"))
        return 0;
    if (strcmp(settings_text(s, "proxy"), "on") != 0)
        return settings_error_at(s, "standby", e, "standby needs --proxy=on: a standby is a proxy");
    for (size_t i = 0; i < ARRAY_LEN(needed); i++)
        if (!settings_is_given(s, needed[i]))
            return settings_error_at(s, "standby", e,
                                     "standby needs --%s: a standby has all settings of a member",
                                     needed[i]);
    for (size_t i = 0; i < ARRAY_LEN(excluded); i++)
        if (*settings_text(s, excluded[i]) != '\0')
            return settings_error_at(s, "standby", e, "standby cannot be combined with --%s",
                                     excluded[i]);
    if (!settings_is_given(s, "initial-cluster") && !settings_want_discovery(s))
        return settings_error_at(
            s, "standby", e,
            "standby needs --initial-cluster: a standby has to know where the members are");
    if (!replaces)
        settings_notice(
            s, true,
            "replace-after is not set: should this standby become the leader, it will replace no "
            "member");
    return 0;
}

static int check_discovery(struct settings *s, struct settings_error *e)
{
    bool endpoints = *settings_text(s, "discovery-endpoints") != '\0';
    bool any = *settings_text(s, "discovery") != '\0' ||
               *settings_text(s, "discovery-srv") != '\0' || endpoints;
    int ways = (*settings_text(s, "discovery") != '\0') +
               (*settings_text(s, "discovery-srv") != '\0') + endpoints;

    /* a default initial cluster steps back for discovery */
    if (any && !settings_is_given(s, "initial-cluster"))
        settings_set(s, "initial-cluster", xstrdup(""));
    if (*settings_text(s, "initial-cluster") != '\0')
        ways++;
    if (ways > 1)
        return settings_error_set(e, 1,
                                  "multiple discovery or bootstrap flags are set. Choose one of "
                                  "\"initial-cluster\", \"discovery\", \"discovery-endpoints\" or "
                                  "\"discovery-srv\"");
    if (endpoints != (*settings_text(s, "discovery-token") != '\0'))
        return settings_error_set(e, 1,
                                  "both --discovery-token and --discovery-endpoints must be set");
    return 0;
}

static int check_times(struct settings *s, struct settings_error *e)
{
    uint64_t heartbeat = settings_u64(s, "heartbeat-interval");
    uint64_t election = settings_u64(s, "election-timeout");

    if (heartbeat == 0)
        return settings_error_at(s, "heartbeat-interval", e,
                                 "--heartbeat-interval must be >0 (set to 0ms)");
    if (election == 0)
        return settings_error_at(s, "election-timeout", e,
                                 "--election-timeout must be >0 (set to 0ms)");
    if (heartbeat > election / 5)
        return settings_error_at(
            s, settings_is_given(s, "election-timeout") ? "election-timeout" : "heartbeat-interval",
            e,
            "--election-timeout[%" PRIu64 "ms] should be at least as 5 times "
            "as --heartbeat-interval[%" PRIu64 "ms]",
            election, heartbeat);
    if (election > ELECTION_MS_MAX)
        return settings_error_at(s, "election-timeout", e,
                                 "--election-timeout[%" PRIu64 "ms] is too long, and should be set "
                                 "less than %dms",
                                 election, ELECTION_MS_MAX);
    return 0;
}

static int check_advertise_given(struct settings *s, struct settings_error *e)
{
    const struct setting_value *listen = &s->values[settings_find("listen-client-urls")];

    /* etcd's files are free to leave it out */
    if (listen->source == SOURCE_DEFAULT || s->file != NULL ||
        settings_is_given(s, "advertise-client-urls") ||
        strcmp(settings_text(s, "proxy"), "off") != 0)
        return 0;
    return settings_error_set(
        e, 1,
        "--advertise-client-urls is required when --listen-client-urls is set "
        "explicitly\nWhen listening on specific address(es), this process "
        "must advertise accessible url(s) to each connected client.");
}

static int check_compaction(struct settings *s, struct settings_error *e)
{
    const char *mode = settings_text(s, "auto-compaction-mode");
    const char *retention = settings_text(s, "auto-compaction-retention");
    bool by_revision = strcmp(mode, "revision") == 0;
    int64_t keep;

    if (*mode == '\0')
        return settings_error_at(s, "auto-compaction-mode", e, "undefined auto-compaction-mode");
    if (strcmp(mode, "periodic") != 0 && !by_revision)
        return settings_error_at(s, "auto-compaction-mode", e,
                                 "unknown auto-compaction-mode \"%s\"", mode);
    if (*retention != '\0' && conf_parse_retention(retention, by_revision, &keep) < 0)
        return settings_error_at(
            s, "auto-compaction-retention", e,
            "error parsing CompactionRetention: \"%s\" is neither a number nor "
            "a duration",
            retention);
    return 0;
}

static int check_auth(struct settings *s, struct settings_error *e)
{
    CLEANUP(freep) char *why = NULL;
    struct auth_jwt *jwt = NULL;

    if (auth_token_parse(settings_text(s, "auth-token"), &jwt, &why) < 0)
        return settings_error_at(s, "auth-token", e, "%s", why);
    if (jwt != NULL && auth_jwt_warning(jwt) != NULL)
        settings_notice(s, true, "%s", auth_jwt_warning(jwt));
    auth_jwt_unref(jwt);
    return 0;
}

static int check_limits(struct settings *s, struct settings_error *e)
{
    /* etcd starts with 0 of the first two, and then refuses everybody's writes */
    static const char *const at_least_one[] = {"max-request-bytes", "max-txn-ops",
                                               "checkpoint-entries", "max-connections"};
    uint64_t gateways = settings_u64(s, "gateway-count");
    uint64_t request_bytes = settings_u64(s, "max-request-bytes");
    const char *name = settings_text(s, "name");

    if (gateways < 1 || gateways > GATEWAY_COUNT_MAX)
        return settings_error_at(s, "gateway-count", e,
                                 "gateway-count must be 1 to %d (set to %" PRIu64 ")",
                                 GATEWAY_COUNT_MAX, gateways);
    for (size_t i = 0; i < ARRAY_LEN(at_least_one); i++) {
        if (settings_u64(s, at_least_one[i]) == 0)
            return settings_error_at(s, at_least_one[i], e, "%s must be at least 1 (set to 0)",
                                     at_least_one[i]);
    }
    if (settings_u64(s, "response-budget-bytes") < RESPONSE_BUDGET_BYTES_MIN)
        return settings_error_at(
            s, "response-budget-bytes", e, "response-budget-bytes must be at least %d (set to %s)",
            RESPONSE_BUDGET_BYTES_MIN, settings_text(s, "response-budget-bytes"));
    if (request_bytes > REQUEST_BYTES_RECOMMENDED_MAX)
        settings_notice(s, true,
                        "exceeded recommended request limit: max-request-bytes is %" PRIu64
                        ", recommended are at most %d",
                        request_bytes, REQUEST_BYTES_RECOMMENDED_MAX);
    if (strchr(name, ',') != NULL || strchr(name, '=') != NULL)
        return settings_error_at(s, "name", e,
                                 "name \"%s\" must not contain ',' or '=', which initial-cluster "
                                 "uses to separate",
                                 name);
    return 0;
}

/* Settings that this version does not act on: one notice for those that cannot matter, an end for
 * those whose absence would be dangerous. */
static int check_effects(struct settings *s, struct settings_error *e)
{
    CLEANUP(buf_fini) struct buf meaningless = BUF_INIT;

    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];
        const char *def = setting_default(d);
        const char *value = settings_text(s, d->name);
        CLEANUP(freep) char *why = NULL;
        struct setting_layer normal;
        bool is_default;

        if (d->effect == SETTING_ACTIVE || s->values[i].source == SOURCE_DEFAULT)
            continue;
        setting_layer_init(&normal); /* the default in the same normal form as the value */
        is_default = setting_put(&normal, i, def, SOURCE_DEFAULT, &why) == 0 &&
                     strcmp(normal.values[i].text, value) == 0;
        setting_layer_fini(&normal);
        if (is_default)
            continue;
        if (d->effect == SETTING_REFUSED) {
            if (s->values[i].source == SOURCE_FILE)
                return settings_error_at(s, d->name, e, "not available in this version");
            return settings_error_set(e, 1, "--%s is not available in this version", d->name);
        }
        buf_appendf(&meaningless, "%s%s", meaningless.len > 0 ? ", " : "", d->name);
    }
    if (meaningless.len > 0)
        settings_notice(s, false, "accepted, without effect here: %.*s", (int)meaningless.len,
                        (const char *)meaningless.data);
    return 0;
}

/* The address of the interface that holds the IPv4 default route, as etcd advertises it when told
 * to listen on 0.0.0.0. Connecting a datagram socket asks the routing table and sends nothing. */
static char *default_route_address(void)
{
    CLEANUP(closep) int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = htons(9)}, from = {0};
    socklen_t len = sizeof(from);
    char text[INET_ADDRSTRLEN];

    to.sin_addr.s_addr = htonl(0xc0000201); /* 192.0.2.1, RFC 5737: nowhere, so by default route */
    if (fd < 0 || connect(fd, (const struct sockaddr *)&to, sizeof(to)) < 0 ||
        getsockname(fd, (struct sockaddr *)&from, &len) < 0 ||
        inet_ntop(AF_INET, &from.sin_addr, text, sizeof(text)) == NULL)
        return NULL;
    return xstrdup(text);
}

static void advertise_default_host(struct settings *s, const char *listen, const char *advertise)
{
    CLEANUP(setting_urls_fini) struct setting_urls l = settings_urls(s, listen);
    CLEANUP(freep) char *host = NULL;

    if (l.count == 0 || strcmp(l.items[0].host, "0.0.0.0") != 0 ||
        strcmp(settings_text(s, advertise), setting_defs[settings_find(advertise)].def) != 0)
        return;
    host = default_route_address();
    if (host == NULL)
        return;
    settings_set(s, advertise, xasprintf("http://%s:%s", host, l.items[0].port));
    settings_notice(s, false, "advertising using detected default host \"%s\"", host);
}

static void replace_zeros(struct settings *s)
{
    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];
        const char *text = settings_text(s, d->name);
        const char *meant = d->zero_is_default ? d->def : d->zero_means;
        CLEANUP(freep) char *why = NULL;

        if (meant != NULL && (strcmp(text, "0") == 0 || strcmp(text, "0ns") == 0))
            (void)setting_put(&(struct setting_layer){.values = s->values}, i, meant,
                              s->values[i].source, &why);
    }
}

static void derive(struct settings *s)
{
    const char *default_cluster = setting_defs[settings_find("initial-cluster")].def;
    const char *name;

    if (*settings_text(s, "name") == '\0')
        settings_set(s, "name", xstrdup("default"));
    name = settings_text(s, "name");
    advertise_default_host(s, "listen-peer-urls", "initial-advertise-peer-urls");
    advertise_default_host(s, "listen-client-urls", "advertise-client-urls");
    if (strcmp(name, "default") != 0 &&
        strcmp(settings_text(s, "initial-cluster"), default_cluster) == 0) {
        CLEANUP(setting_urls_fini) struct setting_urls l =
            settings_urls(s, "initial-advertise-peer-urls");
        struct buf b = BUF_INIT;

        for (size_t i = 0; i < l.count; i++)
            buf_appendf(&b, "%s%s=%s", i > 0 ? "," : "", name, l.items[i].text);
        buf_append_u8(&b, '\0');
        settings_set(s, "initial-cluster", (char *)b.data);
    }
    /* A directory that nobody has chosen must not tie the next start to a cluster. */
    if (*settings_text(s, "data-dir") == '\0' && !settings_is_given(s, "proxy-remember") &&
        !settings_bool(s, "standby"))
        settings_set(s, "proxy-remember", xstrdup("members"));
    if (*settings_text(s, "data-dir") == '\0')
        settings_set(s, "data-dir", xasprintf("%s.etcd", name));
    settings_derive_tls(s);
    if (conf_gate(settings_text(s, "feature-gates"), "InitialCorruptCheck")) /* its name in 3.6 */
        settings_set(s, "experimental-initial-corrupt-check", xstrdup("true"));
    replace_zeros(s);
    if (settings_duration_ms(s, "child-watchdog-timeout") == 0)
        settings_set(
            s, "child-watchdog-timeout",
            xasprintf("%" PRIu64 "ms", MAX(30000, 10 * settings_u64(s, "election-timeout"))));
}

int settings_check(struct settings *s, char *const *env, struct settings_error *e)
{
    static const char *const listens[] = {"listen-peer-urls", "listen-client-urls",
                                          "listen-client-http-urls", "listen-metrics-urls",
                                          "listen-console-urls"};
    int r;

    r = check_logging(s, e);
    if (r == 0)
        r = check_trusted_proxies(s, e);
    for (size_t i = 0; r == 0 && i < ARRAY_LEN(listens); i++)
        r = check_listen_urls(s, listens[i], e);
    if (r < 0 || (r = check_advertised_urls(s, "initial-advertise-peer-urls", e)) < 0 ||
        (r = check_advertised_urls(s, "advertise-client-urls", e)) < 0 ||
        (r = check_proxy(s, e)) < 0 || (r = check_discovery(s, e)) < 0 ||
        (r = check_times(s, e)) < 0 || (r = check_advertise_given(s, e)) < 0 ||
        (r = check_compaction(s, e)) < 0 || (r = check_auth(s, e)) < 0 ||
        (r = check_limits(s, e)) < 0 || (r = check_standby(s, e)) < 0 ||
        (r = check_console_urls(s, e)) < 0 || (r = settings_check_auto_membership(s, e)) < 0)
        return r;
    r = settings_check_tls(s, env, e);
    if (r == 0)
        r = check_effects(s, e);
    if (r < 0)
        return r;
    derive(s);
    settings_round(s);
    return 0;
}
