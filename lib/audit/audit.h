/*
 * Where records go: to the audit log if it is on, and some of them to the ordinary log in any case.
 * One per server; for the loop thread.
 */
#ifndef CONCLAVE_AUDIT_AUDIT_H
#define CONCLAVE_AUDIT_AUDIT_H

#include <stdbool.h>

struct audit;
struct audit_effects;
struct audit_record;
struct buf;
struct loop;

struct audit *audit_new(struct loop *loop);
/* Turns the audit log on if `setting`, the value of audit-log, says so. Both strings are borrowed.
 * Returns 0, or a negative errno after logging it. */
int audit_start(struct audit *a, const char *setting, const char *server_name);
void audit_free(struct audit *a); /* writes what is queued */

bool audit_is_on(const struct audit *a);
void audit_write(struct audit *a, const struct audit_record *record);
/* Memory for the record that is being made, so that none is allocated for it. The text is empty. */
struct audit_effects *audit_scratch_effects(struct audit *a);
struct buf *audit_scratch_text(struct audit *a);
/* Holds the proto_lease_end of a revocation until its call ends. */
struct buf *audit_last_revocation(struct audit *a);
void audit_put_metrics(const struct audit *a, struct buf *out);

#endif
