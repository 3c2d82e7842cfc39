/*
 * Postpones the freeing of another process's memory.
 *
 * An exiting process closes its sockets only after the kernel has freed its memory, which takes
 * time in proportion to its size. While a hold lasts, it exits at once. Its mapped files stay open,
 * with their flock() locks.
 */
#ifndef CONCLAVE_ADMIN_ADOPT_MEMORY_HOLD_H
#define CONCLAVE_ADMIN_ADOPT_MEMORY_HOLD_H

#include <sys/types.h>

struct memory_hold;

/* Has no effect on the process while it runs. Returns 0 or a negative errno. */
int memory_hold_new(pid_t pid, struct memory_hold **ret);
/* Returns when the memory has been freed, if the process has exited. Accepts NULL. */
void memory_hold_free(struct memory_hold *h);

#endif
