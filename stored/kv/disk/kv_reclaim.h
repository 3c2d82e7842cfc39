/*
 * Erases garbage from the engine: compacted versions, and batch records before the checkpoint.
 *
 * A round chooses the extents with the largest share of garbage, and erases run after run of them.
 * The caller does what kv_reclaim_need asks for, and has the engine merge the erased ranges. All
 * functions are for outside of a turn.
 */
#ifndef CONCLAVE_STORED_KV_RECLAIM_H
#define CONCLAVE_STORED_KV_RECLAIM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct kv;

enum kv_reclaim_goal {
    KV_RECLAIM_BUDGET, /* only if there is more garbage than the size of the files allows */
    KV_RECLAIM_CHEAP,  /* also extents that are mostly garbage */
    KV_RECLAIM_ALL,    /* all of it, except a few batch records without values or password hashes */
};

enum kv_reclaim_need {
    KV_RECLAIM_DONE,
    KV_RECLAIM_STEP,       /* call kv_reclaim_step */
    KV_RECLAIM_WAIT,       /* until the engine has written, or has ended a job or a merge */
    KV_RECLAIM_SYNC,       /* the engine must sync what it has written */
    KV_RECLAIM_CHECKPOINT, /* one of the present state must be put in place */
};

/* Begins a round, unless the goal is met; then it returns false. No round may be running. */
bool kv_reclaim_begin(struct kv *kv, enum kv_reclaim_goal goal);
enum kv_reclaim_need kv_reclaim_need(const struct kv *kv);
/* Looks at up to max_records. Returns 0 or a negative errno. */
int kv_reclaim_step(struct kv *kv, size_t max_records);
/* While the engine merges, a round scans ahead, but erases nothing. */
void kv_reclaim_set_merging(struct kv *kv, bool is_merging);
/* Whether the next scans give way to clients, as a long job does (engine_pace.h). */
void kv_reclaim_set_paced(struct kv *kv, bool is_paced);
/* Whether new views must leave all garbage erasable, because a round of KV_RECLAIM_ALL is coming. */
void kv_reclaim_forbid_holds(struct kv *kv, bool forbids);
/* Drops a running scan, before the engine's jobs are finished. */
void kv_reclaim_cancel(struct kv *kv);

/* Gets ranges of engine keys in ascending order, both ends inclusive. They are borrowed. */
typedef void (*kv_range_visitor)(void *user, struct bytes from, struct bytes to,
                                 uint64_t stored_bytes);
/* What was erased in the ranges that have not been taken yet. */
uint64_t kv_reclaim_unmerged_bytes(const struct kv *kv);
/* Whether the engine has written their deletes, without which a merge frees nothing. */
bool kv_reclaim_is_written(const struct kv *kv);
/* The ranges with deletes that the engine has not been told to merge; they are forgotten. After
 * the first round of KV_RECLAIM_ALL in a reopened store, those are all ranges. */
void kv_reclaim_take_erased(struct kv *kv, kv_range_visitor visit, void *user);
/* Ranges that cover all keys, each with the bytes that its records take uncompressed. */
void kv_reclaim_visit_all(const struct kv *kv, kv_range_visitor visit, void *user);

struct kv_reclaim_stats {
    uint64_t stored_bytes;    /* of all records in the engine, and the checkpoint */
    uint64_t garbage_bytes;   /* of those */
    uint64_t viewed_bytes;    /* of that: what has to wait for a snapshot or a hash */
    uint64_t cheap_bytes;     /* of the rest: in extents that are mostly garbage */
    uint64_t reclaimed_bytes; /* erased by this process */
};
struct kv_reclaim_stats kv_reclaim_stats(const struct kv *kv);

#endif
