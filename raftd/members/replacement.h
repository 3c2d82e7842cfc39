/*
 * The rules by which a leader replaces a lost member with a spare. They are a pure function of the
 * member table and of the leader's view of each member.
 *
 *   a voter is lost -> add a learner, its successor -> remove the voter -> promote the successor
 *
 * The lost voter leaves before its successor votes, so no step needs more running members for a
 * quorum than the step before it.
 *
 * A successor's id is derived from the id of the member that it replaces. The member table alone
 * thus tells a new leader how far a replacement has come, learners that an operator added are never
 * touched, and the entries are ordinary membership changes.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_REPLACEMENT_H
#define CONCLAVE_RAFTD_MEMBERS_REPLACEMENT_H

#include <stdbool.h>
#include <stdint.h>

struct raftd_member;
struct raftd_members;

enum {
    /* Every attempt uses up an id, which the member table keeps for good. */
    REPLACEMENT_ATTEMPTS_MAX = 64,
    /* A spare needs a moment to hear of its turn and to start, however short replace-after is. */
    REPLACEMENT_START_MS = 20000,
};

struct replacement_health {
    uint64_t away_ms; /* how long this leader has missed the member; 0: the member is there */
    bool caught_up;
};

struct replacement_view {
    const struct raftd_members *members;
    uint64_t after_ms; /* replace-after; 0: no member counts as lost */
    struct replacement_health (*health)(void *user, uint64_t id);
    /* Whether the removal of that voter would allow a fork (reconfig.h). May be NULL. */
    bool (*risks_fork)(void *user, uint64_t id);
    void *user;
};

enum replacement_action {
    REPLACEMENT_WAIT,
    REPLACEMENT_ADD,      /* the successor, as a learner on a spare */
    REPLACEMENT_REMOVE,   /* the lost member */
    REPLACEMENT_PROMOTE,  /* the successor */
    REPLACEMENT_CALL_OFF, /* remove the successor: the lost member is back */
    REPLACEMENT_DROP,     /* remove the successor: it does not answer either */
    REPLACEMENT_GIVE_UP,  /* all attempts are used up */
    REPLACEMENT_HOLD,     /* the removal of the lost member would allow a fork */
};

struct replacement_step {
    enum replacement_action action;
    uint64_t lost, successor;
    unsigned int attempt; /* of REPLACEMENT_ADD, from 0 */
};

struct replacement_step replacement_next(const struct replacement_view *view);
uint64_t replacement_successor_id(uint64_t lost, unsigned int attempt);
/* Whether a successor of this member, or of its successor, was added and not removed as a learner. */
bool replacement_has_successor(const struct raftd_members *members, uint64_t id);

#endif
