/*
 * Predicts how many bytes a compaction frees, for each revision that it could be made at. It walks
 * the index in slices while entries are applied, and reads nothing from the engine. A forecast
 * refers to no part of the keyspace between its steps.
 */
#ifndef CONCLAVE_STORED_KV_FORECAST_H
#define CONCLAVE_STORED_KV_FORECAST_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct kv;
struct kv_forecast;

/* The part of kv_stats.record_bytes that no compaction frees. It may be up to 1% too high. */
uint64_t kv_live_bytes(const struct kv *kv);

/* Covers the revisions from the compact revision to the current one. */
struct kv_forecast *kv_forecast_new(const struct kv *kv);
void kv_forecast_free(struct kv_forecast *f);
/* Visits about max_versions versions. Returns whether there are more. */
bool kv_forecast_step(struct kv_forecast *f, const struct kv *kv, size_t max_versions);
/* The lowest revision that frees `bytes`, or else all that can be freed; 0 if nothing can. It is
 * rounded up by at most 1/4096 of the covered revisions. */
int64_t kv_forecast_revision(const struct kv_forecast *f, uint64_t bytes);

#endif
