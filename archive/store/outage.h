/*
 * How long a command waits for a bucket that throttles or has gone away. The state belongs to the
 * process, because a command downloads through several stores and threads. The service does not wait.
 *
 * Only a server that has responded as a bucket is waited for, so a wrong endpoint fails quickly.
 */
#ifndef CONCLAVE_ARCHIVE_STORE_OUTAGE_H
#define CONCLAVE_ARCHIVE_STORE_OUTAGE_H

#include <stdbool.h>
#include <stdint.h>

/* Before any thread starts: a request is repeated for up to `timeout_ms`, with notes to `note_fd`. */
void outage_set_timeout(uint64_t timeout_ms, int note_fd);

void outage_record_contact(void);
bool outage_is_awaited(void);
/* For a request that has been failing since the monotonic `start_ms`, now with `why`: returns how
 * much of `wait_ms` it may pause before its next attempt, or 0 to give up. */
uint64_t outage_grant_pause(uint64_t start_ms, uint64_t wait_ms, const char *why);

#endif
