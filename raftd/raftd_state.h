/* Gathers the facts from which this member's state is decided, and acts on the result. */
#ifndef CONCLAVE_RAFTD_STATE_H
#define CONCLAVE_RAFTD_STATE_H

#include <stdbool.h>
#include <stdint.h>
#include "raftd/state/served.h"
#include "raftd/state/standing.h"
#include "raftd/state/successor.h"

struct proto_hello;
struct raftd;

struct raftd_state {
    struct standing_facts facts; /* the newest */
    struct standing standing;
    struct steadiness steadiness;
    struct served served;
    bool is_stopping; /* The supervisor has asked for the hand-over. */
    bool hears_quorum;
    size_t heard_count;               /* of the other voters */
    uint64_t sync_count, sync_ns_sum; /* of the WAL, at the last tick */
    uint64_t synced_ms, sync_ms;      /* when it last completed writes, and how long each took */
    uint64_t leaderless_ticks;
};

/* To be called before the core starts; blocks, and ends the process if it fails. */
void raftd_state_open(struct raftd *r);
void raftd_state_on_hello(struct raftd *r, const struct proto_hello *hello);
/* To be called in each turn, before entries are delivered. */
void raftd_state_before_delivery(struct raftd *r);
/* Returns whether the state has changed. */
bool raftd_state_update(struct raftd *r);
/* Renews the facts that are costly to gather. raftd_state_update has to follow. */
void raftd_state_tick(struct raftd *r);
/* To be called when nothing more is delivered, and the WAL's thread has exited. */
void raftd_state_close(struct raftd *r);

#endif
