/* Gives the rules the leader's view of its members, and appends the changes that pass. */
#include "raftd/requests/changes.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/proto/removal.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/members/known_tables.h"
#include "raftd/members/reconfig.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/requests/role.h"
#include "raftd/self.h"
#include "raftd/state/states.h"
#include "raftd/state/successor.h"

enum { HEALTH_INTERVAL_MS = 5000 }; /* as in etcd */

enum { PROOFS_MAX = 8 };

/* The empty entry that was appended when a change came. */
struct proof {
    enum proto_conf_op op;
    uint64_t member;
    struct raft_proposed entry; /* term 0: there is none yet */
    uint64_t began_ms;
};

struct changes {
    struct changes_args args;
    raft_term handover_term;      /* in which this leader tried to hand over before its removal */
    uint64_t handover_ms;         /* when it did; 0: never */
    uint64_t leaving_id;          /* the member of the newest removal that it has appended */
    struct raft_proposed removal; /* that entry */
    uint64_t own_update_index; /* of the newest update of its own peer URLs that it has appended */
    struct proof proofs[PROOFS_MAX]; /* of the changes that wait */
    const struct proof *checked;     /* of the one that is being checked */
    struct log_pace fork_pace;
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

/* After a `member update`, nothing shows yet that the member can be dialed again. */
static bool seen(void *user, uint64_t id)
{
    const struct changes *ch = user;

    return is_alive(ch, id, 0) && !peers_is_at_former_url(ch->args.peers, id);
}

/* Only the others can tell. */
static bool self_is_at_former_url(const struct changes *ch)
{
    for (size_t i = 0; i < ch->args.members->count; i++)
        if (!ch->args.members->list[i].removed &&
            states_of(ch->args.states, ch->args.members->list[i].id).misses_you)
            return true;
    return false;
}

/* Whether a member's last report is too old to tell that. */
static bool is_unaware_of_own_update(const struct changes *ch, uint64_t id)
{
    return ch->own_update_index <= consensus_status(ch->args.consensus)->commit_index &&
           states_of(ch->args.states, id).applied_index < ch->own_update_index;
}

static bool connected(void *user, uint64_t id)
{
    return seen(user, id) && is_alive(user, id, HEALTH_INTERVAL_MS);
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
    const struct proof *p = ch->checked;
    uint64_t index = consensus_status(ch->args.consensus)->stored_index;

    if ((p->op == PROTO_CONF_REMOVE && id == p->member) ||
        (id != ch->args.self->member_id && !match(user, id, &index)))
        return state_of(user, id);
    if (p->entry.term == 0 || index < p->entry.index || is_unaware_of_own_update(ch, id))
        return MEMBER_STARTING;
    return state_of(user, id);
}

static uint64_t known_version(void *user, uint64_t id)
{
    const struct changes *ch = user;

    return known_tables_version(ch->args.tables, id);
}

static struct reconfig_view view_of(struct changes *ch)
{
    uint64_t version, newest_voter = known_tables_newest_voter(ch->args.tables, &version);

    return (struct reconfig_view){
        .members = ch->args.members,
        .self = ch->args.self->member_id,
        .strict = ch->args.self->conf->strict_reconfig_check,
        .self_is_at_former_url = self_is_at_former_url(ch),
        .learners_max = ch->args.self->conf->max_learners,
        .leader_match = consensus_status(ch->args.consensus)->stored_index,
        .connected = connected,
        .seen = seen,
        .state = state_of,
        .match = match,
        .known_version = known_version,
        .newest_voter = newest_voter,
        .newest_voter_version = version,
        .user = ch,
    };
}

/* The client is told only that the cluster is unhealthy, as by etcd. */
static void explain_refusal(struct changes *ch, struct reconfig_view view,
                            const struct proto_conf_change *c)
{
    uint64_t absent = c->op == PROTO_CONF_REMOVE ? reconfig_find_fork_risk(&view, c->member.id) : 0;
    bool is_removable = reconfig_find_fork_risk(&view, absent) == 0;
    CLEANUP(freep) char *why = NULL;

    view.known_version = NULL;
    if (absent == 0 || reconfig_check(&view, c) != 0 ||
        !log_pace_allows(&ch->fork_pace, self_now_ms(ch->args.self), NULL))
        return;
    why = reconfig_describe_fork_risk(absent, is_removable);
    log_warn("refusing to remove member %" PRIx64 ": %s", c->member.id, why);
}

/* A proof holds for one change, in one term, and for as long as its request can wait. It ends with
 * any other change, because it does not show who has stored that. */
static struct proof *proof_of(struct changes *ch, const struct proto_conf_change *c)
{
    raft_term term = raft_get_term(consensus_raft(ch->args.consensus));
    uint64_t now_ms = self_now_ms(ch->args.self);
    struct proof *oldest = &ch->proofs[0];
    struct raft_status status; /* That of `consensus` may precede a change of this iteration. */

    raft_get_status(consensus_raft(ch->args.consensus), &status);
    for (struct proof *p = ch->proofs; p < ch->proofs + PROOFS_MAX; p++) {
        if (p->op == c->op && p->member == c->member.id && p->entry.term == term &&
            p->entry.index > status.conf_index &&
            now_ms - p->began_ms <= ch->args.self->request_timeout_ms)
            return p;
        if (p->began_ms < oldest->began_ms)
            oldest = p;
    }
    *oldest = (struct proof){.op = c->op, .member = c->member.id};
    return oldest;
}

/* The check has relied on these members, whose reports may lag. Should they fail now, a later check
 * must not find them further behind. */
static void note_proven(struct changes *ch, const struct proof *p)
{
    const struct raftd_members *members = ch->args.members;
    uint64_t index;

    for (size_t i = 0; i < members->count && p->entry.term != 0; i++)
        if (match(ch, members->list[i].id, &index) && index >= p->entry.index)
            known_tables_note(ch->args.tables, members, members->list[i].id);
}

/* Returns -EAGAIN until the members that the change relies on have stored an entry that was appended
 * after it came. An empty one serves for that, as the log may be idle. */
static int check_change(struct changes *ch, const struct proto_conf_change *c)
{
    struct reconfig_view view = view_of(ch);
    struct proof *p = proof_of(ch, c);
    int out;

    if (bytes_eq(c->member.name, bytes_str(PROTO_REMOVAL_IGNORES_ABSENT)))
        view.known_version = NULL;
    /* In a short log, that entry alone would make a learner count as behind. */
    if (p->entry.term != 0)
        view.leader_match = MIN(view.leader_match, p->entry.index - 1);
    out = reconfig_check(&view, c);
    /* A learner that differs may not know it, and would serve wrong results as a voter. */
    if (out == 0 && c->op == PROTO_CONF_PROMOTE &&
        hashes_differs_since(ch->args.hashes, c->member.id) != 0)
        out = OUT_LEARNER_NOT_READY;
    if (out != 0) {
        explain_refusal(ch, view, c);
        *p = (struct proof){0};
        return out;
    }
    ch->checked = p;
    view.state = proven_state_of;
    if (reconfig_check(&view, c) == 0) {
        note_proven(ch, p);
        return 0;
    }
    if (p->entry.term == 0 && raft_propose(consensus_raft(ch->args.consensus), RAFT_ENTRY_NORMAL,
                                           BYTES_EMPTY, &p->entry) == 0) {
        p->began_ms = self_now_ms(ch->args.self);
        consensus_arm(ch->args.consensus);
    }
    return -EAGAIN;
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
 * its successor removes it. If that transfer fails, it removes itself. */
static bool hand_over(struct changes *ch)
{
    struct raft *raft = consensus_raft(ch->args.consensus);
    struct successor_candidate list[RAFT_MEMBERS_MAX];
    size_t count;
    uint64_t best;

    if (ch->handover_term == raft_get_term(raft))
        return false;
    ch->handover_term = raft_get_term(raft);
    count = states_list_candidates(ch->args.states, raft, list);
    best = successor_best(list, count, states_recent_index(ch->args.states));
    if (best == 0 || raft_transfer_leader(raft, best) != 0)
        return false;
    ch->handover_ms = self_now_ms(ch->args.self);
    consensus_arm(ch->args.consensus);
    return true;
}

/* That the others reach this leader does not show that they reach each other. A member that hears
 * as many voters as a quorum of the rest, this one included, has such a quorum with its own vote. */
static bool has_quorum_without_self(const struct changes *ch)
{
    size_t rest = 0, heard_max = 0;

    for (size_t i = 0; i < ch->args.members->count; i++) {
        const struct raftd_member *m = &ch->args.members->list[i];
        struct member_report report;

        if (m->removed || m->is_learner || m->id == ch->args.self->member_id)
            continue;
        rest++;
        report = states_of(ch->args.states, m->id);
        if (member_rules(report.state)->counts != MEMBER_COUNTS_NOT)
            heard_max = MAX(heard_max, (size_t)report.heard_count);
    }
    return heard_max > rest / 2;
}

bool changes_has_handed_over(const struct changes *ch)
{
    return ch->handover_ms != 0 &&
           self_now_ms(ch->args.self) - ch->handover_ms < ch->args.self->request_timeout_ms;
}

int changes_append(struct changes *ch, struct bytes payload)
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
    if (change.op == PROTO_CONF_REMOVE && change.member.id == ch->args.self->member_id) {
        if (ch->args.self->conf->strict_reconfig_check && !has_quorum_without_self(ch))
            return -EAGAIN;
        if (hand_over(ch))
            return -EAGAIN;
    }
    if (!role_withdraw_grant(ch->args.role))
        return -EAGAIN;
    *proof_of(ch, &change) = (struct proof){0};
    out = raft_propose(raft, RAFT_ENTRY_CONF, payload, &place);
    if (out == 0 && change.op == PROTO_CONF_UPDATE && change.member.id == ch->args.self->member_id)
        ch->own_update_index = place.index;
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

uint64_t changes_find_fork_risk(void *user, uint64_t id)
{
    const struct reconfig_view view = view_of(user);

    return reconfig_find_fork_risk(&view, id);
}

int changes_try_own(void *user, const struct proto_conf_change *change)
{
    struct changes *ch = user;
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct proto_payload payload = {.kind = PROTO_KIND_CONF_CHANGE,
                                    .origin_member = ch->args.self->member_id,
                                    .request_id = ch->args.self->process};
    struct raft *raft = consensus_raft(ch->args.consensus);
    struct raft_proposed place;
    int out = 0;

    /* A replacement changes the quorum, and members that seem to be there may be unable to form it. */
    if (change->op == PROTO_CONF_REMOVE || change->op == PROTO_CONF_PROMOTE)
        out = raft_conf_change_allowed(raft) != 0 ? -EAGAIN : check_change(ch, change);
    if (out == 0)
        out = raftd_members_check(ch->args.members, change);
    if (out != 0)
        return out;
    if (!role_withdraw_grant(ch->args.role))
        return -EBUSY;
    proto_conf_change_encode(&body, change);
    payload.body = buf_bytes(&body);
    proto_payload_encode(&b, &payload);
    consensus_arm(ch->args.consensus);
    return raft_propose(raft, RAFT_ENTRY_CONF, buf_bytes(&b), &place);
}

bool changes_append_own(void *user, const struct proto_conf_change *change)
{
    return changes_try_own(user, change) == 0;
}

/* ---- the reason for a wait ---- */

/* Returns NULL for a member that counts fully. */
static const char *unfit_state(struct changes *ch, uint64_t id)
{
    const struct member_rules *rules = member_rules(state_of(ch, id));

    if (id == ch->args.self->member_id ? self_is_at_former_url(ch) : !seen(ch, id))
        return "unreachable";
    return rules->counts != MEMBER_COUNTS_FULLY ? rules->name : NULL;
}

static char *describe_learner(struct changes *ch, uint64_t id)
{
    const char *state = unfit_state(ch, id);

    if (hashes_differs_since(ch->args.hashes, id) != 0)
        return xstrdup("its keyspace differs from the leader's. See its log");
    return state != NULL ? xasprintf("its state is %s. See its log", state)
                         : xstrdup("it lags behind the leader");
}

static char *describe_voters(struct changes *ch)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    buf_appendf(&text, "that is not safe until more members are healthy");
    for (size_t i = 0; i < ch->args.members->count; i++) {
        const struct raftd_member *m = &ch->args.members->list[i];
        const char *state = raftd_member_is_voter(m) ? unfit_state(ch, m->id) : NULL;

        if (state != NULL)
            buf_appendf(&text, "; member %" PRIx64 " (%s) is %s", m->id, m->name, state);
    }
    return xstrndup((const char *)text.data, text.len);
}

char *changes_describe_wait(void *user, const struct proto_conf_change *change, int result)
{
    struct changes *ch = user;

    switch (result) {
    case -EBUSY:
        return xstrdup("this member's stored does not respond");
    case -EAGAIN:
        return xstrdup("too few members have stored the newest entries. Check their disks");
    case OUT_LEARNER_NOT_READY:
        return describe_learner(ch, change->member.id);
    case OUT_UNHEALTHY:
    case OUT_MEMBER_NOT_ENOUGH_STARTED:
        return describe_voters(ch);
    default:
        return xasprintf("the change is refused (%s)", outcome_name(result));
    }
}
