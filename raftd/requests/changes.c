/* Gives the rules the leader's view of its members, and appends the changes that pass. */
#include "raftd/requests/changes.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/members/reconfig.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/requests/role.h"
#include "raftd/self.h"
#include "raftd/state/states.h"
#include "raftd/state/successor.h"

enum { HEALTH_INTERVAL_MS = 5000 }; /* as in etcd */

struct changes {
    struct changes_args args;
    raft_term handover_term;      /* in which this leader tried to hand over before its removal */
    uint64_t handover_ms;         /* when it did; 0: never */
    uint64_t leaving_id;          /* the member of the newest removal that it has appended */
    struct raft_proposed removal; /* that entry */
    uint64_t goal_index;   /* of the empty entry that was appended when the waiting change came */
    uint64_t goal_ms;      /* when it came; 0: none waits */
    uint64_t goal_member;  /* its subject */
    uint64_t goal_removes; /* the member that it removes, or 0 */
};

struct changes *changes_new(const struct changes_args *args)
{
    struct changes *ch = xcalloc(1, sizeof(*ch));

    ch->args = *args;
    return ch;
}

void changes_free(struct changes *ch)
{
    free(ch);
}

/* ---- the leader's view ---- */

/* A member is alive if it has been connected for since_ms and was heard from lately. An open but
 * silent connection does not count, and neither does a member that came back without its log. */
static bool is_alive(const struct changes *ch, uint64_t id, uint64_t since_ms)
{
    uint64_t now = self_now_ms(ch->args.self);
    struct peer_stats stats;

    return !peer_logs_refuses(ch->args.logs, id) && peers_get_stats(ch->args.peers, id, &stats) &&
           stats.up && stats.up_since_ms != 0 && stats.last_seen_ms != 0 &&
           now - stats.up_since_ms >= since_ms &&
           now - stats.last_seen_ms < 2 * ch->args.self->conf->election_ms;
}

static bool connected(void *user, uint64_t id)
{
    const struct changes *ch = user;

    return is_alive(ch, id, HEALTH_INTERVAL_MS);
}

static bool seen(void *user, uint64_t id)
{
    return is_alive(user, id, 0);
}

static enum member_state state_of(void *user, uint64_t id)
{
    const struct changes *ch = user;

    return states_of(ch->args.states, id).state;
}

static bool match(void *user, uint64_t id, uint64_t *ret_index)
{
    const struct changes *ch = user;
    struct raft_progress progress;

    if (!raft_get_progress(consensus_raft(ch->args.consensus), id, &progress))
        return false;
    *ret_index = progress.match_index;
    return true;
}

/* A member whose disk or process has just begun to hang still reports a good state, so one
 * that lacks the entry counts for nothing. The member to be removed gets the benefit of the doubt,
 * because the rules for an unhealthy one are laxer. */
static enum member_state proven_state_of(void *user, uint64_t id)
{
    const struct changes *ch = user;
    uint64_t index = consensus_status(ch->args.consensus)->stored_index;

    if (id == ch->goal_removes || (id != ch->args.self->member_id && !match(user, id, &index)))
        return state_of(user, id);
    return index < ch->goal_index ? MEMBER_STARTING : state_of(user, id);
}

static bool append_probe(struct changes *ch)
{
    struct raft_proposed probe;

    if (raft_propose(consensus_raft(ch->args.consensus), RAFT_ENTRY_NORMAL, BYTES_EMPTY, &probe) !=
        0)
        return false;
    ch->goal_index = probe.index;
    consensus_arm(ch->args.consensus);
    return true;
}

/* Returns -EAGAIN until the members that the change relies on have stored an entry that was appended
 * after it came. An empty one serves for that, as the log may be idle. */
static int check_change(struct changes *ch, const struct proto_conf_change *c)
{
    struct reconfig_view view = {.members = ch->args.members,
                                 .self = ch->args.self->member_id,
                                 .strict = ch->args.self->conf->strict_reconfig_check,
                                 .learners_max = ch->args.self->conf->max_learners,
                                 .leader_match = consensus_status(ch->args.consensus)->stored_index,
                                 .connected = connected,
                                 .seen = seen,
                                 .state = state_of,
                                 .match = match,
                                 .user = ch};
    uint64_t now_ms = self_now_ms(ch->args.self);
    bool is_new = ch->goal_ms == 0 || now_ms - ch->goal_ms > ch->args.self->request_timeout_ms;
    int out;

    if (!is_new) /* In a short log, the empty entry alone would make a learner count as behind. */
        view.leader_match = MIN(view.leader_match, ch->goal_index - 1);
    out = reconfig_check(&view, c);
    if (out == 0) {
        if (is_new)
            ch->goal_index = UINT64_MAX;
        ch->goal_removes = c->op == PROTO_CONF_REMOVE ? c->member.id : 0;
        view.state = proven_state_of;
        if (reconfig_check(&view, c) != 0) {
            if (is_new && append_probe(ch)) {
                ch->goal_ms = now_ms;
                ch->goal_member = c->member.id;
            }
            return -EAGAIN;
        }
    }
    if (out == 0 || c->member.id == ch->goal_member) /* Refusing another does not restart it. */
        ch->goal_ms = 0;
    return out;
}

/* ---- appending ---- */

static int check_conf(struct changes *ch, struct bytes payload, struct proto_conf_change *ret)
{
    struct proto_payload decoded;

    if (proto_payload_decode(payload, &decoded) != 0 ||
        proto_conf_change_decode(decoded.body, ret) != 0)
        return OUT_MALFORMED;
    return check_change(ch, ret);
}

/* A leader that applied its own removal would never learn the fate of its clients' later writes, so
 * its successor removes it. If that transfer fails, it removes itself. A successor of an older
 * release might not tell it that the removal is committed. */
static bool hand_over(struct changes *ch)
{
    struct raft *raft = consensus_raft(ch->args.consensus);
    struct successor_candidate list[RAFT_MEMBERS_MAX];
    size_t count = 0;
    uint64_t best;

    if (ch->handover_term == raft_get_term(raft))
        return false;
    ch->handover_term = raft_get_term(raft);
    for (size_t i = 0, all = states_list_candidates(ch->args.states, raft, list); i < all; i++)
        if (peers_knows_handover(ch->args.peers, list[i].id))
            list[count++] = list[i];
    best = successor_best(list, count, states_recent_index(ch->args.states));
    if (best == 0 || raft_transfer_leader(raft, best) != 0)
        return false;
    ch->handover_ms = self_now_ms(ch->args.self);
    consensus_arm(ch->args.consensus);
    return true;
}

bool changes_has_handed_over(const struct changes *ch)
{
    return ch->handover_ms != 0 &&
           self_now_ms(ch->args.self) - ch->handover_ms < ch->args.self->request_timeout_ms;
}

int changes_append(struct changes *ch, struct bytes payload, bool is_repeated)
{
    struct raft *raft = consensus_raft(ch->args.consensus);
    struct proto_conf_change change;
    struct raft_proposed place;
    int out = raft_conf_change_allowed(raft);

    if (out == OUT_UNHEALTHY || out == OUT_LEADER_CHANGED)
        return -EAGAIN; /* Another change, or a transfer of leadership, is under way. */
    if (out == 0)
        out = check_conf(ch, payload, &change);
    if (out != 0)
        return out;
    if (change.op == PROTO_CONF_REMOVE && change.member.id == ch->args.self->member_id &&
        is_repeated && hand_over(ch))
        return -EAGAIN;
    if (!role_withdraw_grant(ch->args.role))
        return -EAGAIN;
    out = raft_propose(raft, RAFT_ENTRY_CONF, payload, &place);
    if (out == 0 && change.op == PROTO_CONF_REMOVE) {
        ch->leaving_id = change.member.id;
        ch->removal = place;
    }
    return out;
}

bool changes_member_is_leaving(const struct changes *ch, uint64_t id)
{
    const struct raft *raft = consensus_raft(ch->args.consensus);
    const struct raftd_member *m = raftd_members_find(ch->args.members, id);

    if (m != NULL && m->removed)
        return true;
    return id == ch->leaving_id && raft_get_term(raft) == ch->removal.term &&
           consensus_status(ch->args.consensus)->conf_index < ch->removal.index;
}

bool changes_member_is_there(void *user, uint64_t id)
{
    const struct changes *ch = user;

    return id == ch->args.self->member_id || is_alive(ch, id, 0);
}

bool changes_append_own(void *user, const struct proto_conf_change *change)
{
    struct changes *ch = user;
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct proto_payload payload = {.kind = PROTO_KIND_CONF_CHANGE,
                                    .origin_member = ch->args.self->member_id};
    struct raft_proposed place;

    /* The members that seem to be there must be able to carry on without the one that is lost. */
    if (change->op == PROTO_CONF_REMOVE &&
        (raft_conf_change_allowed(consensus_raft(ch->args.consensus)) != 0 ||
         check_change(ch, change) != 0))
        return false;
    if (raftd_members_check(ch->args.members, change) != 0 || !role_withdraw_grant(ch->args.role))
        return false;
    proto_conf_change_encode(&body, change);
    payload.body = buf_bytes(&body);
    proto_payload_encode(&b, &payload);
    consensus_arm(ch->args.consensus);
    return raft_propose(consensus_raft(ch->args.consensus), RAFT_ENTRY_CONF, buf_bytes(&b),
                        &place) == 0;
}
