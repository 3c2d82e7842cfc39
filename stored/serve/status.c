/*
 * Collects the figures of the other objects. A metric has etcd's name where etcd has one, and
 * begins with conclave_stored_ otherwise. gatewayd makes further metrics of the status.
 */
#include "stored/serve/status.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/datadir/member_files.h"
#include "lib/metrics/setting_info.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/server/limits.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/apply/apply.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/apply/kv_offsite.h"
#include "stored/kv/apply/store_alarms.h"
#include "stored/lease/lease_service.h"
#include "stored/state/state.h"
#include "stored/state/stored_dir.h"
#include "stored/stored_conf.h"
#include "stored/transfer/transfer.h"
#include "stored/upkeep/compact.h"
#include "stored/upkeep/defragment.h"
#include "stored/upkeep/reclaim.h"
#include "stored/upkeep/scrub.h"
#include "stored/upkeep/space.h"
#include "stored/serve/v2_service.h"
#include "stored/watch/watch_service.h"

struct stored_status {
    struct stored_status_args args;
};

static struct kv *kv_of(const struct stored_status *status)
{
    return stored_state_kv(status->args.state);
}

static void put_engine(struct stored_status *status, struct buf *b)
{
    /* LevelDB lacks two of the steps of a commit in bbolt. */
    static const struct metrics_histogram none = {.first_ns = 1000000, .buckets = 14};
    struct engine_leveldb_stats engine;

    engine_leveldb_get_stats(stored_state_engine(status->args.state), &engine);
    metrics_whole_histogram(b, "etcd_disk_backend_commit_duration_seconds",
                            "The latency distributions of commit called by backend.",
                            &engine.syncs);
    metrics_whole_histogram(b, "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
                            "Always empty: LevelDB does not rebalance.", &none);
    metrics_whole_histogram(b, "etcd_debugging_disk_backend_commit_spill_duration_seconds",
                            "Always empty: LevelDB does not spill.", &none);
    metrics_whole_histogram(b, "etcd_debugging_disk_backend_commit_write_duration_seconds",
                            "The latency distributions of writes to the backend.", &engine.writes);
    metrics_u64(b, "conclave_stored_disk_bytes", "gauge",
                "Size of the keyspace's files, which the quota does not count.", engine.disk_bytes);
    metrics_u64(
        b, "conclave_stored_kept_keyspaces", "gauge",
        "Number of former keyspaces in member/db.kept-*. They stay until the operator deletes them.",
        member_count_kept(stored_state_dir(status->args.state)->path, DATA_DB_KEPT));
    metrics_u64(b, "conclave_stored_engine_level0_files", "gauge",
                "LevelDB files at level 0, which wait for LevelDB's own compaction.",
                engine.level0_files);
    metrics_u64(b, "conclave_stored_engine_memory_bytes", "gauge",
                "Memory that LevelDB reports as in use.", engine.memory_bytes);
    metrics_u64(b, "conclave_stored_engine_queued_bytes", "gauge",
                "Bytes that wait to be written to LevelDB.", engine.queued_bytes);
    metrics_seconds(
        b, "conclave_stored_job_throttled_seconds_total", "counter",
        "Time that snapshots, hashes, checkpoints and scrubs have waited for their rate limit or for a worker.",
        (double)engine.job_wait_ns / 1e9);
}

static void put_settings(const struct stored_conf *c, const char *jwt_key, struct buf *b)
{
    static const char family[] = "conclave_stored_setting_info";
    uint64_t quota = stored_conf_quota_bytes(c);

    setting_info_family(b, family);
    setting_info(b, family, "auto-compaction-mode", "%s", c->auto_compaction_mode);
    setting_info(b, family, "auto-compaction-retention", "%s", c->auto_compaction_retention);
    setting_info(b, family, "quota-backend-bytes", "%" PRId64, quota != 0 ? (int64_t)quota : -1);
    setting_info(b, family, "quota-auto-compaction", c->quota_auto_compaction ? "true" : "false");
    /* The rest of the value has the paths of keys. */
    setting_info(b, family, "auth-token", "%.*s", (int)strcspn(c->auth_token, ","), c->auth_token);
    if (jwt_key != NULL)
        setting_info(b, family, SETTING_INFO_JWT_KEY, "%s", jwt_key);
}

void stored_status_metrics(struct stored_status *status, uint64_t open_reads, const char *jwt_key,
                           struct buf *b)
{
    struct stored_defragment_stats defragment = stored_defragment_stats(status->args.defragment);
    struct quota_usage usage = stored_space_usage(status->args.space);
    struct kv_stats kv;

    kv_get_stats(kv_of(status), &kv);
    put_engine(status, b);
    put_settings(status->args.conf, jwt_key, b);
    metrics_whole_histogram(b, "etcd_disk_backend_defrag_duration_seconds",
                            "The latency distribution of backend defragmentation.",
                            defragment.rounds);
    metrics_whole_histogram(b, "etcd_disk_backend_snapshot_duration_seconds",
                            "The latency distribution of backend snapshots.",
                            stored_transfer_send_times(status->args.transfer));
    metrics_u64(b, "etcd_disk_defrag_inflight", "gauge",
                "Whether or not defrag is active on the member. 1 means active, 0 means not.",
                defragment.has_callers);
    stored_apply_metrics(status->args.apply, b);
    stored_compact_metrics(status->args.compact, b, &kv);
    stored_reclaim_metrics(status->args.reclaim, b);
    stored_scrub_metrics(status->args.scrub, b);
    stored_transfer_metrics(status->args.transfer, b);
    stored_leases_metrics(status->args.leases, b, &kv);
    stored_watch_metrics(status->args.watch, b);
    stored_v2_metrics(status->args.v2, b);
    metrics_u64(b, "etcd_debugging_auth_revision", "gauge", "The current revision of auth store.",
                kv_auth_store(kv_of(status))->revision);
    metrics_u64(b, "etcd_debugging_mvcc_total_put_size_in_bytes", "gauge",
                "The total size of put kv pairs seen by this member.", kv.put_bytes);
    metrics_u64(b, "etcd_mvcc_db_open_read_transactions", "gauge",
                "Open reads whose response is being sent in parts.",
                open_reads + stored_transfer_is_sending(status->args.transfer));
    metrics_u64(b, "conclave_offsite_expected", "gauge",
                "1 if the cluster has had off-host backups, and nobody has switched them off.",
                kv_offsite_is_expected(kv_of(status)));
    metrics_u64(
        b, "conclave_stored_history_bytes", "gauge",
        "Bytes of older versions of keys. They count toward the quota, and a compaction can free them.",
        usage.used - usage.live);
    metrics_u64(b, "conclave_stored_cache_hits_total", "counter",
                "Values found in the value cache.", kv.cache_hits);
    metrics_u64(b, "conclave_stored_cache_misses_total", "counter",
                "Values that were not in the value cache, and were read from LevelDB.",
                kv.cache_misses);
    metrics_u64(b, "conclave_stored_compacting", "gauge",
                "1 while history is being removed in the background.", kv.kv_compacting);
    metrics_u64(b, "etcd_server_slow_apply_total", "counter",
                "The total number of slow apply requests (likely overloaded from slow disk).",
                stored_apply_slow_turns(status->args.apply));
    limits_put_metrics(b, LIMIT_SCOPE_STORED);
    metrics_process(b, "stored");
}

void stored_status_encode(struct stored_status *status, struct buf *out)
{
    CLEANUP(buf_fini) struct buf alarms = BUF_INIT;
    struct engine_leveldb_stats engine;
    struct quota_usage usage = stored_space_usage(status->args.space);
    struct kv_state state;
    struct kv_stats stats;

    engine_leveldb_get_stats(stored_state_engine(status->args.state), &engine);
    kv_get_state(kv_of(status), &state);
    kv_get_stats(kv_of(status), &stats);
    store_alarms_encode_raised(kv_alarms(kv_of(status)), &alarms);
    proto_store_status_encode(
        out, &(struct proto_store_status){
                 .revision = state.revision,
                 .compact_revision = state.compact_revision,
                 .applied_index = state.applied_index,
                 .durable_index = kv_durable_index(kv_of(status)),
                 /* LevelDB compresses, but etcd's clients rely on dbSize >= dbSizeInUse. */
                 .db_bytes = MAX(engine.disk_bytes, usage.used),
                 .db_bytes_in_use = usage.used,
                 .quota_bytes = usage.quota,
                 .history_bytes = usage.used - usage.live,
                 .compacts_early = status->args.conf->quota_auto_compaction,
                 .key_count = stats.key_count,
                 .lease_count = stats.lease_count,
                 .chain_hash = state.chain_hash,
                 .put_total = stats.put_total,
                 .delete_total = stats.delete_total,
                 .txn_total = stats.txn_total,
                 .range_total = stats.range_total,
                 .write_batch_count = engine.writes.count,
                 .write_batch_ns_sum = engine.writes.sum_ns,
                 .cache_bytes = stats.cache_bytes + stats.unwritten_bytes,
                 .index_bytes = stats.index_bytes,
                 .cluster_version = kv_etcd_version(kv_of(status)),
                 .downgrade = kv_downgrade(kv_of(status)),
                 .alarms = buf_bytes(&alarms),
             });
}

struct stored_status *stored_status_new(const struct stored_status_args *args)
{
    struct stored_status *status = xcalloc(1, sizeof(*status));

    status->args = *args;
    return status;
}

void stored_status_free(struct stored_status *status)
{
    free(status);
}
