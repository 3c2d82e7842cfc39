/*
 * TLS settings together: what contradicts is refused in etcd's words, what etcd ignores with a
 * warning is warned of, and what the daemons will load is loaded here once before, so that a wrong
 * file is one line at the start and not a daemon that comes and goes.
 */
#include "lib/settings/settings.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/settings/closed_tls.h"
#include "lib/tls/tls.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

enum { CERT_WARN_DAYS = 7 };

/* The two sides, whose settings differ in a prefix and little else. */
struct side {
    const char *kind;
    const char *cert, *key, *ca, *crl, *auth, *allowed_cn, *allowed_hostname;
    const char *auto_tls, *dir;
    const char *client_cert, *client_key; /* for dialling; NULL: it does not dial */
    const char *urls[4];                  /* listening */
    const char *advertised;
};

static const struct side sides[] = {
    /* clang-format off */
    {"client", "cert-file", "key-file", "trusted-ca-file", "client-crl-file", "client-cert-auth",
     "client-cert-allowed-cn", "client-cert-allowed-hostname", "auto-tls", "client", NULL, NULL,
     {"listen-client-urls", "listen-client-http-urls", "listen-metrics-urls", "listen-console-urls"},
     "advertise-client-urls"},
    {"peer", "peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "peer-crl-file",
     "peer-client-cert-auth", "peer-cert-allowed-cn", "peer-cert-allowed-hostname", "peer-auto-tls",
     "peer", "peer-client-cert-file", "peer-client-key-file",
     {"listen-peer-urls", NULL, NULL},
     "initial-advertise-peer-urls"},
    /* clang-format on */
};

static bool given(const struct settings *s, const char *name)
{
    return *settings_text(s, name) != '\0';
}

static bool is_secure(const struct url *u)
{
    return strcmp(u->scheme, "https") == 0 || strcmp(u->scheme, "unixs") == 0;
}

static int check_pair(struct settings *s, const char *cert_name, const char *key_name,
                      struct settings_error *e)
{
    if (given(s, cert_name) == given(s, key_name))
        return 0;
    return settings_error_at(s, given(s, cert_name) ? cert_name : key_name, e,
                             "KeyFile and CertFile must both be present[key: %s, cert: %s]",
                             settings_text(s, key_name), settings_text(s, cert_name));
}

static int check_url(struct settings *s, const struct side *side, bool is_secure_side,
                     const char *name, const struct url *u, struct settings_error *e)
{
    bool has_cert = given(s, side->cert) || settings_bool(s, side->auto_tls);

    if (strncmp(u->scheme, "unix", 4) == 0 && strcmp(side->kind, "peer") == 0)
        return settings_error_at(s, name, e, "%s: scheme %s is not available in this version",
                                 u->text, u->scheme);
    if (is_secure(u) && !has_cert)
        return settings_error_at(s, name, e,
                                 "TLS key/cert (--%s, --%s) must be provided for %s url %s with "
                                 "HTTPS scheme",
                                 side->cert, side->key, side->kind, u->text);
    if (is_secure(u) || settings_bool(s, "cluster-securing"))
        return 0;
    if (has_cert && is_secure_side)
        settings_notice(s, true,
                        "The scheme of %s url %s is HTTP, so it is not encrypted. The %s key/cert "
                        "files apply only to the HTTPS urls.",
                        side->kind, u->text, side->kind);
    else if (has_cert)
        settings_notice(s, true,
                        "The scheme of %s url %s is HTTP while %s key/cert files are presented. "
                        "Ignored key/cert files.",
                        side->kind, u->text, side->kind);
    if (settings_bool(s, side->auth))
        settings_notice(s, true,
                        "The scheme of %s url %s is HTTP while client cert auth (--%s) is enabled. "
                        "Ignored client cert auth for this url.",
                        side->kind, u->text, side->auth);
    return 0;
}

static bool has_secure_url(const struct settings *s, const struct side *side)
{
    for (size_t i = 0; i < ARRAY_LEN(side->urls) && side->urls[i] != NULL; i++) {
        CLEANUP(setting_urls_fini) struct setting_urls l = settings_urls(s, side->urls[i]);

        for (size_t k = 0; k < l.count; k++) {
            if (is_secure(&l.items[k]))
                return true;
        }
    }
    return false;
}

/* a proxy has no peers, and its certificate towards members is that for peers */
static bool listens(const struct settings *s, const struct side *side)
{
    return side->client_cert == NULL || strcmp(settings_text(s, "proxy"), "off") == 0 ||
           settings_bool(s, "standby");
}

static bool has_variable(char *const *env, const char *prefix)
{
    for (; env != NULL && *env != NULL; env++)
        if (starts_with(*env, prefix) && (*env)[strlen(prefix)] != '\0')
            return true;
    return false;
}

/* Each variable replaces only its own source, and both of the system's have the public CAs. */
static bool chooses_cas(char *const *env)
{
    return has_variable(env, "SSL_CERT_FILE=") && has_variable(env, "SSL_CERT_DIR=");
}

static int check_side(struct settings *s, const struct side *side, char *const *env,
                      struct settings_error *e)
{
    bool is_secure_side = has_secure_url(s, side);
    bool serves = listens(s, side);
    int r = 0;

    /* etcd looks at half a pair for clients only where a URL needs it */
    if (is_secure_side || side->client_cert != NULL)
        r = check_pair(s, side->cert, side->key, e);
    if (r == 0 && side->client_cert != NULL)
        r = check_pair(s, side->client_cert, side->client_key, e);
    if (r == 0 && is_secure_side && given(s, side->allowed_cn) && given(s, side->allowed_hostname))
        r = settings_error_at(s, side->allowed_hostname, e,
                              "AllowedCN and AllowedHostname are mutually exclusive (cn=\"%s\", "
                              "hostname=\"%s\")",
                              settings_text(s, side->allowed_cn),
                              settings_text(s, side->allowed_hostname));
    if (r == 0 && settings_bool(s, side->auth) && !given(s, side->ca) && !chooses_cas(env))
        settings_notice(
            s, true, "--%s without --%s: every CA that this system trusts may sign %s certificates",
            side->auth, side->ca, side->kind);
    for (size_t i = 0; r == 0 && serves && i < ARRAY_LEN(side->urls) && side->urls[i] != NULL;
         i++) {
        CLEANUP(setting_urls_fini) struct setting_urls l = settings_urls(s, side->urls[i]);

        for (size_t k = 0; r == 0 && k < l.count; k++)
            r = check_url(s, side, is_secure_side, side->urls[i], &l.items[k], e);
    }
    return r;
}

int settings_check_tls(struct settings *s, char *const *env, struct settings_error *e)
{
    CLEANUP(freep) char *why = NULL;
    int r = tls_check_suites(settings_text(s, "cipher-suites"), settings_text(s, "tls-min-version"),
                             settings_text(s, "tls-max-version"), &why);

    if (r < 0) /* named after the first that may be meant: the text says which it is */
        return settings_error_at(s,
                                 settings_is_given(s, "cipher-suites")     ? "cipher-suites"
                                 : settings_is_given(s, "tls-max-version") ? "tls-max-version"
                                                                           : "tls-min-version",
                                 e, "%s", why);
    for (size_t i = 0; r == 0 && i < ARRAY_LEN(sides); i++)
        r = check_side(s, &sides[i], env, e);
    return r;
}

static bool limits_names(const struct settings *s, const struct side *side)
{
    return given(s, side->allowed_cn) || given(s, side->allowed_hostname);
}

/* Whether this side's TLS ports would refuse more connections if the ignored key counted. */
static bool would_restrict(const struct settings *s, const struct side *side,
                           const struct settings_notice *key)
{
    const char *name = key->skipped;
    bool verifies = settings_bool(s, side->auth) || given(s, side->ca);

    if (strcmp(name, side->auth) == 0)
        return !verifies;
    if (strcmp(name, side->ca) == 0)
        return !given(s, name);
    if (strcmp(name, side->crl) == 0)
        return verifies && !given(s, name);
    if (strcmp(name, side->allowed_cn) == 0 || strcmp(name, side->allowed_hostname) == 0)
        return verifies && !limits_names(s, side);
    if (key->is_in_peer_block != (side->client_cert != NULL))
        return false;
    if (strcmp(name, METRICS_SAN_SETTING) == 0)
        return verifies && !key->is_in_peer_block && !settings_is_given(s, name) &&
               strstr(settings_text(s, "listen-metrics-urls"), "https://") != NULL;
    return strcmp(settings_text(s, "tls-min-version"), "TLS1.3") != 0 &&
           (strcmp(name, "tls-min-version") == 0 ||
            (strcmp(name, "cipher-suites") == 0 && !given(s, name)));
}

static int check_ports(const struct settings *s, const struct side *side, char *const *env,
                       struct settings_error *e)
{
    for (size_t i = 0; i < s->notice_count; i++) {
        if (s->notices[i].skipped == NULL || !would_restrict(s, side, &s->notices[i]))
            continue;
        settings_error_set(e, 1, "%s. Otherwise the %s port would admit more than this file says",
                           s->notices[i].text, side->kind);
        e->located = true;
        return -EINVAL;
    }
    if (!settings_bool(s, side->auth) || given(s, side->ca) || limits_names(s, side) ||
        chooses_cas(env))
        return 0;
    return settings_error_at(s, side->auth, e,
                             "--%s without a CA file would admit %s certificates from every "
                             "public CA. Put your CA into a file, and name it in %s",
                             side->auth, side->kind, side->ca);
}

int settings_check_tls_ports(const struct settings *s, char *const *env, struct settings_error *e)
{
    for (size_t i = 0; i < ARRAY_LEN(sides); i++)
        if (listens(s, &sides[i]) && has_secure_url(s, &sides[i]) &&
            check_ports(s, &sides[i], env, e) < 0)
            return -EINVAL;
    return 0;
}

void settings_derive_tls(struct settings *s)
{
    for (size_t i = 0; i < ARRAY_LEN(sides); i++) {
        const struct side *side = &sides[i];
        const char *data_dir = settings_text(s, "data-dir");

        if (!settings_bool(s, side->auto_tls))
            continue;
        if (given(s, side->cert)) {
            settings_notice(s, true, "ignoring %s auto TLS since certs given", side->kind);
            settings_set(s, side->auto_tls, xstrdup("false"));
            continue;
        }
        settings_set(s, side->cert,
                     xasprintf("%s/" DATA_FIXTURES "/%s/cert.pem", data_dir, side->dir));
        settings_set(s, side->key,
                     xasprintf("%s/" DATA_FIXTURES "/%s/key.pem", data_dir, side->dir));
    }
}

static void add_hosts(const struct settings *s, const char *name, struct buf *hosts)
{
    CLEANUP(setting_urls_fini) struct setting_urls l = settings_urls(s, name);

    for (size_t i = 0; i < l.count; i++)
        buf_appendf(hosts, "%s%s", hosts->len > 0 ? "," : "", l.items[i].host);
}

static int make_auto(const struct settings *s, const struct side *side, struct settings_error *e)
{
    CLEANUP(freep) char *dir =
        xasprintf("%s/" DATA_FIXTURES "/%s", settings_text(s, "data-dir"), side->dir);
    CLEANUP(buf_fini) struct buf hosts = BUF_INIT;
    CLEANUP(freep) char *why = NULL;

    if (!settings_bool(s, side->auto_tls))
        return 0;
    add_hosts(s, side->urls[0], &hosts);
    add_hosts(s, side->advertised, &hosts);
    if (strcmp(side->kind, "client") == 0)
        add_hosts(s, "listen-console-urls", &hosts);
    buf_append_u8(&hosts, '\0');
    if (tls_make_self_signed(dir, (const char *)hosts.data,
                             (unsigned int)settings_u64(s, "self-signed-cert-validity"), &why) < 0)
        return settings_error_set(e, 1, "%s", why);
    return 0;
}

/* Which settings a message about a file is about: one file may be several. */
static char *settings_of(const struct settings *s, const struct side *side, const char *cert,
                         const char *key, const char *why)
{
    const char *const names[] = {cert, key, side->ca, side->crl};
    struct buf b = BUF_INIT;

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if (given(s, names[i]) && strstr(why, settings_text(s, names[i])) != NULL)
            buf_appendf(&b, "%s--%s", b.len > 0 ? ", " : " (", names[i]);
    }
    if (b.len > 0)
        buf_append_u8(&b, ')');
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}

static int try_context(const struct settings *s, const struct side *side, enum tls_role role,
                       struct settings_error *e)
{
    bool dials = role == TLS_CLIENT && side->client_cert != NULL && given(s, side->client_cert);
    const char *cert = dials ? side->client_cert : side->cert;
    const char *key = dials ? side->client_key : side->key;
    const struct tls_args args = {
        .role = role,
        .cert_file = settings_text(s, cert),
        .key_file = settings_text(s, key),
        .ca_file = settings_text(s, side->ca),
        .require_cert = settings_bool(s, side->auth),
        .crl_file = settings_text(s, side->crl),
        .trust_dir = settings_text(s, "cluster-trust-dir"),
        .allowed_cn = settings_text(s, side->allowed_cn),
        .allowed_hostname = settings_text(s, side->allowed_hostname),
        .cipher_suites = settings_text(s, "cipher-suites"),
        .min_version = settings_text(s, "tls-min-version"),
        .max_version = settings_text(s, "tls-max-version"),
    };
    struct tls_context *ctx = NULL;
    CLEANUP(freep) char *why = NULL;

    if (tls_context_new(&args, &ctx, &why) < 0) {
        CLEANUP(freep) char *names = settings_of(s, side, cert, key, why);

        return settings_error_set(e, 1, "TLS for %ss: %s%s", side->kind, why, names);
    }
    tls_context_free(ctx);
    return 0;
}

static int try_side(const struct settings *s, const struct side *side, struct settings_error *e)
{
    if (!has_secure_url(s, side))
        return 0;
    if (try_context(s, side, TLS_SERVER, e) < 0)
        return -EINVAL;
    return side->client_cert != NULL ? try_context(s, side, TLS_CLIENT, e) : 0;
}

int settings_prepare_tls(struct settings *s, struct settings_error *e)
{
    for (size_t i = 0; i < ARRAY_LEN(sides); i++)
        if (make_auto(s, &sides[i], e) < 0 || try_side(s, &sides[i], e) < 0)
            return -EINVAL;
    /* A proxy has no URL with TLS, but connects with the managed files. */
    return given(s, "cluster-trust-dir") ? try_context(s, &sides[1], TLS_CLIENT, e) : 0;
}

int settings_try_tls(const struct settings *s, struct settings_error *e)
{
    for (size_t i = 0; i < ARRAY_LEN(sides); i++)
        if (!settings_bool(s, sides[i].auto_tls) && try_side(s, &sides[i], e) < 0)
            return -EINVAL;
    return 0;
}

bool settings_serves_given_certificate(const struct settings *s, const char *kind)
{
    const struct side *side = &sides[strcmp(kind, sides[0].kind) == 0 ? 0 : 1];

    return given(s, side->cert) && !settings_bool(s, side->auto_tls) && has_secure_url(s, side);
}

void settings_warn_of_certificates(const struct settings *s)
{
    /* A managed certificate is renewed in time, however short its life. */
    unsigned int days = given(s, "cluster-trust-dir") ? 0 : CERT_WARN_DAYS;

    if (settings_bool(s, "cluster-securing"))
        log_warn(
            "cluster.securing is on: hosts and clients without a certificate are still accepted");
    for (size_t i = 0; i < ARRAY_LEN(sides); i++) {
        const char *file = settings_text(s, sides[i].cert);
        CLEANUP(freep) char *why =
            has_secure_url(s, &sides[i]) ? tls_cert_expiry(file, days) : NULL;

        if (why != NULL)
            log_warn("the certificate for %ss, %s, %s", sides[i].kind, file, why);
    }
}
