/* Tells a process that is slow from one that stands still, without any help from that process. */
#ifndef CONCLAVE_SUPERVISOR_ACTIVITY_H
#define CONCLAVE_SUPERVISOR_ACTIVITY_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

/* Whether the process has used no CPU time since the last call, which set *cpu_ns, and none of its
 * threads waits for a processor or a disk. False if the kernel does not tell. */
bool activity_has_ceased(pid_t pid, uint64_t *cpu_ns);

#endif
