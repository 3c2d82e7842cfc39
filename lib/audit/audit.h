/*
 * Where records go: to the audit log if it is on, and some of them to the ordinary log in any case.
 * One per server; for the loop thread.
 *
 * A strict log syncs its file, and keeps every line of a request that may have changed something.
 * Its server bounds the queue: it refuses such requests while audit_is_overloaded, and acknowledges
 * one only after audit_wait.
 */
#ifndef CONCLAVE_AUDIT_AUDIT_H
#define CONCLAVE_AUDIT_AUDIT_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/containers/list.h"

struct audit;
struct audit_effects;
struct audit_record;
struct buf;
struct loop;

struct audit *audit_new(struct loop *loop);
/* Turns the audit log on if `setting`, the value of audit-log, says so. Both strings are borrowed.
 * Returns 0, or a negative errno after logging it. */
int audit_start(struct audit *a, const char *setting, const char *server_name, bool is_strict);
void audit_free(struct audit *a); /* writes what is queued */

bool audit_is_on(const struct audit *a);
/* Whether a request of that API can change nothing without a user. Both are false at first. */
void audit_set_needs_user(struct audit *a, bool of_v3, bool of_v2);
void audit_write(struct audit *a, const struct audit_record *record);
bool audit_is_overloaded(const struct audit *a); /* it is strict, and failing or far behind */
bool audit_must_wait(const struct audit *a);     /* it is strict, and has unwritten lines */

struct audit_waiter;
typedef void (*audit_waiter_cb)(struct audit_waiter *waiter, bool is_written);
struct audit_waiter { /* all private */
    struct list node;
    uint64_t position, deadline_ms;
    audit_waiter_cb done;
};
/* Only if audit_must_wait. Calls `done` when all lines so far are written, or after ten seconds. */
void audit_wait(struct audit *a, struct audit_waiter *waiter, audit_waiter_cb done);
void audit_wait_cancel(struct audit_waiter *waiter);

/* Memory for the record that is being made, so that none is allocated for it. The text is empty. */
struct audit_effects *audit_scratch_effects(struct audit *a);
struct buf *audit_scratch_text(struct audit *a);
/* Holds the proto_lease_end of a revocation until its call ends. */
struct buf *audit_last_revocation(struct audit *a);
void audit_put_metrics(const struct audit *a, struct buf *out);

#endif
