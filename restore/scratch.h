/* The directory in which a member is built, which a run that fails must not leave behind. */
#ifndef CONCLAVE_RESTORE_SCRATCH_H
#define CONCLAVE_RESTORE_SCRATCH_H

/* Continues in a child process, which must not have started a thread yet. The parent waits for it,
 * removes `dir` if it has failed or was interrupted, and ends as the child did. Returns 0 in the
 * child, or a negative errno if there is none. */
int scratch_guard(const char *dir);

#endif
