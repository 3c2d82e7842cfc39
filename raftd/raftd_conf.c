/* The settings that raftd reads, and the checks that involve more than one of them. */
#include "raftd/raftd_conf.h"

#include <errno.h>
#include <inttypes.h>
#include <stddef.h>
#include <string.h>
#include "lib/log/log.h"

#define FIELD(name, type, member) CONF_FIELD(struct raftd_conf, name, type, member)

const struct conf_field raftd_conf_fields[] = {
    {FIELD("data-dir", CONF_STRING, data_dir)},
    {FIELD("wal-dir", CONF_STRING, wal_dir)},
    {FIELD("initial-cluster", CONF_STRING, initial_cluster)},
    {FIELD("initial-cluster-from-block", CONF_BOOL, list_from_block), .def = "false",
     .help = "initial-cluster comes from a cluster block, and only says where to ask"},
    {FIELD("force-new-cluster-persists", CONF_BOOL, force_persists), .def = "false",
     .help = "force-new-cluster is the operator's setting, so later starts may have it too"},
    {FIELD("bootstrap-refusal", CONF_STRING, bootstrap_refusal), .def = "",
     .help = "why this member may join a cluster, but must not bootstrap one"},
    {FIELD("records-bootstrap", CONF_BOOL, records_bootstrap), .def = "false",
     .help = "the host keeps a record of its member outside the data directory"},
    {FIELD("initial-cluster-state", CONF_STRING, initial_cluster_state)},
    {FIELD("initial-cluster-token", CONF_STRING, initial_cluster_token)},
    {FIELD("initial-advertise-peer-urls", CONF_STRING, initial_advertise_peer_urls)},
    {FIELD("advertise-client-urls", CONF_STRING, advertise_client_urls)},
    {FIELD("listen-peer-urls", CONF_STRING, listen_peer_urls)},
    {FIELD("heartbeat-interval", CONF_U64, heartbeat_ms), .min = 1, .max = 50000},
    {FIELD("election-timeout", CONF_U64, election_ms), .min = 1, .max = 50000},
    {FIELD("snapshot-count", CONF_U64, snapshot_count)},
    {FIELD("snapshot-catchup-entries", CONF_U64, snapshot_catchup_entries)},
    {FIELD("pre-vote", CONF_BOOL, pre_vote)},
    {FIELD("initial-election-tick-advance", CONF_BOOL, initial_election_tick_advance)},
    {FIELD("force-new-cluster", CONF_BOOL, force_new_cluster)},
    {FIELD("unsafe-no-fsync", CONF_BOOL, unsafe_no_fsync)},
    {FIELD("max-request-bytes", CONF_U64, max_request_bytes), .min = 1, .max = 60 << 20},
    {FIELD("gateway-count", CONF_U64, gateway_count), .max = RAFTD_GATEWAYS_MAX},
    {FIELD("peer-cert-file", CONF_STRING, tls.cert_file)},
    {FIELD("peer-key-file", CONF_STRING, tls.key_file)},
    {FIELD("peer-client-cert-file", CONF_STRING, tls.client_cert_file)},
    {FIELD("peer-client-key-file", CONF_STRING, tls.client_key_file)},
    {FIELD("peer-trusted-ca-file", CONF_STRING, tls.ca_file)},
    {FIELD("cluster-trust-dir", CONF_STRING, tls.trust_dir)},
    {FIELD("cluster-securing", CONF_BOOL, tls.securing)},
    {FIELD("peer-crl-file", CONF_STRING, tls.crl_file)},
    {FIELD("peer-client-cert-auth", CONF_BOOL, tls.require_cert)},
    {FIELD("peer-auto-tls", CONF_BOOL, tls.auto_tls)},
    {FIELD("peer-skip-client-san-verification", CONF_BOOL, tls.skip_san)},
    {FIELD("peer-cert-allowed-cn", CONF_STRING, tls.allowed_cn)},
    {FIELD("peer-cert-allowed-hostname", CONF_STRING, tls.allowed_hostname)},
    {FIELD("discovery-srv", CONF_STRING, tls.srv_domain)},
    {FIELD("cipher-suites", CONF_STRING, tls.cipher_suites)},
    {FIELD("tls-min-version", CONF_STRING, tls.min_version)},
    {FIELD("tls-max-version", CONF_STRING, tls.max_version)},
    {FIELD("strict-reconfig-check", CONF_BOOL, strict_reconfig_check)},
    {FIELD("max-learners", CONF_U64, max_learners)},
    {FIELD("leader-priority", CONF_U64, leader_priority), .reloadable = true},
    {FIELD("replace-after", CONF_DURATION, replace_after_ns)},
    {FIELD("standby", CONF_BOOL, standby)},
    {FIELD("auto-membership", CONF_BOOL, auto_membership)},
    {FIELD("wanted-members", CONF_STRING, wanted_members), .def = "", .reloadable = true,
     .help = "with auto-membership, the present value of initial-cluster"},
    {FIELD("bootstrap-until", CONF_STRING, bootstrap_until), .reloadable = true},
    {FIELD("bootstrap-configmap", CONF_STRING, bootstrap_configmap), .reloadable = true},
    {FIELD("bootstrap-snapshot", CONF_STRING, bootstrap_snapshot)},
    {FIELD("root-password-file", CONF_STRING, root_password_file)},
    {FIELD("bcrypt-cost", CONF_U64, bcrypt_cost)},
    {FIELD("cluster-name", CONF_STRING, cluster_name)},
    {FIELD("cluster-spares", CONF_STRING, standby_hosts), .reloadable = true},
    {FIELD("experimental-initial-corrupt-check", CONF_BOOL, initial_corrupt_check)},
    {FIELD("corrupt-check-time", CONF_DURATION, corrupt_check_ns)},
    {FIELD("scrub-interval", CONF_DURATION, scrub_interval_ns)},
    CONF_END,
};

int raftd_conf_check(const struct raftd_conf *c)
{
    if (c->heartbeat_ms * 5 > c->election_ms) {
        log_error("--election-timeout[%" PRIu64 "ms] should be at least as 5 times as "
                  "--heartbeat-interval[%" PRIu64 "ms]",
                  c->election_ms, c->heartbeat_ms);
        return -EINVAL;
    }
    if (strcmp(c->initial_cluster_state, "new") != 0 &&
        strcmp(c->initial_cluster_state, "existing") != 0) {
        log_error("unexpected clusterState \"%s\"", c->initial_cluster_state);
        return -EINVAL;
    }
    return 0;
}
