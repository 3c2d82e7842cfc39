/*
 * Keeps the writes of a plan from raising NOSPACE, which would stop the writes of all clients.
 *
 * A plan must leave a reserve of 2% of the quota, or of its own size if that is less. It is written in
 * steps of at most that reserve, or of one key, and the usage is read before each. So no step fills
 * the keyspace, unless others take the reserve too during that step.
 */
#ifndef CONCLAVE_CTL_QUOTA_BUDGET_H
#define CONCLAVE_CTL_QUOTA_BUDGET_H

#include "ctl/changes/guarded_writer.h"
#include "ctl/requests/store_usage.h"

/* What writes add, in bytes. */
struct footprint {
    int64_t records; /* in Conclave */
    int64_t pages;   /* in etcd */
};

/* Starts zeroed. Callers may read `usage`, and set its `stated_quota`. */
struct quota_budget {
    struct store_usage usage;
    struct footprint total, rest;
    int64_t replaced_bytes; /* that the puts turn into history */
    int64_t peak_bytes;     /* the most by which live data has yet to grow, as far as it is known */
    int64_t largest_bytes;  /* that a server demands for one put */
    int64_t step_bytes;     /* left of this step */
    int64_t unseen_bytes;   /* written, but perhaps not yet part of etcd's size */
};

/* Plans a change. `present` is what it replaces, or NULL. */
void quota_budget_add(struct quota_budget *b, const struct guarded_change *change,
                      const struct key_value *present);
/* Begins a step, while no write is in flight. Returns what store_usage_update does. */
char *quota_budget_measure(struct quota_budget *b, struct ctl *c, int64_t revision);
bool quota_budget_step_has(const struct quota_budget *b, const struct guarded_change *change);
void quota_budget_spend(struct quota_budget *b, const struct guarded_change *change);

/* These concern the rest of the plan, by the last measurement. */
int64_t quota_budget_missing_bytes(const struct quota_budget *b);
/* NULL if it can be written, or else the cause and the remedies (free()). */
char *quota_budget_refusal(const struct quota_budget *b);
/* The use of the quota afterwards if nothing is compacted, or 0 without a known limit. */
double quota_budget_percent(const struct quota_budget *b);

#endif
