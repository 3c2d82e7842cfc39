/*
 * The steps of an adoption and of the way back (record.h has their order).
 *
 * To Raft, moving a member is a restart: its log, term and vote are converted as they are, after
 * etcd has stopped for good. Members of etcd and of Conclave cannot hear each other, which is a
 * partition. So no order of the hosts loses an acknowledged write, even if a host is left out. The
 * wait for the other members only keeps clients from meeting both programs at once.
 *
 * The way back does discard a log and a vote. There the wait keeps a Conclave majority from
 * acknowledging writes after etcd has begun to do so.
 */
#ifndef CONCLAVE_ADMIN_ADOPT_STEPS_H
#define CONCLAVE_ADMIN_ADOPT_STEPS_H

#include <jansson.h>
#include <stdbool.h>

struct adopt_members;
struct adoption;

enum adopt_wait {
    ADOPT_WAIT_IN_UNIT, /* conclave-adopt.service takes over, and the command returns. */
    ADOPT_WAIT_HERE,    /* This process is that unit. */
    ADOPT_WAIT_NOT,
};

/* Takes all steps from a->step on, and prints the result. */
int adopt_continue(struct adoption *a, enum adopt_wait wait);
/* Updates the members that the way back waits for, and fails if there may be unknown ones. */
int adopt_check_members(struct adoption *a, enum adopt_wait wait);
/* For a member without a leader: fails with advice if others are in another cluster. */
int adopt_check_not_left_behind(const struct adoption *a);
/* Whether etcd's data is gone at a step from which Conclave cannot start either. */
bool adopt_is_stranded(const struct adoption *a);
/* Turns an adoption at any step into the way back, and continues with that. */
int adopt_undo(struct adoption *a, enum adopt_wait wait);

/* For return.h: the JSON result; the member's status; keeping it stopped; and the step ADOPT_RETURN. */
json_t *adopt_result(const struct adoption *a, const char *state,
                     const struct adopt_members *pending);
bool adopt_has_leader(const char *socket);
int adopt_kill_conclave(void);
int adopt_finish_undo(const struct adoption *a);

#endif
