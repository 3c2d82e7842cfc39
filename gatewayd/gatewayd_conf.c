#include "gatewayd/gatewayd.h"

#include <stddef.h>

#define FIELD(name, type, member) CONF_FIELD(struct gatewayd_conf, name, type, member)

const struct conf_field gatewayd_conf_fields[] = {
    {FIELD("gateway-index", CONF_U64, gateway_index), .max = 63,
     .help = "which gateway of this member, from 0"},
    {FIELD("data-dir", CONF_STRING, data_dir)},
    {FIELD("wal-dir", CONF_STRING, wal_dir)},
    {FIELD("max-request-bytes", CONF_U64, max_request_bytes), .min = 1, .max = 48 << 20},
    {FIELD("max-txn-ops", CONF_U64, max_txn_ops), .min = 1},
    {FIELD("max-concurrent-streams", CONF_U64, max_concurrent_streams), .min = 1,
     .max = UINT32_MAX},
    {FIELD("grpc-keepalive-min-time", CONF_DURATION, keepalive_min_time_ns)},
    {FIELD("grpc-keepalive-interval", CONF_DURATION, keepalive_interval_ns)},
    {FIELD("grpc-keepalive-timeout", CONF_DURATION, keepalive_timeout_ns)},
    {FIELD("watch-progress-notify-interval", CONF_DURATION, watch_progress_interval_ns),
     .min = 100000000},
    {FIELD("warning-unary-request-duration", CONF_DURATION, slow_call_ns)},
    {FIELD("host-whitelist", CONF_STRING, host_whitelist)},
    {FIELD("cors", CONF_STRING, cors)},
    {FIELD("enable-grpc-gateway", CONF_BOOL, enable_grpc_gateway)},
    {FIELD("enable-v2", CONF_BOOL, enable_v2)},
    {FIELD("auth-open-cluster-info", CONF_BOOL, auth_open_cluster_info), .reloadable = true},
    {FIELD("experimental-stop-grpc-service-on-defrag", CONF_BOOL, stop_grpc_on_defrag)},
    {FIELD("feature-gates", CONF_STRING, feature_gates)},
    {FIELD("metrics", CONF_STRING, metrics)},
    {FIELD("cert-file", CONF_STRING, cert_file)},
    {FIELD("key-file", CONF_STRING, key_file)},
    {FIELD("trusted-ca-file", CONF_STRING, trusted_ca_file)},
    {FIELD("client-crl-file", CONF_STRING, client_crl_file)},
    {FIELD("client-cert-auth", CONF_BOOL, client_cert_auth)},
    {FIELD("client-cert-allowed-cn", CONF_STRING, client_cert_allowed_cn)},
    {FIELD("client-cert-allowed-hostname", CONF_STRING, client_cert_allowed_hostname)},
    {FIELD("cipher-suites", CONF_STRING, cipher_suites)},
    {FIELD("tls-min-version", CONF_STRING, tls_min_version)},
    {FIELD("tls-max-version", CONF_STRING, tls_max_version)},
    CONF_END,
};
