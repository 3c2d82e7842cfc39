/*
 * The rules by which a leader with auto-membership makes the member table equal to the wanted list.
 * They are a pure function of both, of the applications, and of the leader's view of each member.
 *
 *   an applicant is listed -> remove its former self -> add it as a learner -> promote it
 *   a member is not listed, and stays away -> remove it
 *
 * If an absent member forbids a removal (reconfig.h), that one is removed first. It joins again when it
 * returns, and a replacement thus needs only a quorum.
 *
 * No member is removed while it takes part. A list that is wrong or outdated on one leader therefore
 * costs no running member, and the lists need not change everywhere at once.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_ENROLLMENT_H
#define CONCLAVE_RAFTD_MEMBERS_ENROLLMENT_H

#include <stddef.h>
#include <stdint.h>
#include "lib/proto/entry.h"
#include "raftd/core/raft.h"
#include "raftd/members/replacement.h"

struct boot_cluster;
struct boot_member;

enum { ENROLLMENT_STEPS_MAX = 2 * RAFT_MEMBERS_MAX };

struct enrollment_view {
    const struct raftd_members *members;
    const struct boot_cluster *wanted;
    const uint64_t *applicants; /* by place in `wanted`: the ID that applies there, or 0 */
    uint64_t unlisted_ms;       /* how long an unlisted member has to be away; not 0 */
    struct replacement_health (*health)(void *user, uint64_t id);
    uint64_t (*find_fork_risk)(void *user, uint64_t id); /* as in reconfig.h */
    void *user;
};

struct enrollment_step {
    enum proto_conf_op op;
    uint64_t id;
    const struct boot_member *place; /* NULL: the member is removed because it has none */
    uint64_t hindered; /* Unless 0, it is removed because its absence forbids this one's removal. */
};

/* Lists the steps that are due, in the order in which to try them, and returns their number. One may
 * have to wait for another, as the rules on absent members decide. */
size_t enrollment_list_steps(const struct enrollment_view *view,
                             struct enrollment_step ret[ENROLLMENT_STEPS_MAX]);

#endif
