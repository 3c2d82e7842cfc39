/*
 * The rules for whether a membership change may be tried now. As etcd's strict-reconfig-check, they
 * refuse a change that could cost the cluster its quorum, and a member counts only as far as its
 * state allows. They also refuse to promote a learner that is far behind, to remove the last
 * intact keyspace, and a removal that allows a fork. The leader asks them before it makes an entry;
 * raftd_members_check decides again when the entry is executed.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_RECONFIG_H
#define CONCLAVE_RAFTD_MEMBERS_RECONFIG_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/proto/entry.h"
#include "lib/proto/member_state.h"

struct raftd_members;

/* The leader's view of its cluster. */
struct reconfig_view {
    const struct raftd_members *members;
    uint64_t self;
    bool strict; /* --strict-reconfig-check */
    /* The leader does not respond at its updated peer URLs, and so counts as down, as a follower would. */
    bool self_is_at_former_url;
    uint64_t learners_max;
    uint64_t leader_match;
    /* A member is `seen` if it is reachable now, and `connected` if it has been so for 5 s.
     * Neither is asked about the leader itself. */
    bool (*connected)(void *user, uint64_t id);
    bool (*seen)(void *user, uint64_t id);
    /* Asked about the leader, and about members that are seen. */
    enum member_state (*state)(void *user, uint64_t id);
    /* Returns false for a member that is not in the configuration. */
    bool (*match)(void *user, uint64_t id, uint64_t *ret_index);
    /* The version of the newest table that a member is known to have. NULL: forks are allowed. */
    uint64_t (*known_version)(void *user, uint64_t id);
    /* The member that last became a voter, and the version of that table. 0: unknown. */
    uint64_t newest_voter, newest_voter_version;
    void *user;
};

/* 0; OUT_MEMBER_NOT_ENOUGH_STARTED, OUT_UNHEALTHY, OUT_LEARNER_NOT_READY; then those of
 * raftd_members_check; then OUT_TOO_MANY_LEARNERS. The order is etcd's. */
int reconfig_check(const struct reconfig_view *v, const struct proto_conf_change *c);
/* Returns 0, unless removed members could form a quorum with an absent voter after the removal of `id`.
 * It then returns the one that is furthest behind, and reconfig_check refuses with OUT_UNHEALTHY. */
uint64_t reconfig_find_fork_risk(const struct reconfig_view *v, uint64_t id);
/* The reason and the remedy, for the log. `is_removable`: the removal of `absent` has no such risk. */
char *reconfig_describe_fork_risk(uint64_t absent, bool is_removable);

#endif
