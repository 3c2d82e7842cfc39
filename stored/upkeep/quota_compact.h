/* quota-auto-compaction: compacts history when the quota nears, and clears NOSPACE alarms. */
#ifndef CONCLAVE_STORED_UPKEEP_QUOTA_COMPACT_H
#define CONCLAVE_STORED_UPKEEP_QUOTA_COMPACT_H

struct loop;
struct stored_conf;
struct stored_quota_compact;
struct stored_raftd;
struct stored_space;
struct stored_state;
struct stored_turn;

/* Everything here is borrowed and outlives the object. */
struct stored_quota_compact_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_raftd *raftd;
    struct stored_space *space;
};

struct stored_quota_compact *stored_quota_compact_new(const struct stored_quota_compact_args *args);
void stored_quota_compact_free(struct stored_quota_compact *qc);

/* Runs in each turn, after entries were applied and history was removed. */
void stored_quota_compact_work(struct stored_quota_compact *qc);

#endif
