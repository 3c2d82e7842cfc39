/*
 * Makes an engine behave as if its records were on a slow disk. Attempts on the loop miss at random,
 * and jobs wait until the test runs them, in any order. A read that would block the loop fails the
 * test. There is one such disk in a process.
 */
#ifndef CONCLAVE_TESTS_SLOW_DISK_H
#define CONCLAVE_TESTS_SLOW_DISK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct kv_engine;

/* So many percent of the attempts miss. With 100, the file system has no RWF_NOWAIT. */
void slow_disk_attach(struct kv_engine *engine, uint64_t seed, unsigned int miss_percent);
/* Runs the jobs that are left. */
void slow_disk_detach(void);
/* Runs one of the waiting jobs. False: there is none. */
bool slow_disk_run_job(void);
size_t slow_disk_job_count(void); /* that have run */

#endif
