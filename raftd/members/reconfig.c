/* Checks a membership change as a pure function of the leader's view. */
#include "raftd/members/reconfig.h"

#include <inttypes.h>
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/util/sim_bug.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/table.h"

/* A member has started if it has published its name. A running member counts too, because its
 * name reaches this table a moment after it begins to serve clients. */
static bool is_started(const struct reconfig_view *v, const struct raftd_member *m)
{
    return m->name[0] != '\0' || m->id == v->self || v->seen(v->user, m->id);
}

struct count {
    size_t voters, started;
};

static struct count count_voters(const struct reconfig_view *v, uint64_t except)
{
    const struct raftd_members *m = v->members;
    struct count n = {0};

    for (size_t i = 0; i < m->count; i++) {
        if (!raftd_member_is_voter(&m->list[i]) || m->list[i].id == except)
            continue;
        n.voters++;
        n.started += is_started(v, &m->list[i]);
    }
    return n;
}

static bool has_quorum(struct count n)
{
    return n.started >= n.voters / 2 + 1;
}

static enum member_counts counts_of(const struct reconfig_view *v, uint64_t id)
{
    if (id == v->self ? v->self_is_at_former_url : !v->seen(v->user, id))
        return MEMBER_COUNTS_NOT;
    return SIM_BUG(REPAIRING_COUNTS) ? MEMBER_COUNTS_FULLY
                                     : member_rules(v->state(v->user, id))->counts;
}

/* The voters other than `except` that count at least so much. With `steady`, only those that have
 * been connected for a while. */
static size_t count_able(const struct reconfig_view *v, uint64_t except, enum member_counts least,
                         bool steady)
{
    size_t able = 0;

    for (size_t i = 0; i < v->members->count; i++) {
        const struct raftd_member *m = &v->members->list[i];

        able += raftd_member_is_voter(m) && m->id != except && counts_of(v, m->id) >= least &&
                (!steady || m->id == v->self || v->connected(v->user, m->id));
    }
    return able;
}

/* The voters that have started and are connected must be a quorum of the enlarged cluster. A learner
 * counts towards its size, as in etcd. A single member is exempt, or it could never grow. */
static int may_add(const struct reconfig_view *v, bool as_learner)
{
    struct count n = count_voters(v, 0);
    size_t voters = n.voters, connected = count_able(v, 0, MEMBER_COUNTS_FOR_NOW, true);

    n.voters++;
    if (!as_learner && !(n.started == 1 && n.voters == 2) && !has_quorum(n))
        return OUT_MEMBER_NOT_ENOUGH_STARTED;
    return voters == 1 || connected > (voters + 1) / 2 ? 0 : OUT_UNHEALTHY;
}

/* The remaining voters must have a quorum that has started and is healthy. If the member is not
 * healthy itself, removing it is the remedy, and the others need only be able to vote. */
static int may_remove(const struct reconfig_view *v, uint64_t id)
{
    const struct raftd_member *m = raftd_members_find(v->members, id);
    struct count rest = count_voters(v, id);
    size_t able;

    if (m != NULL && !m->removed && m->is_learner)
        return 0;
    if (!has_quorum(rest))
        return OUT_MEMBER_NOT_ENOUGH_STARTED;
    if (m == NULL || m->removed)
        return 0;
    able = counts_of(v, id) >= MEMBER_COUNTS_FOR_NOW
               ? count_able(v, id, counts_of(v, id), true)
               : count_able(v, id, MEMBER_COUNTS_AS_VOTE, false);
    return able > rest.voters / 2 && count_able(v, id, MEMBER_COUNTS_FOR_NOW, false) != 0
               ? 0
               : OUT_UNHEALTHY;
}

static bool is_absent_voter(const struct reconfig_view *v, const struct raftd_member *m)
{
    return raftd_member_is_voter(m) && m->id != v->self && counts_of(v, m->id) == MEMBER_COUNTS_NOT;
}

/* The voters that could return without anything later than the table of that version. */
static uint64_t count_gone(const struct reconfig_view *v, uint64_t leaving, uint64_t version)
{
    const struct raftd_member *end = v->members->list + v->members->count;
    uint64_t gone = 0;

    for (const struct raftd_member *m = v->members->list; m != end; m++)
        gone += m->id == leaving || (m->removed && !m->is_learner) ||
                (is_absent_voter(v, m) && v->known_version(v->user, m->id) <= version);
    return gone;
}

/* A removal does nothing to the tables from before the member voted. Later checks cannot tell that, and
 * count it against them. Two voters with such tables could then be in each other's way. */
static uint64_t first_affected_version(const struct reconfig_view *v, uint64_t leaving)
{
    const struct raftd_member *end = v->members->list + v->members->count;
    size_t absent = 0;

    for (const struct raftd_member *m = v->members->list; m != end; m++)
        absent += m->id != leaving && is_absent_voter(v, m);
    return leaving == v->newest_voter && absent == 1 ? v->newest_voter_version : 0;
}

/* A table with V voters and R removed ones has the version V + 2R, so those that are gone are a quorum
 * of it if their number less R is above V / 2. Between the versions of two absent voters, that number
 * stays the same. A lower version never makes a removal pass, so outdated notes are safe. */
uint64_t reconfig_find_fork_risk(const struct reconfig_view *v, uint64_t id)
{
    const struct raftd_member *leaving = raftd_members_find(v->members, id);
    const struct raftd_member *end = v->members->list + v->members->count;
    uint64_t oldest = 0;
    bool is_risky = false;

    if (!v->strict || v->known_version == NULL || leaving == NULL ||
        !raftd_member_is_voter(leaving))
        return 0;
    for (const struct raftd_member *m = v->members->list; m != end; m++) {
        uint64_t version, affected;

        if (m == leaving || !is_absent_voter(v, m))
            continue;
        version = v->known_version(v->user, m->id);
        affected = MAX(version, first_affected_version(v, id));
        is_risky |= 2 * count_gone(v, id, affected) > affected;
        if (oldest == 0 || version < v->known_version(v->user, oldest))
            oldest = m->id;
    }
    return is_risky ? oldest : 0;
}

char *reconfig_describe_fork_risk(uint64_t absent, bool is_removable)
{
    return xasprintf(
        "removed members with old data could then form a second cluster with the absent member "
        "%" PRIx64 ". %s",
        absent,
        is_removable ? "Bring that one back or remove it first"
                     : "That one cannot be removed first either, because several absent members "
                       "may have missed changes. Bring one of them back. To accept the risk, give "
                       "the members strict-reconfig-check=false, or use conclave remove with "
                       "--ignore-absent");
}

/* No setting allows this: a repair needs a source. */
static bool removes_last_keyspace(const struct reconfig_view *v, uint64_t id)
{
    size_t rest = 0;

    for (size_t i = 0; i < v->members->count; i++) {
        const struct raftd_member *m = &v->members->list[i];

        if (!raftd_member_is_voter(m) || m->id == id)
            continue;
        if (!member_is_under_repair(v->state(v->user, m->id)) || SIM_BUG(REPAIRING_COUNTS))
            return false;
        rest++;
    }
    return rest != 0;
}

static int may_promote(const struct reconfig_view *v, uint64_t id)
{
    const struct raftd_member *m = raftd_members_find(v->members, id);
    struct count n = count_voters(v, 0);
    uint64_t match;

    /* As in etcd, the learner needs nine tenths of the log. */
    if (v->match(v->user, id, &match) && (double)match < (double)v->leader_match * 0.9)
        return OUT_LEARNER_NOT_READY;
    n.voters++;
    n.started++;
    if (v->strict && !has_quorum(n))
        return OUT_MEMBER_NOT_ENOUGH_STARTED;
    if (!v->strict || m == NULL || m->removed || !m->is_learner)
        return 0;
    if (counts_of(v, id) != MEMBER_COUNTS_FULLY)
        return OUT_LEARNER_NOT_READY;
    return count_able(v, 0, MEMBER_COUNTS_FOR_NOW, false) + 1 > n.voters / 2 ? 0 : OUT_UNHEALTHY;
}

static int check_strict(const struct reconfig_view *v, const struct proto_conf_change *c)
{
    int out;

    switch (c->op) {
    case PROTO_CONF_ADD_VOTER:
    case PROTO_CONF_ADD_LEARNER:
        return v->strict ? may_add(v, c->op == PROTO_CONF_ADD_LEARNER) : 0;
    case PROTO_CONF_REMOVE:
        if (removes_last_keyspace(v, c->member.id))
            return OUT_UNHEALTHY;
        out = v->strict ? may_remove(v, c->member.id) : 0;
        return out == 0 && reconfig_find_fork_risk(v, c->member.id) != 0 ? OUT_UNHEALTHY : out;
    case PROTO_CONF_PROMOTE:
        return may_promote(v, c->member.id);
    case PROTO_CONF_UPDATE:
        break;
    }
    return 0;
}

static bool is_learner_too_many(const struct reconfig_view *v)
{
    size_t learners = 0;

    for (size_t i = 0; i < v->members->count; i++)
        learners += !v->members->list[i].removed && v->members->list[i].is_learner;
    return learners >= v->learners_max;
}

int reconfig_check(const struct reconfig_view *v, const struct proto_conf_change *c)
{
    int out = check_strict(v, c);

    if (out == 0)
        out = raftd_members_check(v->members, c);
    if (out == 0 && c->op == PROTO_CONF_ADD_LEARNER && is_learner_too_many(v))
        out = OUT_TOO_MANY_LEARNERS;
    return out;
}
