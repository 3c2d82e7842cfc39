/* The settings of proxyd. */
#include <stddef.h>

#include "proxyd/proxyd.h"

#define FIELD(name, type, member) CONF_FIELD(struct proxyd_conf, name, type, member)

const struct conf_field proxyd_conf_fields[] = {
    {FIELD("data-dir", CONF_STRING, data_dir)},
    {FIELD("proxy", CONF_STRING, proxy)},
    {FIELD("initial-cluster", CONF_STRING, initial_cluster)},
    {FIELD("standby", CONF_BOOL, standby)},
    {FIELD("initial-advertise-peer-urls", CONF_STRING, peer_urls)},
    {FIELD("proxy-endpoints", CONF_STRING, endpoints)},
    {FIELD("proxy-insecure-skip-tls-verify", CONF_BOOL, skip_verify)},
    {FIELD("proxy-namespace", CONF_STRING, namespace)},
    {FIELD("proxy-advertise-client-url", CONF_STRING, advertise)},
    {FIELD("proxy-resolver-prefix", CONF_STRING, resolver_prefix)},
    {FIELD("proxy-resolver-ttl", CONF_U64, resolver_ttl_s)},
    {FIELD("proxy-failure-wait", CONF_U64, failure_wait_ms)},
    {FIELD("proxy-refresh-interval", CONF_U64, refresh_ms)},
    {FIELD("proxy-dial-timeout", CONF_U64, dial_ms)},
    {FIELD("cert-file", CONF_STRING, cert_file)},
    {FIELD("key-file", CONF_STRING, key_file)},
    {FIELD("trusted-ca-file", CONF_STRING, trusted_ca_file)},
    {FIELD("client-crl-file", CONF_STRING, client_crl_file)},
    {FIELD("client-cert-allowed-hostname", CONF_STRING, client_cert_allowed_hostname)},
    {FIELD("client-cert-auth", CONF_BOOL, client_cert_auth)},
    {FIELD("peer-cert-file", CONF_STRING, peer_cert_file)},
    {FIELD("peer-key-file", CONF_STRING, peer_key_file)},
    {FIELD("peer-trusted-ca-file", CONF_STRING, peer_trusted_ca_file)},
    {FIELD("cipher-suites", CONF_STRING, cipher_suites)},
    {FIELD("tls-min-version", CONF_STRING, tls_min_version)},
    {FIELD("tls-max-version", CONF_STRING, tls_max_version)},
    {FIELD("client-cert-allowed-cn", CONF_STRING, client_cert_allowed_cn)},
    {FIELD("cors", CONF_STRING, cors)},
    {FIELD("host-whitelist", CONF_STRING, host_whitelist)},
    {FIELD("peer-client-cert-file", CONF_STRING, peer_client_cert_file)},
    {FIELD("peer-client-key-file", CONF_STRING, peer_client_key_file)},
    {FIELD("peer-auto-tls", CONF_BOOL, peer_auto_tls)},
    {FIELD("proxy-serializable-ordering", CONF_BOOL, serializable_ordering)},
    {FIELD("discovery-srv", CONF_STRING, srv_domain)},
    CONF_END,
};
