/*
 * Replays the entries of a search, to find what a line does not say itself: whether a deleted range
 * had a wanted key, and which keys a lease had if its last line does not list them.
 */
#ifndef CONCLAVE_CTL_AUDIT_REPLAY_H
#define CONCLAVE_CTL_AUDIT_REPLAY_H

#include "ctl/audit/entries.h"

/* Why a change may not have touched a wanted key. */
enum uncertainty {
    UNCERTAIN_NONE,
    UNCERTAIN_RESULT,
    UNCERTAIN_CUT,
    UNCERTAIN_OMITTED,
    UNCERTAIN_EXISTENCE,
    UNCERTAIN_LEASE,
};

typedef void (*replay_visitor)(void *user, const struct entry *e, const struct change *c,
                               enum uncertainty uncertainty);

/* Visits the changes within the limits of the sorted entries. `gaps` is from coverage_gaps.
 * Returns how many leases ended there that may have had further wanted keys. */
uint64_t replay(const struct entries *all, struct bytes gaps, replay_visitor visit, void *user);

#endif
