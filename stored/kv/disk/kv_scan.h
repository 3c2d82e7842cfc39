/*
 * Reads a part of the engine's log in order without making the loop wait, and sums the hashes of
 * its versions (kv_extent.h).
 *
 * One step of LevelDB's iterator passes over any number of deleted records, which can take seconds.
 * So a job of the engine moves the iterator, one chunk ahead of the reader.
 */
#ifndef CONCLAVE_STORED_KV_SCAN_H
#define CONCLAVE_STORED_KV_SCAN_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "stored/kv/disk/kv_extent.h"

struct engine_pace;
struct kv_engine;
struct kv_scan;

enum kv_scan_detail {
    KV_SCAN_KEYS,    /* versions with their keys alone, and batch records without their content */
    KV_SCAN_NOTHING, /* only the digest is checked */
};

struct kv_scan_args {
    struct kv_engine *engine;
    struct kv_position after, last;
    enum kv_scan_detail detail;
    uint64_t digest;          /* that the versions must have */
    struct engine_pace *pace; /* borrowed until the scan is freed; NULL: there are no pauses */
};

struct kv_scanned {
    int64_t main;
    uint64_t index; /* of a batch record */
    uint64_t hash;
    uint32_t sub, size;
    bool is_batch, is_delete;
    struct bytes data; /* the key; borrowed until the next call */
};

/* The scan sees what the engine has written by now. */
struct kv_scan *kv_scan_new(const struct kv_scan_args *args);
/* Does not wait for the job. Accepts NULL. */
void kv_scan_free(struct kv_scan *scan);
/* Returns 1 with a record, -EAGAIN while it waits, 0 at the end, or another negative errno. A wrong
 * digest is reported as corruption and ends the scan with an error, so nothing may rely on the
 * records before the end. */
int kv_scan_next(struct kv_scan *scan, struct kv_scanned *ret);
/* The `data` of up to `max` of the next records, as far as they have been read. Returns how many. */
size_t kv_scan_peek(const struct kv_scan *scan, struct bytes *ret, size_t max);
/* Whether nothing can be read until the engine's job has ended. */
bool kv_scan_waits(const struct kv_scan *scan);

/* Has a job pass over the log after this position, so that the next reader finds it in memory. */
void kv_scan_warm(struct kv_engine *engine, struct kv_position after);

#endif
