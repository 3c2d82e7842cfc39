/*
 * A host that changes between spare and member: its settings and its data directory in each role.
 *
 *   ROLE_PROXY --added by the leader--> ROLE_LEARNER --promoted--> ROLE_MEMBER
 *   proxy/                              proxy/, member/            member/
 *      ^-----------------removed-------------'--------------------------'
 *
 * The directories tell the role after a crash. The data of a former member moves to
 * replaced-member/, where it takes the place of an earlier one.
 */
#ifndef CONCLAVE_SUPERVISOR_STANDBY_H
#define CONCLAVE_SUPERVISOR_STANDBY_H

#include "supervisor/daemons.h"

struct datadir;
struct settings;

/* At a start: a member that was replaced is a spare, although its settings are a member's. */
void standby_recall(struct settings *s);

/* Prepares the next role, once the daemons that it lacks have ended. `cluster` has the form of
 * initial-cluster. Returns 0, or a negative errno that was logged. */
int standby_enter(struct settings *s, struct datadir *d, enum host_role role, const char *cluster);

#endif
