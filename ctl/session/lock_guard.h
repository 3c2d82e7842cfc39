/*
 * A process that kills a process group at a deadline, or when conclavectl dies. conclavectl cannot
 * promise that itself: it may be paused, killed, or blocked in a name lookup.
 */
#ifndef CONCLAVE_CTL_LOCK_GUARD_H
#define CONCLAVE_CTL_LOCK_GUARD_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

struct lock_guard {
    pid_t pid;
    int fd;
};

/* Starts a guard that has no group yet. Dies if it cannot. */
void lock_guard_start(struct lock_guard *g);
/* Replaces the deadline, a time of ctl_lease_clock_ns. False: the guard is gone. */
bool lock_guard_set(struct lock_guard *g, pid_t group, uint64_t deadline_ns);
/* Ends the guard. Returns whether it has killed the group. */
bool lock_guard_stop(struct lock_guard *g);

#endif
