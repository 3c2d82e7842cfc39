/*
 * Passes each event and frame of the member's other daemons to the objects that it concerns. A
 * handler returns a negative errno for a frame that makes no sense, and the frame is counted.
 */
#include "raftd/raftd_ipc.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/proto/cluster_version.h"
#include "lib/proto/gatewayd_raftd.h"
#include "lib/proto/messages.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/birth/force_new_cluster.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/identity/identity.h"
#include "raftd/keyspace/differences.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/keyspace/snap_receiver.h"
#include "raftd/keyspace/snap_sender.h"
#include "raftd/links/gateways.h"
#include "raftd/links/stored_link.h"
#include "raftd/logs/forks.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/members/contacts.h"
#include "raftd/members/membership.h"
#include "raftd/members/mismatch.h"
#include "raftd/members/table.h"
#include "raftd/raftd.h"
#include "raftd/raftd_metrics.h"
#include "raftd/raftd_view.h"
#include "raftd/raftd_turn.h"
#include "raftd/repair/logged_state.h"
#include "raftd/repair/refetch.h"
#include "raftd/repair/rejoin.h"
#include "raftd/replication/readies.h"
#include "raftd/requests/moves.h"
#include "raftd/requests/proposals.h"
#include "raftd/requests/proposer.h"
#include "raftd/requests/questions.h"
#include "raftd/requests/reads.h"
#include "raftd/requests/role.h"
#include "raftd/upkeep/corruption.h"
#include "raftd/upkeep/publisher.h"
#include "raftd/wal/wal.h"

/* ---- stored comes and goes ---- */

/* stored's first HELLO starts the core. Returns false if this member must not take part. */
static bool start_core(struct raftd *r, const struct proto_hello *hello)
{
    CLEANUP(buf_fini) struct buf members = BUF_INIT;
    bool log_is_new = r->first.count != 0;
    struct proto_hello logged;
    struct raft_conf conf;

    if (log_is_new && hello->applied_index != 0)
        daemon_fatal(r->self.daemon,
                     "the keyspace has applied %" PRIu64
                     " entries but its log is gone; " DAEMON_DAMAGE_ADVICE,
                     hello->applied_index);
    if (hello->corruption.len != 0) {
        logged_state_read(r->disk, &members, &logged);
        logged.corruption = hello->corruption;
        hello = &logged;
    }
    if (membership_load(r->membership, hello->conf_state, hello->applied_index) != 0)
        return false;
    if (hello->corruption.len != 0)
        refetch_check_possible(r->refetch, hello);
    rejoin_check_log_end(r->rejoin, hello);
    if (membership_is_removed(r->membership))
        membership_end_removed(r->membership, membership_members(r->membership));
    mismatch_check_start(&r->self, membership_members(r->membership),
                         wal_info(disk_wal(r->disk))->hard_state.term);
    peer_logs_on_members(r->logs);
    if (peer_logs_is_out(r->logs)) {
        contacts_sync(r->contacts); /* The other members are to log the refusal too. */
        return false;
    }
    if (identity_is_forcing(disk_identity(r->disk))) {
        force_new_cluster(&r->self, r->disk, hello);
        differences_settle_all(r->differences, UINT64_MAX);
    }
    raftd_members_conf(membership_members(r->membership), &conf);
    raftd_state_open(r);
    consensus_start(r->consensus, hello, &conf);
    forks_start(r->forks);
    readies_start(r->readies);
    daemon_listening(r->self.daemon);
    return true;
}

static void begin_repair(struct raftd *r, const struct proto_hello *hello)
{
    refetch_check_possible(r->refetch, hello);
    refetch_begin(r->refetch, hello);
    contacts_sync(r->contacts);
    readies_submit(r->readies);
    consensus_arm(r->consensus);
}

static void stored_on_hello(void *user, const struct proto_hello *hello)
{
    struct raftd *r = user;
    int e;

    if (r->self.stopping)
        return;
    log_debug("stored is up, generation %" PRIu64 ", applied index %" PRIu64, hello->generation,
              hello->applied_index);
    if (disk_loss(r->disk, NULL) != NULL) {
        rejoin_on_hello(r->rejoin, hello);
        return;
    }
    if (hello->corruption.len == 0 && !refetch_check_keyspace(r->refetch, hello))
        return;
    if (consensus_raft(r->consensus) == NULL && !start_core(r, hello))
        return;
    if (hello->corruption.len != 0) {
        begin_repair(r, hello);
        return;
    }
    e = feed_resume(r->feed, hello);
    if (e == -ENODATA) /* The WAL has the entries that the core has let go of. */
        daemon_exit(r->self.daemon, DAEMON_EXIT_RESTART,
                    "the keyspace has applied only %" PRIu64 " entries", hello->applied_index);
    if (e == -ESTALE) /* A new core takes its members from the keyspace. */
        daemon_exit(r->self.daemon, DAEMON_EXIT_RESTART,
                    "the keyspace's members at index %" PRIu64 " differ from Raft's",
                    hello->applied_index);
    if (e != 0)
        daemon_fatal(r->self.daemon, "the keyspace does not match the log: %s", strerror(-e));
    stored_link_accept(r->stored);
    raftd_state_on_hello(r, hello);
    if (r->history.is_open) /* The differences were those of the former keyspace. */
        differences_settle_all(r->differences, UINT64_MAX);
    refetch_end(r->refetch, hello);
    role_reset(r->role);
    contacts_sync(r->contacts);
    /* A write may wait for a snapshot that stored activated before the link broke. */
    readies_submit(r->readies);
    consensus_arm(r->consensus);
}

static void stored_on_down(void *user)
{
    struct raftd *r = user;

    log_debug("stored is down");
    corruption_on_contents(r->corruption, &(struct proto_contents){0});
    hashes_note_fingerprint(r->hashes, &(struct proto_fingerprint){0});
    raft_deliver_pause(consensus_raft(r->consensus));
    reads_clear(r->reads);
    snap_sender_on_stored_down(r->snap_sender);
    snap_receiver_on_stored_down(r->snap_receiver);
    role_reset(r->role);
    consensus_arm(r->consensus);
}

static void stored_on_writable(void *user)
{
    struct raftd *r = user;

    raft_deliver_resume(consensus_raft(r->consensus), RAFT_GO_ON);
    consensus_arm(r->consensus);
}

/* ---- frames of stored ---- */

static int on_applied(struct raftd *r, struct bytes body)
{
    struct proto_applied a;
    int changed;

    if (proto_applied_decode(body, &a) != 0)
        return -EBADMSG;
    changed = feed_on_applied(r->feed, &a);
    if (changed > 0)
        raftd_flush_proposals(r); /* The next membership change may enter the log. */
    return MIN(changed, 0);
}

static int on_role_ack(struct raftd *r, uint64_t seq)
{
    if (role_on_ack(r->role, seq) != 0)
        return -EBADMSG;
    raftd_flush_proposals(r); /* A membership change may have waited for the end of local reads. */
    consensus_arm(r->consensus);
    return 0;
}

static int on_members(struct raftd *r, struct bytes body)
{
    if (membership_update(r->membership, body) != 0)
        return -EBADMSG;
    publisher_run(r->publisher);
    /* Requests may have waited for this member's name. */
    raftd_flush_proposals(r);
    reads_retry(r->reads, true);
    consensus_arm(r->consensus);
    return 0;
}

static int on_contents(struct raftd *r, struct bytes body)
{
    struct proto_contents m;

    if (proto_contents_decode(body, &m) != 0)
        return -EBADMSG;
    corruption_on_contents(r->corruption, &m);
    consensus_arm(r->consensus);
    return 0;
}

static int on_fingerprint(struct raftd *r, struct bytes body)
{
    struct proto_fingerprint m;

    if (proto_fingerprint_decode(body, &m) != 0)
        return -EBADMSG;
    hashes_note_fingerprint(r->hashes, &m);
    return 0;
}

static void on_snap_done(struct raftd *r, const struct ipc_frame *f)
{
    if (!snap_receiver_on_done(r->snap_receiver, f))
        return;
    readies_submit(r->readies);
    consensus_arm(r->consensus);
}

static int on_cluster_version(struct raftd *r, uint64_t version)
{
    if (version < CLUSTER_VERSION_MIN || version > CLUSTER_VERSION_MAX)
        return -EBADMSG;
    if (version <= r->self.cluster_version)
        return 0;
    r->self.cluster_version = (unsigned int)version;
    readies_raise_format(r->readies, r->self.cluster_version);
    peers_require_version(r->peers, r->self.cluster_version);
    return 0;
}

static int dispatch_stored(struct raftd *r, const struct ipc_frame *f)
{
    switch (f->type) {
    case PROTO_APPLIED:
        return on_applied(r, f->body);
    case PROTO_READ_BARRIER:
        reads_add(r->reads, f->id);
        return 0;
    case PROTO_ROLE_ACK:
        return on_role_ack(r, f->id);
    case PROTO_MEMBERS:
        return on_members(r, f->body);
    case PROTO_SNAP_META:
        return snap_sender_on_meta(r->snap_sender, f);
    case PROTO_SNAP_CHUNK:
        snap_sender_on_chunk(r->snap_sender, f);
        return 0;
    case PROTO_SNAP_ACK:
        return snap_receiver_on_ack(r->snap_receiver, f);
    case PROTO_SNAP_STAGED:
        return snap_receiver_on_staged(r->snap_receiver, f);
    case PROTO_SNAP_DONE:
        on_snap_done(r, f);
        return 0;
    case PROTO_SNAP_CANCEL:
        snap_sender_on_cancel(r->snap_sender, f);
        snap_receiver_on_stored_cancel(r->snap_receiver, f);
        return 0;
    case PROTO_PROPOSE_OWN:
        return proposer_on_stored(r->proposer, f->body);
    case PROTO_FORWARD:
        questions_on_stored(r->questions, f->id, f->body);
        return 0;
    case PROTO_FORWARD_REPLY:
        return questions_on_stored_reply(r->questions, f->id, f->body);
    case PROTO_CONTENTS:
        return on_contents(r, f->body);
    case PROTO_FINGERPRINT:
        return on_fingerprint(r, f->body);
    case PROTO_V2_BEGUN:
        proposer_on_v2_begun(r->proposer);
        return 0;
    case PROTO_CLUSTER_VERSION:
        return on_cluster_version(r, f->id);
    default:
        return -EBADMSG;
    }
}

static void stored_on_frame(void *user, const struct ipc_frame *f)
{
    struct raftd *r = user;

    if (dispatch_stored(r, f) < 0)
        r->nonsense++;
}

const struct stored_link_ops raftd_stored_ops = {
    .on_hello = stored_on_hello,
    .on_down = stored_on_down,
    .on_frame = stored_on_frame,
    .on_writable = stored_on_writable,
};

/* ---- gatewayd ---- */

static void put_status(struct raftd *r, struct buf *b)
{
    struct proto_raft_status status;

    role_get_status(r->role, &status);
    proto_raft_status_encode(b, &status);
}

static void reply(struct raftd *r, const struct gateway_call *call, uint16_t type,
                  void (*put_body)(struct raftd *r, struct buf *b))
{
    struct ipc_link *link = gateways_link(r->gateways, call->gateway);
    struct buf *b = ipc_link_begin(link, type, call->request_id);

    if (b == NULL)
        return;
    put_body(r, b);
    ipc_link_end(link);
}

static void gateway_on_up(void *user, uint32_t gateway)
{
    reply(user, &(struct gateway_call){.gateway = gateway}, PROTO_RAFT_STATUS, put_status);
}

void raftd_push_status(struct raftd *r)
{
    for (uint32_t i = 0; i < r->self.conf->gateway_count; i++)
        gateway_on_up(r, i);
}

static void gateway_on_down(void *user, uint32_t gateway)
{
    struct raftd *r = user;

    if (!r->self.stopping)
        proposals_on_gateway_down(r->proposals, gateway);
}

static int on_call(struct raftd *r, const struct gateway_call *call, struct bytes body)
{
    struct proto_raft_call m;

    if (proto_raft_call_decode(body, &m) != 0)
        return -EBADMSG;
    switch (m.op) {
    case PROTO_RAFT_MOVE_LEADER:
        moves_add(r->moves, call, m.member);
        break;
    }
    return 0;
}

static int on_propose_for_key(struct raftd *r, const struct gateway_call *call, struct bytes body)
{
    struct wire_reader reader = wire_reader(body);
    uint64_t key_tag = wire_get_u64(&reader);

    if (reader.bad)
        return -EBADMSG;
    proposals_add(r->proposals, call, key_tag, wire_rest(&reader));
    return 0;
}

static void on_stages_get(struct raftd *r, const struct gateway_call *call)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    proposals_explain(r->proposals, call, &body);
    ipc_link_send(gateways_link(r->gateways, call->gateway), PROTO_STAGES, call->request_id,
                  buf_bytes(&body));
}

static int dispatch_gateway(struct raftd *r, const struct gateway_call *call,
                            const struct ipc_frame *f)
{
    switch (f->type) {
    case PROTO_PROPOSE:
        proposals_add(r->proposals, call, 0, f->body);
        return 0;
    case PROTO_PROPOSE_FOR_KEY:
        return on_propose_for_key(r, call, f->body);
    case PROTO_STATUS_GET:
        reply(r, call, PROTO_RAFT_STATUS, put_status);
        return 0;
    case PROTO_METRICS_GET:
        reply(r, call, PROTO_METRICS, raftd_metrics);
        return 0;
    case PROTO_APPEND_STATS_GET:
        reply(r, call, PROTO_APPEND_STATS, raftd_append_stats);
        return 0;
    case PROTO_FIGURES_GET:
        reply(r, call, PROTO_FIGURES, raftd_figures);
        return 0;
    case PROTO_VIEW_GET:
        reply(r, call, PROTO_VIEW, raftd_view);
        return 0;
    case PROTO_STAGES_GET:
        on_stages_get(r, call);
        return 0;
    case PROTO_REPORT_QUERY:
        return reports_on_gateway_query(&r->reports, call, f->body);
    case PROTO_REPORT:
        return reports_on_gateway_report(&r->reports, f->body);
    case PROTO_RAFT_CALL:
        return on_call(r, call, f->body);
    default:
        return -EBADMSG;
    }
}

static void gateway_on_frame(void *user, const struct gateway_call *call, const struct ipc_frame *f)
{
    struct raftd *r = user;

    if (dispatch_gateway(r, call, f) < 0)
        r->nonsense++;
}

const struct gateways_ops raftd_gateway_ops = {
    .on_up = gateway_on_up,
    .on_down = gateway_on_down,
    .on_frame = gateway_on_frame,
};
