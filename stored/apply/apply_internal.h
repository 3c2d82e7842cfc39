/* The state of the object that executes entries, shared with its metrics. */
#ifndef CONCLAVE_STORED_APPLY_APPLY_INTERNAL_H
#define CONCLAVE_STORED_APPLY_APPLY_INTERNAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "lib/flow/rate_limit.h"
#include "lib/log/log_pace.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/entry.h"
#include "lib/util/buf.h"
#include "stored/apply/apply.h"
#include "stored/state/state.h"

struct kv;

struct stored_apply {
    struct stored_apply_args args;
    struct loop_timer *pause_timer;
    struct rate_limit throttle; /* while reclaiming does not keep up */
    struct buf committed;       /* bodies of COMMITTED messages */
    size_t committed_pos;       /* the first entry that is not executed yet */
    bool out_of_order;      /* raftd left a gap; its entries are ignored until it connects again */
    uint64_t unfinished_ns; /* spent on the next entry so far */
    uint64_t slow_applies;  /* counts turns */
    uint64_t own_writes, other_writes, writes_due_ns; /* by origin, in the current period */
    struct log_pace slow_entries;
    struct metrics_histogram applied[PROTO_KIND_MAX + 1][2]; /* by kind and success */
};

static inline struct kv *kv_of(const struct stored_apply *apply)
{
    return stored_state_kv(apply->args.state);
}

/* Counts an executed entry. The kind is 0 for an entry without a payload. */
void apply_note_duration(struct stored_apply *apply, enum proto_kind kind, int outcome,
                         uint64_t took_ns);

#endif
