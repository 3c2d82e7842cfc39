/* See tls_choice.h. */
#include "lib/tls/tls_choice.h"

#include <assert.h>
#include <string.h>

struct tls_files tls_choose_files(const struct tls_settings *s, enum member_port port)
{
    bool has_dialling_cert = *s->peer_client_cert_file != '\0', is_peer = port == PORT_PEER;
    /* With a CA for each kind of port, a client port would refuse the peer certificate. */
    bool has_two_cas = *s->trusted_ca_file != '\0' && *s->peer_trusted_ca_file != '\0' &&
                       strcmp(s->trusted_ca_file, s->peer_trusted_ca_file) != 0;
    struct tls_files f = {
        .cert = has_dialling_cert ? s->peer_client_cert_file : s->peer_cert_file,
        .key = has_dialling_cert ? s->peer_client_key_file : s->peer_key_file,
        .ca = s->peer_trusted_ca_file,
        .skip_verify = s->proxy_insecure_skip_tls_verify,
    };

    assert(port != PORT_TRUST);
    /* As in etcd's grpc-proxy, the two sides share no setting. */
    if (s->has_proxy_endpoints)
        return f;
    if ((*f.cert == '\0' && *f.ca == '\0') ||
        (!is_peer && *s->cert_file != '\0' && (has_two_cas || s->peer_auto_tls))) {
        f.cert = s->cert_file;
        f.key = s->key_file;
    }
    if (*s->trusted_ca_file != '\0' && (!is_peer || *f.ca == '\0'))
        f.ca = s->trusted_ca_file;
    /* Members with peer-auto-tls sign their own certificates, so there is nothing to verify. */
    if (is_peer && (s->peer_auto_tls || s->cluster_securing))
        f.skip_verify = true;
    return f;
}
