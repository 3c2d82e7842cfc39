/*
 * The states of one host on the way back that keeps the writes, and the moves between them.
 *
 *   NONE <-> READY <-> EXPORTED -> DECIDED -> SET_ASIDE -> INSTALLED
 *     ^        ^          ^           ^
 *     |        v          v           |
 *     +------- C A N C E L I N G -----+
 *
 * With --from, a host also goes from NONE to EXPORTED. The record does not store the state's name.
 * adoption_return_state derives it from the record's fields, which all releases share.
 */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_STATE_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_STATE_H

#include <stdbool.h>

enum return_state {
    RETURN_NONE,      /* No way back has begun on this host. */
    RETURN_READY,     /* The rehearsal has passed, and the host waits for writes to pause. */
    RETURN_EXPORTED,  /* etcd's new files are complete, so other hosts may count on this one. */
    RETURN_CANCELING, /* This host has failed, and has yet to tell the cluster. */
    RETURN_DECIDED,   /* The last state is final, and other hosts may run etcd already. */
    RETURN_SET_ASIDE, /* etcd's old files are in their subdirectory. */
    RETURN_INSTALLED, /* etcd's new files are in place, and only etcd's start remains. */
};

/* Whether a record in the state `from` may be saved in the state `to`. Staying is always allowed. */
bool return_may_move(enum return_state from, enum return_state to);
/* Whether the host has to finish the way back, whatever happens. */
bool return_is_decided(enum return_state state);

#endif
