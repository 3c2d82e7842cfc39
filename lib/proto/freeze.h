/*
 * The agreement on a last state, with which a cluster returns to etcd (stored/kv/apply/kv_freeze.h).
 *
 * Its requests are AlarmRequests, and its state is rows of the alarm table, with types that etcd does
 * not have. So it needs no kind of entry or record of its own. The numbers stay in logs and keyspaces.
 * Every request gets all rows as its response. One that does not fit the state changes nothing.
 * ACTIVATE is accepted only on the admin socket.
 */
#ifndef CONCLAVE_PROTO_FREEZE_H
#define CONCLAVE_PROTO_FREEZE_H

#include <stdbool.h>
#include <stdint.h>

/* "The sender" is the member that received the request; "the number" is the field memberID. */
enum freeze_row {
    /* GET reads the member's own rows, without a quorum, and ACTIVATE reads them through the log.
     * DEACTIVATE cancels everything. Each response has this row. */
    FREEZE_STATE = 0x46520000,
    /* A row for each member whose host is ready. ACTIVATE adds the sender. DEACTIVATE removes the
     * member with that number, and thaws the state. */
    FREEZE_READY,
    /* The number is the index at which the state froze. ACTIVATE needs all members to be ready, or
     * with the number FREEZE_BY_MAJORITY most of them. */
    FREEZE_FROZEN,
    /* A row for each member whose host has the frozen state on disk. ACTIVATE adds the sender, if the
     * number is the freeze_receipt that all others have sent. */
    FREEZE_EXPORTED,
    FREEZE_RECEIPT, /* The number is that receipt. */
    FREEZE_FINAL,   /* Every ready member has exported. Nothing removes this row. */
    /* In responses, the number is a reason why the state cannot be frozen. Requests and stored rows
     * of this type belong to offsite_mark.h. */
    FREEZE_OBSTACLE,
    FREEZE_ROW_END,
};

enum { FREEZE_BY_MAJORITY = 1 };

enum freeze_obstacle {
    FREEZE_OBSTACLE_NONE,
    FREEZE_OBSTACLE_ALARM,
    FREEZE_OBSTACLE_LEARNER,
    FREEZE_OBSTACLE_V2_KEYS,
    FREEZE_OBSTACLE_V2_AUTH,
    FREEZE_OBSTACLE_LONG_NAME, /* of a user or role, for a key of etcd's database */
    /* Only the GET of a 0.4.0 member reports this, for a member that it has not reached yet. */
    FREEZE_OBSTACLE_UNSEEN = 7,
};

static inline bool freeze_is_row(uint32_t type)
{
    return type >= FREEZE_STATE && type < FREEZE_ROW_END;
}

/* Names a snapshot of one freeze, so that a delayed request cannot count for a later one. */
static inline uint64_t freeze_receipt(uint64_t frozen_index, uint32_t digest)
{
    return frozen_index << 32 | digest;
}

#endif
