/*
 * Lets a process give up rights that it never needs, so that a fault in it does less harm.
 * lib/sandbox/README.md says what each daemon gives up.
 *
 * A restriction lasts for the life of the process. It binds the calling thread and all threads that
 * start later, so call these functions before the first thread starts. Both return 0, or a negative
 * errno if the system does not offer the mechanism; the process can then go on without it.
 */
#ifndef CONCLAVE_SANDBOX_SANDBOX_H
#define CONCLAVE_SANDBOX_SANDBOX_H

#include <stddef.h>

/* Makes it fail with EPERM to start a program, or to open any socket but a Unix socket. */
int sandbox_forbid_network_and_programs(void);

/* Makes it fail with EACCES to open a file for writing, or to create, rename or remove one. Open
 * descriptors keep working. An exception is a file, or a directory with the files below it; a path
 * that does not exist is ignored. */
int sandbox_forbid_file_writes(char *const *exceptions, size_t exception_count);

#endif
