/*
 * A host that changes between spare and member: its settings and its data directory in each role.
 *
 *   ROLE_PROXY --added by the leader--> ROLE_LEARNER --promoted--> ROLE_MEMBER
 *   proxy/                              proxy/, member/            member/
 *      ^-----------------removed-------------'--------------------------'
 *
 * The directories tell the role after a crash. The data of a former member moves to
 * replaced-member/, where it takes the place of an earlier one. A learner may have received nothing,
 * so its data moves to former-learner/ instead, and stays until the host is called again. An earlier
 * directory with files that a repair has left gets a number instead of being deleted.
 */
#ifndef CONCLAVE_SUPERVISOR_STANDBY_H
#define CONCLAVE_SUPERVISOR_STANDBY_H

#include "supervisor/children/daemons.h"

struct datadir;
struct settings;

/* At a start: a member that was replaced is a spare, although its settings are a member's. */
void standby_recall(struct settings *s);

/* A call is a member id, a blank and the members. True: this spare has not followed that id yet. A
 * member that lags behind may repeat an earlier call at any time. */
bool standby_call_is_new(const struct datadir *d, const char *call);

/* A second call completes one that a crash has cut short. Returns 0 or a negative errno, and may set
 * *ret_why (free()). */
int standby_set_data_aside(struct datadir *d, char **ret_why);

/* Prepares the next role, once the daemons that it lacks have ended. `cluster` has the form of
 * initial-cluster; for a learner it is the call. Returns 0, or a negative errno that was logged. */
int standby_enter(struct settings *s, struct datadir *d, enum host_role role, const char *cluster);

#endif
