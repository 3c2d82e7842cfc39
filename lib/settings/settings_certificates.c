/*
 * Verifies this host's own certificates as its peers and clients will, for --check-config and before
 * a migration. Their trusted CAs are not known here, so this host's stand in for them. Whatever
 * could therefore be wrong is a warning, and so is whatever harms nobody yet, such as a bad peer
 * certificate of an only member. An expired certificate is left to settings_expiry.c.
 */
#include "lib/settings/settings.h"

#include <stdlib.h>
#include <string.h>
#include "lib/bbolt/snapshot_file.h"
#include "lib/datadir/names.h"
#include "lib/settings/closed_tls.h"
#include "lib/tls/tls.h"
#include "lib/tls/tls_crl.h"
#include "lib/util/xmalloc.h"

struct review {
    const struct settings *settings;
    size_t etcd_members; /* 0: the data directory is not etcd's */
    void (*warn)(const char *text);
    struct settings_error *error;
};

/* One certificate in one role. */
struct use {
    const char *audience;
    enum tls_role role;
    const char *cert, *key, *ca, *crl;
    const char *allowed_cn, *allowed_hostname; /* values, not settings; NULL: any name */
    const char *advertised;                    /* NULL: its names are not compared with URLs */
    bool knows_cas; /* `ca` says something about whom the audience trusts */
    bool is_vital;
};

static bool given(const struct settings *s, const char *name)
{
    return *settings_text(s, name) != '\0';
}

static size_t count_etcd_members(const struct settings *s)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_ETCD_DB, settings_text(s, "data-dir"));
    CLEANUP(snapshot_file_close) struct snapshot_file file = {0};
    CLEANUP(freep) char *why = NULL;
    struct bbolt_bucket root, members;
    struct bbolt_cursor cursor;
    struct bbolt_item item;
    size_t count = 0;

    if (snapshot_file_open(path, &file, &why) != 0)
        return 0;
    root = bbolt_root(&file.db);
    if (bbolt_bucket_find(&root, BYTES_LIT("members"), &members) != 0)
        return 0;
    bbolt_cursor_init(&cursor, &members);
    while (bbolt_cursor_next(&cursor, &item) == 1)
        count++;
    return count;
}

/* Once etcd has data, its initial-cluster may be missing or outdated. */
static bool has_peers(const struct review *r)
{
    CLEANUP(freep) char *own = xasprintf("%s=", settings_text(r->settings, "name"));
    CLEANUP(freep) char *list = xstrdup(settings_text(r->settings, "initial-cluster"));
    char *rest = list, *entry;

    if (r->etcd_members > 0)
        return r->etcd_members > 1;
    while ((entry = strsep(&rest, ", ")) != NULL)
        if (*entry != '\0' && strncmp(entry, own, strlen(own)) != 0)
            return true;
    return settings_want_discovery(r->settings);
}

static int report(const struct review *r, const struct use *use, const char *setting, bool is_error,
                  const char *why)
{
    CLEANUP(freep)
    char *text = xasprintf("TLS for %s: %s (--%s): %s", use->audience,
                           settings_text(r->settings, setting), setting, why);

    if (is_error)
        return settings_error_at(r->settings, setting, r->error, "%s", text);
    r->warn(text);
    return 0;
}

static int verify_names(const struct review *r, const struct use *use,
                        const struct tls_context *tls)
{
    CLEANUP(setting_urls_fini) struct setting_urls urls =
        settings_urls(r->settings, use->advertised);

    for (size_t i = 0; i < urls.count; i++) {
        CLEANUP(freep) char *why = NULL;
        enum tls_verdict verdict = strcmp(urls.items[i].scheme, "https") == 0
                                       ? tls_context_verify_own_name(tls, urls.items[i].host, &why)
                                       : TLS_ACCEPTED;

        if (verdict != TLS_ACCEPTED)
            return report(r, use, use->cert, use->is_vital && verdict == TLS_REFUSED, why);
    }
    return 0;
}

static int verify_context(const struct review *r, const struct use *use,
                          const struct tls_context *tls)
{
    CLEANUP(freep) char *own_why = NULL, *cas_why = NULL, *why = NULL;
    CLEANUP(freep) char *crl_why = tls_context_unverified_crl(tls);
    enum tls_verdict own = tls_context_verify_own(tls, &own_why), cas = TLS_ACCEPTED;
    CLEANUP(freep) char *expired = tls_cert_expiry(settings_text(r->settings, use->cert), 0);
    bool is_for_clients = strcmp(use->audience, "clients") == 0;
    bool is_needed = use->is_vital || is_for_clients;
    bool fails_migration = own == TLS_REFUSED && r->etcd_members > 0;

    if (use->role == TLS_SERVER && crl_why != NULL &&
        report(r, use, use->crl, is_needed && fails_migration, crl_why) < 0)
        return -1;
    if (use->role == TLS_SERVER && given(r->settings, use->ca))
        cas = tls_context_verify_cas(tls, &cas_why);
    /* An unusable CA in a bundle may have been retired, but probably not if ours fails as well. */
    if (cas != TLS_ACCEPTED &&
        report(r, use, use->ca, is_needed && (cas == TLS_REFUSED || fails_migration), cas_why) < 0)
        return -1;
    if (own == TLS_REFUSED || (own != TLS_ACCEPTED && use->knows_cas && expired == NULL)) {
        why = own == TLS_UNKNOWN_CA ? xasprintf("%s. The %s must trust a CA that --%s lacks",
                                                own_why, use->audience, use->ca)
                                    : xstrdup(own_why);
        if (report(r, use, use->cert, use->is_vital && own == TLS_REFUSED, why) < 0)
            return -1;
    }
    return use->advertised != NULL ? verify_names(r, use, tls) : 0;
}

static int verify_use(const struct review *r, const struct use *use)
{
    const struct settings *s = r->settings;
    const struct tls_args args = {.role = use->role,
                                  .cert_file = settings_text(s, use->cert),
                                  .key_file = settings_text(s, use->key),
                                  .ca_file = settings_text(s, use->ca),
                                  .allowed_cn = use->allowed_cn,
                                  .allowed_hostname = use->allowed_hostname,
                                  .require_cert = use->knows_cas, /* loads the system's CAs */
                                  .crl_file = settings_text(s, use->crl)};
    CLEANUP(freep) char *why = NULL;
    struct tls_context *tls;
    int result;

    if (tls_context_new(&args, &tls, &why) < 0)
        return report(r, use, use->cert, true, why);
    result = verify_context(r, use, tls);
    tls_context_free(tls);
    return result;
}

static int verify_for_peers(const struct review *r)
{
    const struct settings *s = r->settings;
    bool has_ca = given(s, "peer-trusted-ca-file");
    struct use use = {.audience = "peers",
                      .role = TLS_SERVER,
                      .cert = "peer-cert-file",
                      .key = "peer-key-file",
                      .ca = "peer-trusted-ca-file",
                      .crl = "peer-crl-file",
                      .allowed_cn = settings_text(s, "peer-cert-allowed-cn"),
                      .allowed_hostname = settings_text(s, "peer-cert-allowed-hostname"),
                      .advertised = "initial-advertise-peer-urls",
                      .knows_cas = true,
                      .is_vital = has_peers(r)};

    if (!has_ca && given(s, "discovery-srv"))
        use.advertised = NULL; /* peers expect the domain's name then */
    if (verify_use(r, &use) < 0)
        return -1;
    if (!has_ca && !settings_bool(s, "peer-client-cert-auth"))
        return 0;
    use.role = TLS_CLIENT;
    use.advertised = NULL;
    if (given(s, "peer-client-cert-file")) {
        use.cert = "peer-client-cert-file";
        use.key = "peer-client-key-file";
    } else {
        use.knows_cas = false; /* it has been said */
    }
    return verify_use(r, &use);
}

static const char *text_of(const void *settings, const char *name)
{
    return settings_text(settings, name);
}

/* Not an error, because `conclave adopt` runs this check too, and then adds the setting itself. */
static void warn_of_scrapers(const struct review *r)
{
    if (r->etcd_members > 0 && !settings_is_given(r->settings, METRICS_SAN_SETTING) &&
        closed_tls_checks_scrapers(&(struct etcd_settings){.text = text_of, .user = r->settings}))
        r->warn("a migration in place will be refused, but not an adoption: " METRICS_SAN_QUESTION);
}

int settings_verify_certificates(const struct settings *s, void (*warn)(const char *text),
                                 struct settings_error *e)
{
    const struct use for_clients = {.audience = "clients",
                                    .role = TLS_SERVER,
                                    .cert = "cert-file",
                                    .key = "key-file",
                                    .ca = "trusted-ca-file",
                                    .crl = "client-crl-file",
                                    .advertised = "advertise-client-urls",
                                    .knows_cas = given(s, "trusted-ca-file")};
    struct review r = {.settings = s, .warn = warn, .error = e};

    if (settings_try_tls(s, e) < 0)
        return -1;
    if (given(s, "cluster-trust-dir"))
        return 0;
    r.etcd_members = count_etcd_members(s);
    warn_of_scrapers(&r);
    if (settings_serves_given_certificate(s, "peer") &&
        strcmp(settings_text(s, "proxy"), "off") == 0 && verify_for_peers(&r) < 0)
        return -1;
    return settings_serves_given_certificate(s, "client") ? verify_use(&r, &for_clients) : 0;
}
