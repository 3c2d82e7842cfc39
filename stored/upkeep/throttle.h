/*
 * Decides how much writes are slowed down so that reclaiming (reclaim.c) keeps up. LevelDB's one
 * background thread prefers flushes to merges, so writes at full speed would starve them.
 */
#ifndef CONCLAVE_STORED_UPKEEP_THROTTLE_H
#define CONCLAVE_STORED_UPKEEP_THROTTLE_H

#include <stdbool.h>
#include <stdint.h>

struct throttle_peak {
    uint64_t bytes, ms;
};

/* Starts as all zeros. */
struct throttle {
    struct throttle_peak used, kept, put_size;
    uint64_t put_total, put_bytes; /* of the last sample */
    uint64_t stored_bytes_min;     /* since the records exceeded the bound; 0: they do not */
};

struct throttle_sample {
    uint64_t now_ms;
    uint64_t disk_bytes; /* includes the tables that an iterator keeps */
    uint64_t stored_bytes, garbage_bytes, cheap_bytes; /* of kv_reclaim_stats */
    uint64_t used_bytes, put_total, put_bytes;
    bool is_large, is_reclaiming;
};

/* Microseconds for each MiB. Both apply at the same time, so the longer one sets the rate. */
struct throttle_pauses {
    uint64_t engine; /* after it has written */
    /* After entries are applied. That keeps the engine's queue short, in which erasing waits too. */
    uint64_t entries;
};

struct throttle_pauses throttle_update(struct throttle *t, const struct throttle_sample *s);
/* Whether the files of a large store are so far below their bound that reclaiming may take its time. */
bool throttle_has_room(const struct throttle_sample *s);

#endif
