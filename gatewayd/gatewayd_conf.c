#include "gatewayd/gatewayd.h"

#include <stddef.h>

#define FIELD(name, type, member) CONF_FIELD(struct gatewayd_conf, name, type, member)

const struct conf_field gatewayd_conf_fields[] = {
    SERVER_CONF_FIELDS(struct gatewayd_conf),
    {FIELD("gateway-index", CONF_U64, gateway_index), .max = 63,
     .help = "which gateway of this member, from 0"},
    {FIELD("data-dir", CONF_STRING, data_dir)},
    {FIELD("wal-dir", CONF_STRING, wal_dir)},
    {FIELD("backup-record", CONF_STRING, backup_record)},
    {FIELD("offsite-status", CONF_STRING, offsite_status)},
    {FIELD("max-txn-ops", CONF_U64, max_txn_ops), .min = 1},
    {FIELD("watch-progress-notify-interval", CONF_DURATION, watch_progress_interval_ns),
     .min = 100000000},
    {FIELD("enable-v2", CONF_BOOL, enable_v2)},
    {FIELD("enable-v2-explicit", CONF_BOOL, enable_v2_explicit), .def = "false",
     .help = "enable-v2 is not at its default"},
    {FIELD("enable-grpc-gateway-explicit", CONF_BOOL, enable_grpc_gateway_explicit), .def = "false",
     .help = "enable-grpc-gateway is not at its default"},
    {FIELD("console-explicit", CONF_BOOL, console_explicit), .def = "false",
     .help = "console is not at its default"},
    {FIELD("auth-open-cluster-info", CONF_BOOL, auth_open_cluster_info), .reloadable = true},
    {FIELD("experimental-stop-grpc-service-on-defrag", CONF_BOOL, stop_grpc_on_defrag)},
    {FIELD("feature-gates", CONF_STRING, feature_gates)},
    {FIELD("metrics", CONF_STRING, metrics)},
    {FIELD("metrics-client-san-verification", CONF_BOOL, verifies_scrapers)},
    CONF_END,
};
