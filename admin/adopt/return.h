/*
 * The way back that keeps the writes: every host restores the same last state into etcd's directory.
 *
 *   check and rehearse -> ready -> export -> set etcd's old files aside -> install -> ADOPT_RETURN
 *   \------ Conclave serves -----/\- frozen -/\------------ the state is final ------------/
 *
 * The hosts agree through Conclave's log (stored/kv/apply/kv_freeze.h), and no host leads. Until the state
 * is final, a host has only added files of its own, and any failure cancels the return for all. From
 * then on, each ready host has all that it needs on its disk, and finishes without the others.
 *
 * The progress is a->way_back, while a->step stays ADOPT_DONE. return_state.h names its states, and
 * return_next.h decides on each action.
 */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_H

#include <stdbool.h>
#include "admin/adopt/steps.h"

struct adoption;

struct return_request {
    enum adopt_wait wait;
    bool is_dry;
    const char *from; /* The last state as another host exported it, or "". */
};

/* Begins or continues, and prints the result. The caller holds the host's lock. */
int return_continue(struct adoption *a, const struct return_request *request);

#endif
