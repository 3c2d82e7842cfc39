/* The settings of proxyd. */
#include <stddef.h>

#include "proxyd/proxyd.h"

#define FIELD(name, type, member) CONF_FIELD(struct proxyd_conf, name, type, member)

const struct conf_field proxyd_conf_fields[] = {
    SERVER_CONF_FIELDS(struct proxyd_conf),
    {FIELD("data-dir", CONF_STRING, data_dir)},
    {FIELD("proxy", CONF_STRING, proxy)},
    {FIELD("initial-cluster", CONF_STRING, initial_cluster)},
    {FIELD("initial-cluster-token", CONF_STRING, initial_cluster_token)},
    {FIELD("proxy-endpoints-auto-sync-interval", CONF_DURATION, sync_ns)},
    {FIELD("standby", CONF_BOOL, standby)},
    {FIELD("cluster-name", CONF_STRING, cluster_name)},
    {FIELD("cluster-peer-port", CONF_U64, peer_port)},
    {FIELD("initial-advertise-peer-urls", CONF_STRING, peer_urls)},
    {FIELD("proxy-endpoints", CONF_STRING, endpoints)},
    {FIELD("proxy-insecure-skip-tls-verify", CONF_BOOL, skip_verify)},
    {FIELD("proxy-remember", CONF_STRING, remember)},
    {FIELD("proxy-namespace", CONF_STRING, namespace)},
    {FIELD("proxy-advertise-client-url", CONF_STRING, advertise)},
    {FIELD("proxy-resolver-prefix", CONF_STRING, resolver_prefix)},
    {FIELD("proxy-resolver-ttl", CONF_U64, resolver_ttl_s)},
    {FIELD("proxy-failure-wait", CONF_U64, failure_wait_ms)},
    {FIELD("proxy-refresh-interval", CONF_U64, refresh_ms)},
    {FIELD("proxy-dial-timeout", CONF_U64, dial_ms)},
    {FIELD("peer-cert-file", CONF_STRING, peer_cert_file)},
    {FIELD("peer-key-file", CONF_STRING, peer_key_file)},
    {FIELD("peer-trusted-ca-file", CONF_STRING, peer_trusted_ca_file)},
    {FIELD("peer-client-cert-file", CONF_STRING, peer_client_cert_file)},
    {FIELD("peer-client-key-file", CONF_STRING, peer_client_key_file)},
    {FIELD("peer-auto-tls", CONF_BOOL, peer_auto_tls)},
    {FIELD("proxy-serializable-ordering", CONF_BOOL, serializable_ordering)},
    {FIELD("discovery-srv", CONF_STRING, srv_domain)},
    {FIELD("console-explicit", CONF_BOOL, console_explicit), .def = "false",
     .help = "console is not at its default"},
    CONF_END,
};
