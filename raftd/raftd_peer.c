/*
 * Passes each event and frame of other members to the objects that it concerns. A handler returns a
 * negative errno for a frame that makes no sense, and the frame is counted.
 */
#include "raftd/raftd_peer.h"

#include <errno.h>
#include <inttypes.h>
#include "lib/util/xmalloc.h"
#include "raftd/birth/applicant.h"
#include "raftd/birth/birth.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/identity/identity.h"
#include "raftd/identity/yield.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/keyspace/snap_receiver.h"
#include "raftd/keyspace/snap_sender.h"
#include "raftd/logs/forks.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/members/admission.h"
#include "raftd/members/contacts.h"
#include "raftd/members/healer.h"
#include "raftd/members/known_tables.h"
#include "raftd/members/registrar.h"
#include "raftd/members/membership.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/raftd.h"
#include "raftd/raftd_metrics.h"
#include "raftd/raftd_turn.h"
#include "raftd/repair/condition.h"
#include "raftd/repair/refetch.h"
#include "raftd/repair/rejoin.h"
#include "raftd/replication/messenger.h"
#include "raftd/requests/forwarded.h"
#include "raftd/requests/proposals.h"
#include "raftd/requests/questions.h"
#include "raftd/self.h"
#include "raftd/state/states.h"
#include "raftd/upkeep/publisher.h"
#include "raftd/upkeep/reach.h"
#include "raftd/upkeep/succession.h"

static bool takes_part(const struct raftd *r)
{
    return consensus_raft(r->consensus) != NULL && !r->self.stopping;
}

static bool has_empty_log(const struct raftd *r)
{
    struct raft_status status;

    if (!takes_part(r))
        return false;
    raft_get_status(consensus_raft(r->consensus), &status);
    return status.last_index == 0;
}

static int on_hello(struct raftd *r, const struct peer_header *h, struct bytes body)
{
    bool has_lost_log = disk_loss(r->disk, NULL) != NULL;
    int e = takes_part(r) || has_lost_log ? contacts_on_hello(r->contacts, h, body) : 0;

    if (has_lost_log)
        rejoin_on_caller(r->rejoin, h->from);
    return e;
}

static int on_query(struct raftd *r, const struct peer_header *h, struct bytes body)
{
    struct applicant *applicant = birth_applicant(r->birth);
    CLEANUP(url_list_fini) struct url_list urls = {0};
    CLEANUP(freep) char *error = NULL;
    struct wire_reader reader = wire_reader(body);
    struct bytes text = wire_get_bytes(&reader);
    uint64_t dialed;

    if (applicant != NULL)
        return applicant_on_query(applicant, h->cluster_id == 0 ? h->from : 0, body);
    if (wire_reader_done(&reader) != 0 || url_list_parse(text, &urls, &error) != 0)
        return -EBADMSG;
    dialed = contacts_on_query(r->contacts, &urls, has_empty_log(r));
    if (h->cluster_id == 0 && h->from != 0 && peers_applicant_at(r->peers, dialed) == h->from)
        registrar_on_application(r->registrar, h->from, &urls);
    return 0;
}

static int on_hash(struct raftd *r, uint64_t from, struct bytes body)
{
    struct peer_hash m;

    if (peer_hash_decode(body, &m) != 0)
        return -EBADMSG;
    if (!takes_part(r))
        return 0;
    hashes_on_peer(r->hashes, from, &m);
    succession_on_peer_applied(r->succession, from, m.index);
    consensus_arm(r->consensus); /* A comparison may be complete. */
    return 0;
}

static int on_state(struct raftd *r, uint64_t from, struct bytes body)
{
    int e = states_on_peer(r->states, from, body);

    consensus_arm(r->consensus);
    if (states_of(r->states, from).applied_index >= membership_index(r->membership))
        known_tables_note(r->tables, membership_members(r->membership), from);
    return e;
}

static int dispatch_snapshot(struct raftd *r, uint64_t from, const struct peer_frame *f)
{
    switch (f->type) {
    case PEER_SNAP_CHUNK:
        snap_receiver_on_chunk(r->snap_receiver, from, f->body);
        return 0;
    case PEER_SNAP_CANCEL:
        snap_receiver_on_peer_cancel(r->snap_receiver, from, f->body);
        return 0;
    case PEER_SNAP_ACK:
        return snap_sender_on_ack(r->snap_sender, from, f->body);
    case PEER_SNAP_END:
        return snap_sender_on_end(r->snap_sender, from, f->body);
    default:
        return 0;
    }
}

static int dispatch(struct raftd *r, const struct peer_header *h, const struct peer_frame *f)
{
    switch (f->type) {
    case PEER_RAFT:
        return messenger_on_frame(r->messenger, h, f);
    case PEER_HELLO:
        return on_hello(r, h, f->body);
    case PEER_PROPOSE_IN_TERM:
    case PEER_PROPOSE_FOR_KEY:
        return forwarded_on_frame(r->forwarded, h->from, f);
    case PEER_PROPOSE_FAILED_IN_TERM:
        return proposals_on_refused(r->proposals, f);
    case PEER_MEMBERS_QUERY:
        return on_query(r, h, f->body);
    case PEER_MEMBERS:
        return birth_on_members(r->birth, h->from, f->body);
    case PEER_SNAP_META:
        return snap_receiver_on_meta(r->snap_receiver, h->from, f->body);
    case PEER_SNAP_CHUNK:
    case PEER_SNAP_CANCEL:
    case PEER_SNAP_ACK:
    case PEER_SNAP_END:
        return takes_part(r) ? dispatch_snapshot(r, h->from, f) : 0;
    case PEER_HASH:
        return on_hash(r, h->from, f->body);
    case PEER_FORWARD:
        return questions_on_peer(r->questions, h->from, f->body);
    case PEER_FORWARD_REPLY:
        return questions_on_peer_reply(r->questions, f->body);
    case PEER_LOGS:
        return peer_logs_on_logs(r->logs, h, f);
    case PEER_DURABLE:
        return peer_logs_on_durable(r->logs, h, f);
    case PEER_FORK_CLAIM:
        return forks_on_claim(r->forks, h, f);
    case PEER_CONDITION:
        return condition_on_peer(r->condition, h->from, f->body);
    case PEER_FETCH:
        return takes_part(r) ? refetch_on_fetch(r->refetch, h->from, f->body) : 0;
    case PEER_REJOIN:
        return rejoin_on_request(r->rejoin, h->from, f);
    case PEER_REJOIN_GRANT:
        return rejoin_on_grant(r->rejoin, h->from, f->body);
    case PEER_REPORT_QUERY:
        return reports_on_peer_query(&r->reports, h->from, f->body);
    case PEER_REPORT:
        return reports_on_peer_report(&r->reports, h->from, f->body);
    case PEER_STATE:
        return on_state(r, h->from, f->body);
    case PEER_PING: /* The transport answers those of dialled members. */
    case PEER_PONG:
    case PEER_REVOKED: /* These go to on_revoked. */
        break;
    }
    return 0;
}

/* These frames are heard before the sender's log has been accepted. */
static bool is_introduction(enum peer_type type)
{
    return type == PEER_HELLO || type == PEER_MEMBERS_QUERY || type == PEER_MEMBERS ||
           type == PEER_LOGS || type == PEER_DURABLE || type == PEER_REJOIN ||
           type == PEER_REJOIN_GRANT || type == PEER_FORK_CLAIM;
}

static void on_frame(void *user, const struct peer_header *h, const struct peer_frame *f)
{
    struct raftd *r = user;
    struct raft *raft;

    if (r->self.stopping)
        return;
    /* A former peer that has lost its disk must still hear that it cannot bootstrap again. */
    if (identity_is_former_peer(disk_identity(r->disk), h->from) && f->type != PEER_MEMBERS_QUERY)
        return;
    /* The HELLO may have come before the member table was loaded, or before the sender's removal. */
    if (f->type != PEER_HELLO && f->hello.len != 0 && !peers_has(r->peers, h->from))
        (void)on_hello(r, h, f->hello);
    if (!is_introduction(f->type) && !peer_logs_counts(r->logs, h, f))
        return;
    if (dispatch(r, h, f) < 0)
        r->nonsense++;
    /* A new leader may append before its next turn, which repeats a review that has failed. */
    raft = consensus_raft(r->consensus);
    if (raft != NULL && raft_leader(raft) != r->revocations.leader)
        (void)revocations_review(&r->revocations, raft);
    /* Only a heartbeat proves that this process leads, and not another one with the same ID. */
    if (peer_frame_is_heartbeat(f) && takes_part(r) && !peers_is_up(r->peers, h->from))
        contacts_find_leader(r->contacts, h->from, f->hello);
}

static void on_up(void *user, uint64_t id)
{
    struct raftd *r = user;

    reach_on_up(r->reach, id);
    peer_logs_on_up(r->logs, id);
    forks_on_up(r->forks, id);
    states_on_up(r->states, id);
    snap_receiver_on_peer_up(r->snap_receiver, id);
    if (!takes_part(r))
        return;
    contacts_tell_removed(r->contacts, id);
    publisher_raise_version(r->publisher);
    raftd_flush_proposals(r);
}

static void on_down(void *user, uint64_t id)
{
    struct raftd *r = user;

    reach_on_down(r->reach, id);
    condition_on_down(r->condition, id);
    states_on_down(r->states, id);
    if (!takes_part(r))
        return;
    raft_report_unreachable(consensus_raft(r->consensus), id);
    snap_sender_on_peer_down(r->snap_sender, id);
    snap_receiver_on_peer_down(r->snap_receiver, id);
    consensus_arm(r->consensus);
}

static void on_gone(void *user, uint64_t id)
{
    struct raftd *r = user;

    if (!takes_part(r))
        return;
    snap_sender_on_peer_gone(r->snap_sender, id);
    snap_receiver_on_peer_gone(r->snap_receiver, id);
    if (!peer_logs_may_campaign(r->logs))
        return;
    raft_report_gone(consensus_raft(r->consensus), id);
    consensus_arm(r->consensus);
}

/* The bulk connection can end alone, as when a follower is paused while it is sent a snapshot. */
static void on_bulk_down(void *user, uint64_t id)
{
    struct raftd *r = user;

    if (takes_part(r))
        snap_sender_on_peer_down(r->snap_sender, id);
}

static int on_revoked(void *user, uint64_t from, struct bytes keys)
{
    struct raftd *r = user;

    consensus_arm(r->consensus);
    return revocations_hear(&r->revocations, from, keys);
}

static struct identity_peer describe(const struct raftd *r, uint64_t id)
{
    const struct raftd_member *m = raftd_members_find(membership_members(r->membership), id);

    return (struct identity_peer){id, m != NULL && !m->removed, peer_logs_known_log(r->logs, id)};
}

static struct yield_view view_towards(const struct raftd *r, uint64_t id)
{
    const struct identity *identity = disk_identity(r->disk);
    const struct raftd_members *members = membership_members(r->membership);

    return (struct yield_view){
        .incarnation = identity_incarnation(identity),
        .is_settled = identity_has_incarnation(identity) && !identity_is_forcing(identity),
        .has_table = membership_is_loaded(r->membership),
        .has_leader = takes_part(r) && raft_leader(consensus_raft(r->consensus)) != 0,
        .is_rescued_member = identity_is_rescued_member(identity),
        .is_alone = membership_is_loaded(r->membership) &&
                    raftd_members_count_others(members, r->self.member_id) == 0,
        .has_removed_other = raftd_members_is_removed(members, id),
    };
}

static bool introduce(void *user, uint64_t caller, struct peer_introduction *ret)
{
    const struct raftd *r = user;
    const struct identity_peer peer = describe(r, caller);
    const struct yield_view view = view_towards(r, caller);
    bool is_introduced = identity_introduce(disk_identity(r->disk), &peer, ret);

    ret->has_replaced_caller = yield_has_replaced(&view);
    return is_introduced;
}

static bool accepts(void *user, uint64_t id, const struct peer_introduction *theirs)
{
    struct raftd *r = user;
    const struct identity_peer peer = describe(r, id);
    bool is_accepted = identity_accepts(disk_identity(r->disk), &peer, theirs);
    const struct yield_view view =
        view_towards(r, id); /* with an incarnation that was just adopted */

    if (r->self.conf->auto_membership && must_yield(&view, theirs))
        forks_stop_for_rescue(r->forks, id);
    return is_accepted;
}

/* With auto-membership, the others dial a host under the ID of its former self, or under a provisional
 * one while they do not know who is there. Only a call for a member at other URLs has gone astray. */
static bool expects_call_for(void *user, uint64_t id)
{
    const struct raftd *r = user;
    const struct raftd_member *m = raftd_members_find(membership_members(r->membership), id);

    return r->self.conf->auto_membership &&
           (m == NULL || m->removed || url_list_eq(&m->peer_urls, &r->self.advertise_urls));
}

/* The leader and the log's end are for a `conclave rescue` that the client port refuses. */
static void tell_members(void *user, struct buf *head, struct buf *body)
{
    const struct raftd *r = user;
    uint64_t term, index, marks[8];

    raftd_log_end(r, &term, &index);
    raftd_members_json(membership_members(r->membership), body);
    peer_logs_get_marks(r->logs, marks, ARRAY_LEN(marks));
    buf_appendf(head, "X-Conclave-Marks: %" PRIx64, marks[0]);
    for (size_t i = 1; i < ARRAY_LEN(marks) && marks[i] != 0; i++)
        buf_appendf(head, ",%" PRIx64, marks[i]);
    buf_appendf(head,
                "\r\nX-Conclave-Incarnation: %" PRIx64 "\r\nX-Conclave-Leader: %" PRIx64 "\r\n"
                "X-Conclave-Last-Log-Term: %" PRIu64 "\r\nX-Conclave-Last-Log-Index: %" PRIu64
                "\r\n",
                identity_incarnation(disk_identity(r->disk)),
                consensus_status(r->consensus)->leader, term, index);
}

static char *on_spare(void *user, struct bytes peer_urls, struct bytes cluster_name,
                      unsigned int version)
{
    struct raftd *r = user;
    const struct admission rules = {.members = membership_members(r->membership),
                                    .cluster_name = r->self.conf->cluster_name,
                                    .token = r->self.conf->initial_cluster_token,
                                    .hosts = r->self.conf->standby_hosts};
    char *refusal = admission_check(&rules, peer_urls, cluster_name);

    if (refusal == NULL && version < r->self.cluster_version)
        refusal =
            xstrdup("its release does not support this cluster's version: upgrade that standby");
    healer_on_offer(r->healer, peer_urls, refusal, self_now_ms(&r->self));
    return refusal;
}

const struct peers_ops raftd_peers_ops = {
    .on_frame = on_frame,
    .on_up = on_up,
    .on_down = on_down,
    .on_gone = on_gone,
    .on_bulk_down = on_bulk_down,
    .on_revoked = on_revoked,
    .introduce = introduce,
    .accepts = accepts,
    .expects_call_for = expects_call_for,
    .tell_members = tell_members,
    .on_spare = on_spare,
};
