/* See protection.h. Self-signed certificates count for nothing here, because nobody verifies them. */
#include "admin/setup/protection.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/service_access.h"
#include "lib/settings/settings.h"
#include "lib/tls/tls.h"
#include "lib/util/cluster/hosts.h"
#include "lib/survey/pool.h"
#include "lib/util/net/network.h"
#include "lib/util/xmalloc.h"

const struct certs_file certs_files[CERTS_FILE_COUNT] = {
    {"trusted-ca-file", "ca.pem"},  {"cert-file", "host.pem"},
    {"key-file", "host.key"},       {"peer-trusted-ca-file", "peer-ca.pem"},
    {"peer-cert-file", "peer.pem"}, {"peer-key-file", "peer.key"},
};

/* ---- the ports ---- */

static bool is_loopback(const char *host)
{
    struct network address;

    return strcasecmp(host, "localhost") == 0 ||
           (network_parse_address(bytes_str(host), &address) && network_is_loopback(&address));
}

static bool lists_network_host(const struct settings *s)
{
    CLEANUP(freep) struct hosts *hosts = xcalloc(1, sizeof(*hosts));
    CLEANUP(freep) char *why = NULL;

    (void)hosts_add(hosts, settings_text(s, "cluster-members"),
                    &why); /* The load has checked it. */
    FOR_EACH(host, hosts->list, hosts->count)
        if (!is_loopback(host->address))
            return true;
    return false;
}

/* A CA file alone makes certificates mandatory on the https URLs. */
static enum protection of_ports(const struct settings *s, const char *listen, const char *cert,
                                const char *ca)
{
    CLEANUP(setting_urls_fini) struct setting_urls urls = settings_urls(s, listen);
    bool verifies = *settings_text(s, cert) != '\0' && *settings_text(s, ca) != '\0';

    FOR_EACH(url, urls.items, urls.count)
        if (*url->port != '\0' && !is_loopback(url->host) &&
            !(verifies && strcmp(url->scheme, "https") == 0))
            return PROTECTION_NONE;
    if (verifies)
        return PROTECTION_CERTIFICATES;
    return lists_network_host(s) ? PROTECTION_NONE : PROTECTION_LOOPBACK;
}

enum protection protection_of(const struct settings *s)
{
    enum protection grpc = of_ports(s, "listen-client-urls", "cert-file", "trusted-ca-file");
    enum protection http = of_ports(s, "listen-client-http-urls", "cert-file", "trusted-ca-file");
    enum protection peers =
        of_ports(s, "listen-peer-urls", "peer-cert-file", "peer-trusted-ca-file");
    enum protection clients = MIN(grpc, http);

    return MIN(clients, peers);
}

/* ---- the files ---- */

int protection_check_files(const char *dir, bool is_for_unit)
{
    if (is_for_unit && sandbox_hides(dir))
        return admin_fail("the units cannot see %s; move it, such as to /etc/conclave/tls", dir);
    FOR_EACH(file, certs_files, CERTS_FILE_COUNT) {
        CLEANUP(freep) char *path = xasprintf("%s/%s", dir, file->name);

        if (access(path, R_OK) < 0)
            return admin_fail_path(path, errno);
        if (is_for_unit && !service_can_access(path, R_OK, NULL))
            return admin_fail("the group conclave must be able to read %s", path);
    }
    return 0;
}

static bool peers_admit_clients(const struct settings *s)
{
    const struct tls_args args = {.role = TLS_SERVER,
                                  .cert_file = settings_text(s, "cert-file"),
                                  .key_file = settings_text(s, "key-file"),
                                  .ca_file = settings_text(s, "peer-trusted-ca-file"),
                                  .allowed_cn = settings_text(s, "peer-cert-allowed-cn"),
                                  .allowed_hostname =
                                      settings_text(s, "peer-cert-allowed-hostname"),
                                  .require_cert = true,
                                  .crl_file = ""};
    CLEANUP(freep) char *why = NULL;
    struct tls_context *tls;
    bool admits;

    if (tls_context_new(&args, &tls, &why) < 0)
        return false;
    admits = tls_context_verify_own(tls, &why) == TLS_ACCEPTED;
    tls_context_free(tls);
    return admits;
}

static void warn(const char *text)
{
    admin_warn("%s", text);
}

int protection_check_certificates(const struct settings *s)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};

    if ((!s->is_outside && settings_verify_certificates(s, warn, &error) < 0) ||
        settings_check_expiry(s, &error) < 0)
        return admin_fail("%s", error.text);
    if (peers_admit_clients(s))
        return admin_fail(
            "%s accepts the clients' certificates, so any client could act as a member; give the members a CA of their own",
            settings_text(s, "peer-trusted-ca-file"));
    return 0;
}
