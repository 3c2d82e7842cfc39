/* See probe.h. */
#include "admin/cluster/probe.h"

#include <stdlib.h>
#include "admin/json/etcd_messages.h"
#include "lib/util/xmalloc.h"

enum { PROBE_MS = 3000 };

/* Nobody accepts a self-signed certificate from a client, and it may not have been made yet. */
static const char *file_of(const struct admin_settings *s, const char *name, const char *auto_tls)
{
    return admin_setting_is_on(s, auto_tls) ? "" : admin_setting(s, name);
}

static void override(const char **file, const char *variable)
{
    const char *value = getenv(variable);

    if (value != NULL && *value != '\0')
        *file = value;
}

struct tls_files probe_tls(const struct admin_settings *s, enum member_port port)
{
    const struct tls_settings settings = {
        .cert_file = file_of(s, "cert-file", "auto-tls"),
        .key_file = file_of(s, "key-file", "auto-tls"),
        .trusted_ca_file = admin_setting(s, "trusted-ca-file"),
        .peer_cert_file = file_of(s, "peer-cert-file", "peer-auto-tls"),
        .peer_key_file = file_of(s, "peer-key-file", "peer-auto-tls"),
        .peer_trusted_ca_file = admin_setting(s, "peer-trusted-ca-file"),
        .peer_client_cert_file = file_of(s, "peer-client-cert-file", "peer-auto-tls"),
        .peer_client_key_file = file_of(s, "peer-client-key-file", "peer-auto-tls"),
        .peer_auto_tls = admin_setting_is_on(s, "peer-auto-tls"),
        .cluster_securing = admin_setting_is_on(s, "cluster-securing"),
        .proxy_insecure_skip_tls_verify = admin_setting_is_on(s, "proxy-insecure-skip-tls-verify"),
        .has_proxy_endpoints = *admin_setting(s, "proxy-endpoints") != '\0',
    };
    struct tls_files files = tls_choose_files(&settings, port);

    if (port != PORT_CLIENT)
        return files;
    files.skip_verify = files.skip_verify || admin_setting_is_on(s, "auto-tls");
    /* The settings may lack what a client needs, so conclavectl's variables count too. */
    if (!s->is_managed) {
        override(&files.ca, "ETCDCTL_CACERT");
        override(&files.cert, "ETCDCTL_CERT");
        override(&files.key, "ETCDCTL_KEY");
    }
    return files;
}

bool probe(const struct admin_settings *settings, enum member_port port, const char *url,
           const char *path, struct reply *ret)
{
    CLEANUP(freep) char *first = xstrndup(url, strcspn(url, ","));

    return request_send(
        &(struct request_args){
            .url = first, .path = path, .tls = probe_tls(settings, port), .timeout_ms = PROBE_MS},
        ret);
}

bool probe_get(const struct admin_settings *settings, const char *url, const char *path,
               struct buf *body)
{
    CLEANUP(reply_fini) struct reply r = {0};
    bool is_ok = probe(settings, PORT_CLIENT, url, path, &r);
    json_auto_t *error = r.error_text != NULL ? json_loads(r.error_text, 0, NULL) : NULL;
    const char *why = etcd_error_message(error);

    if (*why == '\0')
        why = r.error_text != NULL ? r.error_text : r.contact.why;
    buf_clear(body);
    buf_appendf(body, "%s", is_ok ? r.text : why);
    buf_append_u8(body, '\0');
    return is_ok;
}
