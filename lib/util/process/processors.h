/*
 * How much of the machine's processors this process may use: what its affinity mask allows
 * (cpuset included), and no more than the quota of its control group and of the groups around it.
 * A container with two processors of sixty-four has the latter, so counting those of the machine
 * tells nothing.
 */
#ifndef CONCLAVE_UTIL_PROCESSORS_H
#define CONCLAVE_UTIL_PROCESSORS_H

#include <stdint.h>

enum { PROCESSORS_NO_QUOTA = UINT32_MAX >> 1 };

/* In thousandths of a processor, at least 1. Reads some files of the kernel, so a quota that is
 * changed counts from the next call on. */
uint32_t processors_usable(void);

/* Of it, the quotas: cgroup v2 cpu.max, v1 cpu.cfs_quota_us. `root` is in front of every path: ""
 * unless in tests. */
uint32_t processors_quota(const char *root);

#endif
