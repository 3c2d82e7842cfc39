/* The one rule for the TLS files with which a host connects to the members' ports. */
#ifndef CONCLAVE_TLS_TLS_CHOICE_H
#define CONCLAVE_TLS_TLS_CHOICE_H

#include <stdbool.h>

/* Paths; "": none. */
struct tls_files {
    const char *cert, *key, *ca;
    bool skip_verify;
};

/* The settings of these names. */
struct tls_settings {
    const char *cert_file, *key_file, *trusted_ca_file;
    const char *peer_cert_file, *peer_key_file, *peer_trusted_ca_file;
    const char *peer_client_cert_file, *peer_client_key_file;
    bool peer_auto_tls, cluster_securing;
    bool proxy_insecure_skip_tls_verify;
    bool has_proxy_endpoints;
};

enum member_port { PORT_CLIENT, PORT_PEER, PORT_TRUST, PORT_COUNT };

/* A pure function. The result borrows the strings of `s`. A trust port takes no settings, but the
 * files of the trust directory. */
struct tls_files tls_choose_files(const struct tls_settings *s, enum member_port port);

#endif
