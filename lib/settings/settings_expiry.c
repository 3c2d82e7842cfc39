/*
 * The ends of the certificates that these settings use. A member that restarts with an expired one is
 * cut off, so --check-config, which guards restarts, refuses it. A managed one is renewed without a
 * restart, and so only gets a warning. So does the check before a reload, which would otherwise block
 * every other change, and an expired CA certificate, which the chain may not need.
 */
#include "lib/settings/settings.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>
#include "lib/log/log.h"
#include "lib/tls/tls.h"
#include "lib/util/xmalloc.h"

enum { WARN_DAYS = 7 };

static const struct use {
    const char *cert, *key, *ca, *self_signed;
    const char *urls[4];
    bool dials;
} uses[] = {
    {"cert-file",
     "key-file",
     "trusted-ca-file",
     "auto-tls",
     {"listen-client-urls", "listen-client-http-urls", "listen-metrics-urls",
      "listen-console-urls"},
     false},
    {"peer-cert-file",
     "peer-key-file",
     "peer-trusted-ca-file",
     "peer-auto-tls",
     {"listen-peer-urls"},
     true},
    {"peer-client-cert-file",
     "peer-client-key-file",
     "peer-trusted-ca-file",
     "peer-auto-tls",
     {"listen-peer-urls"},
     true},
};

static bool has_tls(const struct settings *s, const char *setting)
{
    return strstr(settings_text(s, setting), "https://") != NULL ||
           strstr(settings_text(s, setting), "unixs:") != NULL;
}

static bool is_in_use(const struct settings *s, const struct use *use)
{
    bool is_proxy = s->is_outside || strcmp(settings_text(s, "proxy"), "off") != 0;

    if (*settings_text(s, use->cert) == '\0' || settings_bool(s, use->self_signed))
        return false;
    for (size_t i = 0; i < ARRAY_LEN(use->urls) && use->urls[i] != NULL; i++)
        if (has_tls(s, use->urls[i]))
            return true;
    return s->is_outside || (is_proxy && use->dials);
}

/* Files that do not load are reported elsewhere. */
static bool chain_has_expired(const struct settings *s, const struct use *use)
{
    const struct tls_args args = {.role = TLS_CLIENT,
                                  .cert_file = settings_text(s, use->cert),
                                  .key_file = settings_text(s, use->key),
                                  .ca_file = settings_text(s, use->ca)};
    CLEANUP(freep) char *why = NULL;
    struct tls_context *tls;
    uint64_t expiry;

    if (tls_context_new(&args, &tls, &why) < 0)
        return false;
    expiry = tls_context_expiry(tls);
    tls_context_free(tls);
    return expiry != 0 && expiry <= (uint64_t)time(NULL);
}

int settings_check_expiry(const struct settings *s, struct settings_error *e)
{
    bool is_managed = *settings_text(s, "cluster-trust-dir") != '\0';
    bool is_reload = getenv("MAINPID") != NULL; /* systemd sets it for ExecReload= */

    for (size_t i = 0; i < ARRAY_LEN(uses); i++) {
        const char *file = settings_text(s, uses[i].cert);
        CLEANUP(freep) char *ended = NULL, *soon = NULL;

        if (!is_in_use(s, &uses[i]))
            continue;
        ended = tls_cert_expiry(file, 0);
        soon = tls_cert_expiry(file, WARN_DAYS);
        if (is_managed && ended != NULL) {
            log_to_stderr(
                LOG_LEVEL_WARN,
                "conclave: warning: the certificate %s %s; conclave-trust.service renews it when it reaches a member",
                file, ended);
            break;
        }
        if (is_managed)
            continue;
        if (ended != NULL && !is_reload)
            return settings_error_at(s, uses[i].cert, e, "the certificate %s %s", file, ended);
        if (ended == NULL && chain_has_expired(s, &uses[i]))
            log_to_stderr(
                LOG_LEVEL_WARN,
                "conclave: warning: a CA of the certificate %s has expired, in that file or in %s",
                file, uses[i].ca);
        if (soon != NULL)
            log_to_stderr(LOG_LEVEL_WARN, "conclave: warning: the certificate %s %s", file, soon);
    }
    return 0;
}
