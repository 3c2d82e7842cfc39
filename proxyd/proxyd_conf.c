/* The settings of proxyd. */
#include <stddef.h>

#include "proxyd/proxyd.h"

#define FIELD(member_) offsetof(struct proxyd_conf, member_)
#define TEXT(name_, member_, def_)                                                                 \
    {                                                                                              \
        .name = name_, .type = CONF_STRING, .offset = FIELD(member_), .def = def_                  \
    }
#define MS(name_, member_, def_)                                                                   \
    {                                                                                              \
        .name = name_, .type = CONF_U64, .offset = FIELD(member_), .def = def_                     \
    }
const struct conf_field proxyd_conf_fields[] = {
    TEXT("data-dir", data_dir, "default.etcd"),
    TEXT("proxy", proxy, "on"),
    TEXT("initial-cluster", initial_cluster, ""),
    {.name = "standby", .type = CONF_BOOL, .offset = FIELD(standby), .def = "false"},
    TEXT("initial-advertise-peer-urls", peer_urls, ""),
    TEXT("proxy-endpoints", endpoints, ""),
    {.name = "proxy-insecure-skip-tls-verify",
     .type = CONF_BOOL,
     .offset = FIELD(skip_verify),
     .def = "false"},
    TEXT("proxy-namespace", namespace, ""),
    TEXT("proxy-advertise-client-url", advertise, ""),
    TEXT("proxy-resolver-prefix", resolver_prefix, ""),
    {.name = "proxy-resolver-ttl", .type = CONF_U64, .offset = FIELD(resolver_ttl_s), .def = "0"},
    MS("proxy-failure-wait", failure_wait_ms, "5000"),
    MS("proxy-refresh-interval", refresh_ms, "30000"),
    MS("proxy-dial-timeout", dial_ms, "1000"),
    TEXT("cert-file", cert_file, ""),
    TEXT("key-file", key_file, ""),
    TEXT("trusted-ca-file", trusted_ca_file, ""),
    TEXT("client-crl-file", client_crl_file, ""),
    TEXT("client-cert-allowed-hostname", client_cert_allowed_hostname, ""),
    {.name = "client-cert-auth",
     .type = CONF_BOOL,
     .offset = FIELD(client_cert_auth),
     .def = "false"},
    TEXT("peer-cert-file", peer_cert_file, ""),
    TEXT("peer-key-file", peer_key_file, ""),
    TEXT("peer-trusted-ca-file", peer_trusted_ca_file, ""),
    TEXT("cipher-suites", cipher_suites, ""),
    TEXT("tls-min-version", tls_min_version, ""),
    TEXT("tls-max-version", tls_max_version, ""),
    TEXT("client-cert-allowed-cn", client_cert_allowed_cn, ""),
    TEXT("cors", cors, "*"),
    TEXT("host-whitelist", host_whitelist, "*"),
    TEXT("peer-client-cert-file", peer_client_cert_file, ""),
    TEXT("peer-client-key-file", peer_client_key_file, ""),
    {.name = "peer-auto-tls", .type = CONF_BOOL, .offset = FIELD(peer_auto_tls), .def = "false"},
    {.name = "proxy-serializable-ordering",
     .type = CONF_BOOL,
     .offset = FIELD(serializable_ordering),
     .def = "false"},
    CONF_END,
};
