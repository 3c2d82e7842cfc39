/* Resolves a revision or a time (lib/cli/moment.h) against the cluster's history and clock. */
#ifndef CONCLAVE_CTL_CTL_MOMENT_H
#define CONCLAVE_CTL_CTL_MOMENT_H

#include "ctl/ctl.h"
#include "lib/etcd/history.pb-c.h"

/* The response of Times (ctl_answer_free), or NULL if no endpoint has that method. With
 * `retries` it outlasts an election, for a command that has begun. */
Conclavepb__TimesResponse *ctl_moment_times(struct ctl *c, const Conclavepb__TimesRequest *request,
                                            bool retries);

/*
 * The revision that `text` names, or that was current at that time. Prints what was understood on
 * standard error. Dies if the text is invalid or the time has no known revision, and then names
 * `remedy` (may be NULL) for history that is gone. Reading at the revision can still fail.
 */
int64_t ctl_moment_resolve(struct ctl *c, const char *text, const char *remedy);

/* The first revision at or after the moment, or 1 if that is before all known times. */
int64_t ctl_moment_resolve_start(struct ctl *c, const char *text);

#endif
