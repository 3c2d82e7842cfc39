/*
 * Lock and Campaign, which may wait for longer than any member lives. The proxy takes the steps of
 * etcd's concurrency package itself: it puts the client's key into the queue once, and then waits by
 * reads and a watch, which any member can serve. So the client keeps its place.
 *
 * Sending the whole call to the next member would be unsafe: the first member deletes the key when it
 * notices that its call has ended, possibly after the second one has granted the lock.
 */
#ifndef CONCLAVE_PROXYD_LOCK_WAITER_H
#define CONCLAVE_PROXYD_LOCK_WAITER_H

#include "proxyd/streams/local_call.h"

extern const struct local_service lock_service, campaign_service;

/* At the daemon's end: keys that are still to be withdrawn stay until their leases end. */
void lock_waiters_abandon(struct proxyd *p);

#endif
