/*
 * A health check: a shell command that is run again and again. Each run has a process group of its
 * own, so that a timeout also ends what the shell has started.
 */
#ifndef CONCLAVE_CTL_CTL_HEALTH_H
#define CONCLAVE_CTL_CTL_HEALTH_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

struct loop;
struct ctl_health;

struct ctl_health_args {
    const char *key; /* for messages; borrowed, as is the command */
    const char *command;
    uint64_t interval_ms, timeout_ms;
};

struct ctl_health *ctl_health_new(struct loop *loop, const struct ctl_health_args *args);
/* Kills a check that is running. Accepts NULL. */
void ctl_health_free(struct ctl_health *h);
/* The owner collects all children, and passes each on with its wait status. */
void ctl_health_child_exited(struct ctl_health *h, pid_t pid, int status);
/* The last result; false before the first. */
bool ctl_health_is_passing(const struct ctl_health *h);

#endif
