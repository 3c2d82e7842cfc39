/* Maps the names of settings to the fields of struct stored_conf. */
#include "stored/stored_conf.h"

#include "lib/conf/conf.h"

#define FIELD(name, type, member) CONF_FIELD(struct stored_conf, name, type, member)

/* Names with and without "experimental-" are one setting: etcd renamed them in 3.6. */
const struct conf_field stored_conf_fields[] = {
    {FIELD("data-dir", CONF_STRING, data_dir)},
    {FIELD("quota-backend-bytes", CONF_I64, quota_backend_bytes)},
    {FIELD("quota-auto-compaction", CONF_BOOL, quota_auto_compaction), .reloadable = true},
    {FIELD("read-stall-timeout", CONF_DURATION, read_stall_ns), .reloadable = true},
    {FIELD("compaction-batch-limit", CONF_I64, compaction_batch_limit), .reloadable = true},
    {FIELD("experimental-compaction-batch-limit", CONF_I64, compaction_batch_limit),
     .reloadable = true},
    {FIELD("compaction-sleep-interval", CONF_DURATION, compaction_sleep_ns), .reloadable = true},
    {FIELD("experimental-compaction-sleep-interval", CONF_DURATION, compaction_sleep_ns),
     .reloadable = true},
    {FIELD("value-cache-bytes", CONF_U64, value_cache_bytes)},
    {FIELD("gateway-count", CONF_U64, gateway_count), .min = 1, .max = STORED_GATEWAYS_MAX},
    {FIELD("unsafe-no-fsync", CONF_BOOL, unsafe_no_fsync)},
    {FIELD("checkpoint-interval", CONF_DURATION, checkpoint_interval_ns), .reloadable = true},
    {FIELD("checkpoint-entries", CONF_U64, checkpoint_entries), .min = 1, .reloadable = true},
    {FIELD("scrub-interval", CONF_DURATION, scrub_interval_ns)},
    {FIELD("watch-stall-timeout", CONF_DURATION, watch_stall_ns)},
    {FIELD("warning-apply-duration", CONF_DURATION, slow_apply_ns)},
    {FIELD("offsite-status", CONF_STRING, offsite_status)},
    {FIELD("audit-log", CONF_STRING, audit_log)},
    {FIELD("auth-token", CONF_STRING, auth_token)},
    {FIELD("auth-token-ttl", CONF_U64, auth_token_ttl_s), .max = UINT32_MAX},
    {FIELD("bcrypt-cost", CONF_U64, bcrypt_cost), .max = UINT32_MAX},
    {FIELD("auto-compaction-mode", CONF_STRING, auto_compaction_mode)},
    {FIELD("auto-compaction-retention", CONF_STRING, auto_compaction_retention)},
    CONF_END,
};

uint64_t stored_conf_quota_bytes(const struct stored_conf *conf)
{
    if (conf->quota_backend_bytes < 0)
        return 0;
    return conf->quota_backend_bytes > 0 ? (uint64_t)conf->quota_backend_bytes : 2ULL << 30;
}
