/* See closed_tls.h. */
#include "lib/settings/closed_tls.h"

#include <stdlib.h>
#include <string.h>
#include "lib/bbolt/etcd_release.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/conf/conf.h"
#include "lib/datadir/layout.h"
#include "lib/tls/tls_etcd.h"
#include "lib/util/macros.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

struct side {
    const char *ca, *crl, *auth, *urls[3];
};

static const struct side clients = {
    "trusted-ca-file",
    "client-crl-file",
    "client-cert-auth",
    {"listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"}};
static const struct side peers = {"peer-trusted-ca-file",
                                  "peer-crl-file",
                                  "peer-client-cert-auth",
                                  {"listen-peer-urls", "initial-advertise-peer-urls"}};

static const char *text_of(const struct etcd_settings *s, const char *name)
{
    return s->text(s->user, name);
}

static bool is_set(const char *text)
{
    return text != NULL && *text != '\0';
}

static bool is_on(const struct etcd_settings *s, const char *name)
{
    bool value = false;

    (void)conf_parse_bool(text_of(s, name), &value);
    return value;
}

static bool has_https(const struct etcd_settings *s, const char *urls)
{
    return urls != NULL && strcasestr(text_of(s, urls), "https://") != NULL;
}

static bool verifies(const struct etcd_settings *s, const struct side *side)
{
    return is_set(text_of(s, side->ca)) || is_on(s, side->auth);
}

/* ---- files ---- */

enum content { CAS, CRL, KEY };

static bool is_3_6_or_later(const struct etcd_settings *s)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_ETCD_DB, s->data_dir), *error = NULL;
    struct snapshot_file file = {0};
    bool is_later =
        strverscmp(s->version, "3.6") >= 0 ||
        (snapshot_file_open(path, &file, &error) == 0 && etcd_db_is_3_6_or_later(&file.db));

    snapshot_file_close(&file);
    return is_later;
}

static char *file_obstacle(const struct etcd_settings *s, const char *name, const char *file,
                           enum content content)
{
    CLEANUP(freep) char *path = NULL, *why = NULL;

    if (!is_set(file))
        return NULL;
    path = *file == '/' ? xstrdup(file) : xasprintf("%s/%s", s->dir, file);
    why = content == CRL ? tls_etcd_cannot_read_crl(path, is_3_6_or_later(s))
                         : tls_etcd_skips_block(path, content == CAS);
    return why != NULL ? xasprintf("%s: %s", name, why) : NULL;
}

static bool is_other_than(const char *variable, const char *path)
{
    return is_set(variable) && strcmp(variable, path) != 0 && !paths_are_same_file(variable, path);
}

/* The system's directory has all CAs of the system's file, so only SSL_CERT_DIR can leave some out. */
static bool narrows_system_cas(const struct etcd_settings *s)
{
    return is_set(s->ssl_cert_dir) &&
           (is_other_than(s->ssl_cert_dir, "/etc/ssl/certs") ||
            is_other_than(s->ssl_cert_file, "/etc/ssl/certs/ca-certificates.crt"));
}

static char *system_cas_obstacle(const struct etcd_settings *s, const struct side *side)
{
    const char *file = !s->loses_variables && is_set(s->ssl_cert_file) ? s->ssl_cert_file : NULL;
    const char *dirs = !s->loses_variables && is_set(s->ssl_cert_dir) ? s->ssl_cert_dir : NULL;
    CLEANUP(freep) char *why = NULL;

    if (s->loses_variables && narrows_system_cas(s))
        return xasprintf("etcd takes its CAs from %sSSL_CERT_DIR, and Conclave would trust the "
                         "system's. Put those CAs into one file, name it in %s, and restart etcd",
                         is_set(s->ssl_cert_file) ? "SSL_CERT_FILE and " : "", side->ca);
    if ((why = tls_etcd_skips_system_ca(file)) != NULL)
        return xasprintf("%s: %s", file != NULL ? "SSL_CERT_FILE" : "the system's CAs", why);
    if ((why = tls_etcd_skips_hashed_ca(dirs)) != NULL)
        return xasprintf("%s: %s", dirs != NULL ? "SSL_CERT_DIR" : "the system's CAs", why);
    return NULL;
}

static char *side_obstacle(const struct etcd_settings *s, const struct side *side)
{
    const char *ca = text_of(s, side->ca);
    bool verifies_dialed = side == &peers && !is_on(s, "peer-auto-tls");
    bool has_tls = false;
    char *why;

    for (size_t i = 0; i < ARRAY_LEN(side->urls); i++)
        has_tls = has_tls || has_https(s, side->urls[i]);
    if (!has_tls || !(verifies(s, side) || verifies_dialed))
        return NULL;
    why = is_set(ca) ? file_obstacle(s, side->ca, ca, CAS) : system_cas_obstacle(s, side);
    if (why == NULL && verifies(s, side))
        why = file_obstacle(s, side->crl, text_of(s, side->crl), CRL);
    return why;
}

static char *token_obstacle(const struct etcd_settings *s)
{
    CLEANUP(freep) char *options = xstrdup(text_of(s, "auth-token"));
    char *rest = options, *why = NULL;

    if (strcmp(strsep(&rest, ","), "jwt") != 0)
        return NULL;
    for (const char *option; why == NULL && (option = strsep(&rest, ",")) != NULL;)
        if (starts_with(option, "pub-key=") || starts_with(option, "priv-key="))
            why = file_obstacle(s, "auth-token", strchr(option, '=') + 1, KEY);
    return why;
}

char *closed_tls_obstacle(const struct etcd_settings *s)
{
    char *why = side_obstacle(s, &clients);

    if (why == NULL)
        why = side_obstacle(s, &peers);
    return why != NULL ? why : token_obstacle(s);
}

/* ---- scrapers ---- */

bool closed_tls_checks_scrapers(const struct etcd_settings *s)
{
    return has_https(s, "listen-metrics-urls") && verifies(s, &clients);
}
