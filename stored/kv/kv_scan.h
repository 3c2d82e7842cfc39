/*
 * Reads all stored versions in revision order without making the loop wait.
 *
 * One step of LevelDB's iterator passes over any number of deleted records, and after a compaction
 * that takes seconds. So a job of the engine moves the iterator, one chunk ahead of the reader.
 */
#ifndef CONCLAVE_STORED_KV_SCAN_H
#define CONCLAVE_STORED_KV_SCAN_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct kv_engine;
struct kv_scan;

struct kv_scanned {
    int64_t main;
    uint32_t sub;
    struct bytes record; /* borrowed until the next call */
};

/* The engine must have written the versions up to `revision`. Those that a compaction removes
 * during the scan may be left out. */
struct kv_scan *kv_scan_new(struct kv_engine *engine, int64_t revision);
/* Does not wait for the job. Accepts NULL. */
void kv_scan_free(struct kv_scan *scan);
/* Returns 1 with a version, 0 at the end, -EAGAIN while it waits, or the engine's negative errno. */
int kv_scan_next(struct kv_scan *scan, struct kv_scanned *ret);
/* Whether nothing can be read until the engine's job has ended. */
bool kv_scan_waits(const struct kv_scan *scan);

#endif
