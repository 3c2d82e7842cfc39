/*
 * `cluster.trust-dir`: the TLS settings of a host whose certificates are managed. The daemons get
 * the directory too, and enforce what its files say (lib/tls/tls_trust.c).
 *
 * The cluster block chooses https:// where a certificate is set. While `cluster.securing` is on, the
 * URLs must stay as the hosts without certificates know them, so the files are set after the URLs.
 * A host that has its own certificates keeps those settings meanwhile, and its daemons add the
 * managed files to them (lib/tls/tls_former.c).
 */
#include "lib/settings/settings.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/util/xmalloc.h"

static const struct {
    const char *setting;
    const char *file; /* NULL: the setting is only switched on */
    bool is_for_peers;
} managed[] = {
    {"cert-file", "host.pem", false},         {"key-file", "host.key", false},
    {"trusted-ca-file", "ca.pem", false},     {"client-cert-auth", NULL, false},
    {"peer-cert-file", "host.pem", true},     {"peer-key-file", "host.key", true},
    {"peer-trusted-ca-file", "ca.pem", true}, {"peer-client-cert-auth", NULL, true},
};

/* These would replace a managed certificate, or switch off its verification. */
static const char *const excluded[] = {
    "auto-tls",
    "peer-auto-tls",
    "peer-client-cert-file",
    "peer-client-key-file",
    "peer-cert-allowed-cn",
    "client-cert-allowed-cn",
    "proxy-insecure-skip-tls-verify",
};

static bool is_set(const struct settings *s, const char *name)
{
    const char *text = settings_text(s, name);

    return *text != '\0' && strcmp(text, "false") != 0;
}

static bool has_own_for_clients(const struct settings *s)
{
    return is_set(s, "cert-file") || is_set(s, "auto-tls");
}

static bool has_own_certificates(const struct settings *s)
{
    return has_own_for_clients(s) || is_set(s, "peer-cert-file") ||
           is_set(s, "peer-trusted-ca-file");
}

static int refuse_if_set(const struct settings *s, const char *name, struct settings_error *e)
{
    if (!is_set(s, name))
        return 0;
    return settings_error_at(s, name, e,
                             "%s cannot be combined with cluster.trust-dir, which manages this "
                             "host's certificates: remove one of the two",
                             name);
}

static int check(const struct settings *s, struct settings_error *e)
{
    int r = 0;

    if (*settings_text(s, "cluster-trust-dir") != '/')
        return settings_error_at(s, "cluster-trust-dir", e, "expected an absolute path");
    if (settings_bool(s, "cluster-securing"))
        return 0;
    if (!settings_bool(s, "cluster-encrypt"))
        return settings_error_at(s, "cluster-encrypt", e,
                                 "a host with cluster.trust-dir always encrypts: remove this line");
    for (size_t i = 0; r == 0 && i < ARRAY_LEN(managed); i++)
        if (managed[i].file != NULL)
            r = refuse_if_set(s, managed[i].setting, e);
    for (size_t i = 0; r == 0 && i < ARRAY_LEN(excluded); i++)
        r = refuse_if_set(s, excluded[i], e);
    return r;
}

/* The local proxy may not read the key of a member's host. An old trust directory lacks its file. */
static void set_proxy_files(struct settings *s, const char *dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/proxy.pem", dir);

    if (access(path, F_OK) < 0)
        return;
    settings_set(s, "peer-cert-file", xstrdup(path));
    settings_set(s, "peer-key-file", xstrdup(path));
}

static void set_files(struct settings *s)
{
    const char *dir = settings_text(s, "cluster-trust-dir");
    bool for_peers = !has_own_certificates(s);
    bool for_clients = !has_own_for_clients(s) && !settings_bool(s, "local-proxy");

    for (size_t i = 0; i < ARRAY_LEN(managed); i++) {
        const char *file = managed[i].file;

        if (managed[i].is_for_peers ? for_peers : for_clients)
            settings_set(s, managed[i].setting,
                         file != NULL ? xasprintf("%s/%s", dir, file) : xstrdup("true"));
    }
    if (for_peers && settings_bool(s, "local-proxy"))
        set_proxy_files(s, dir);
    if (for_peers)
        settings_set(s, "peer-auto-tls", xstrdup("false"));
}

int settings_expand_trust(struct settings *s, struct settings_error *e)
{
    bool securing = settings_bool(s, "cluster-securing");
    int r;

    if (*settings_text(s, "cluster-trust-dir") == '\0')
        return securing ? settings_error_at(s, "cluster-securing", e,
                                            "cluster.securing needs cluster.trust-dir")
                        : settings_expand_cluster(s, e);
    r = check(s, e);
    if (r < 0)
        return r;
    if (*settings_text(s, "cluster-proxy") == '\0' && !has_own_for_clients(s))
        settings_set(s, "cluster-proxy", xstrdup("http://127.0.0.1:2379"));
    if (!securing)
        set_files(s);
    r = settings_expand_cluster(s, e);
    if (r == 0 && securing)
        set_files(s);
    if (r == 0 && !securing && settings_is_given(s, "listen-peer-urls") &&
        strstr(settings_text(s, "listen-peer-urls"), "http://") != NULL)
        return settings_error_at(s, "listen-peer-urls", e,
                                 "with cluster.trust-dir, peer URLs must begin with https://");
    return r;
}
