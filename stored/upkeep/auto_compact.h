/* Automatic compaction of history (auto-compaction-mode). */
#ifndef CONCLAVE_STORED_UPKEEP_AUTO_COMPACT_H
#define CONCLAVE_STORED_UPKEEP_AUTO_COMPACT_H

struct loop;
struct stored_auto_compact;
struct stored_conf;
struct stored_raftd;
struct stored_state;
struct stored_times;
struct stored_turn;

/* Everything here is borrowed and outlives the object. */
struct stored_auto_compact_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_raftd *raftd;
    struct stored_times *times;
};

struct stored_auto_compact *stored_auto_compact_new(const struct stored_auto_compact_args *args);
void stored_auto_compact_free(struct stored_auto_compact *ac);

/* Returns 0, or a logged -EINVAL for bad settings. */
int stored_auto_compact_start(struct stored_auto_compact *ac);

#endif
