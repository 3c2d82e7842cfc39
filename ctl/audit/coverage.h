/*
 * The revisions that a set of audit logs accounts for. Every revision of the v3 API has a line at
 * some member, so a gap shows a missing log, file or line, whatever the cause.
 */
#ifndef CONCLAVE_CTL_AUDIT_COVERAGE_H
#define CONCLAVE_CTL_AUDIT_COVERAGE_H

#include "lib/util/buf.h"
#include "lib/util/containers/omap.h"

struct coverage_gap {
    int64_t first, last;
};

/* Zero it before its first use. It takes two bytes per revision. */
struct coverage {
    struct omap pages;
    int64_t first, last; /* 0 while it is empty */
    int64_t conflict;    /* a revision that two different writes claim, or 0 */
};

/* Copies of a line have the same `identity`. */
void coverage_add(struct coverage *c, int64_t revision, uint64_t identity);
/* Appends a struct coverage_gap for each gap below c->last, in ascending order. */
void coverage_gaps(const struct coverage *c, struct buf *ret);
void coverage_fini(struct coverage *c);

#endif
