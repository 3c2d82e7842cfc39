/* The settings of stored. A reload changes the values in place. */
#ifndef CONCLAVE_STORED_STORED_CONF_H
#define CONCLAVE_STORED_STORED_CONF_H

#include <stdbool.h>
#include <stdint.h>

#include "lib/conf/conf.h"

enum { STORED_GATEWAYS_MAX = 64 };

struct stored_conf {
    char *data_dir, *offsite_status;
    int64_t quota_backend_bytes;
    bool quota_auto_compaction;
    uint64_t read_stall_ns; /* 0: never */
    int64_t compaction_batch_limit;
    uint64_t compaction_sleep_ns;
    uint64_t value_cache_bytes;
    uint64_t gateway_count;
    bool unsafe_no_fsync;
    uint64_t checkpoint_interval_ns;
    uint64_t checkpoint_entries;
    uint64_t scrub_interval_ns; /* 0: never */
    uint64_t watch_stall_ns;    /* 0: never */
    char *auto_compaction_mode, *auto_compaction_retention;
    char *audit_log;  /* lib/audit/target.h; NULL: off */
    char *auth_token; /* "simple" or "jwt,..." */
    uint64_t auth_token_ttl_s;
    uint64_t bcrypt_cost;
    uint64_t slow_apply_ns; /* 0: no warning */
};

/* 0: no limit. */
uint64_t stored_conf_quota_bytes(const struct stored_conf *conf);

extern const struct conf_field stored_conf_fields[];

#endif
