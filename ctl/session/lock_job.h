/*
 * The command of `lock`: a process group that ends before the lock's lease can have
 * expired, and soon after the lock's key is deleted.
 */
#ifndef CONCLAVE_CTL_LOCK_JOB_H
#define CONCLAVE_CTL_LOCK_JOB_H

#include "ctl/session/ctl_session.h"

struct lock_job_args {
    const char *const *argv, *const *env;
    size_t env_count;
    uint64_t grace_ns; /* from SIGTERM to SIGKILL; at most half of the lease's TTL */
};

/* As ctl_run, but sets *ret_is_lost if the command was stopped or not started for that reason. The
 * reason has then been printed, and the result means nothing. */
int lock_job_run(struct ctl *c, struct ctl_session *s, struct place_watch *watch,
                 const struct lock_job_args *args, bool *ret_is_lost, char **ret_error);

#endif
