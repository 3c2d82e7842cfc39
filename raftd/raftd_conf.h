/* The settings of raftd, and the fixed limits that several of its objects share. */
#ifndef CONCLAVE_RAFTD_CONF_H
#define CONCLAVE_RAFTD_CONF_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/conf/conf.h"
#include "raftd/peer/peer_tls.h"

enum {
    RAFTD_GATEWAYS_MAX = 64,
    RAFTD_READIES_MAX = 64, /* readies whose write is under way */
};

struct raftd_conf {
    char *data_dir, *wal_dir;
    char *initial_cluster, *initial_cluster_state, *initial_cluster_token;
    bool list_from_block;    /* initial_cluster comes from a cluster block */
    char *bootstrap_refusal; /* the error of a bootstrap; "": it is allowed */
    bool records_bootstrap;  /* The host would refuse a second one. */
    char *initial_advertise_peer_urls, *advertise_client_urls, *listen_peer_urls;
    uint64_t heartbeat_ms, election_ms;
    uint64_t snapshot_count, snapshot_catchup_entries;
    bool pre_vote, initial_election_tick_advance, force_new_cluster, unsafe_no_fsync;
    uint64_t max_request_bytes, gateway_count;
    struct peer_tls_conf tls;
    bool strict_reconfig_check;
    uint64_t max_learners;
    uint64_t leader_priority;
    uint64_t replace_after_ns; /* 0: never */
    bool standby;
    bool auto_membership;
    bool force_persists;  /* force_new_cluster is not just for this start. */
    char *wanted_members; /* initial-cluster as it is now */
    char *bootstrap_until, *bootstrap_configmap, *bootstrap_snapshot, *root_password_file;
    uint64_t bcrypt_cost;
    char *cluster_name, *standby_hosts; /* members/admission.h */
    bool initial_corrupt_check;
    uint64_t corrupt_check_ns;  /* 0: never */
    uint64_t scrub_interval_ns; /* 0: never */
};

extern const struct conf_field raftd_conf_fields[];

/* Returns 0, or -EINVAL after logging the reason. */
int raftd_conf_check(const struct raftd_conf *c);

#endif
