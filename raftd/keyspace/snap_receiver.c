/*
 * The states of the one incoming transfer:
 *
 *   NONE -SNAP_META-> RECEIVING -SNAP_STAGED-> STAGED -accepted-> ACTIVATING -SNAP_DONE-> NONE
 *
 * At STAGED the core is told of the snapshot as if the leader's message had just come. If the core
 * has caught up by log meanwhile, the staged keyspace is dropped. Otherwise stored activates it
 * first, and the log's marker is written second. A crash in between leaves stored ahead of the log,
 * which the next start mends. The other order would leave a log that stored cannot execute.
 *
 * A member under repair needs the keyspace even if the core does not, and goes from STAGED to HELD.
 * Its stored restarts to activate one and sends no SNAP_DONE.
 *
 * The sender is released at STAGED, because an activation takes minutes for a large keyspace. It
 * learns of the activation as of any write, by the core's acknowledgement.
 */
#include "raftd/keyspace/snap_receiver.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/differences.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/keyspace/transfers.h"
#include "raftd/links/stored_link.h"
#include "raftd/logs/fork_rules.h"
#include "raftd/logs/forks.h"
#include "raftd/logs/kept_entries.h"
#include "raftd/members/revocations.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

struct snap_receiver {
    struct snap_receiver_args args;
    bool has_refused_source; /* at the last offer, which is logged once */
    enum {
        SNAP_IN_NONE,
        SNAP_IN_RECEIVING,
        SNAP_IN_STAGED,
        SNAP_IN_HELD,
        SNAP_IN_ACTIVATING
    } state;
    uint64_t from, term, index;   /* term 0: this member has asked for the keyspace */
    uint64_t remote_id, local_id; /* the transfer's id towards the leader and towards stored */
    uint64_t begun_ms, progress_ms;
    uint64_t received_bytes, consumed_bytes; /* passed to stored; acknowledged by it */
    bool has_last_chunk;
    uint64_t cut_ms;                 /* when one broke; 0: a chunk has arrived since */
    enum peer_comparison comparison; /* of the sender's keyspace */
    bool may_have_forked;            /* from the sender's history */
    struct buf meta;                 /* proto_snap_meta */
    struct {
        uint64_t to; /* 0: none */
        enum peer_type type;
        struct buf body;
    } report; /* the newest SNAP_ACK or SNAP_END, which supersedes the earlier ones */
    uint64_t snapshots_received;
    uint64_t source_process; /* of the leader whose history the last received keyspace has */
    raft_term source_term;   /* in which that process led */
};

struct snap_receiver *snap_receiver_new(const struct snap_receiver_args *args)
{
    struct snap_receiver *in = xcalloc(1, sizeof(*in));

    in->args = *args;
    return in;
}

void snap_receiver_free(struct snap_receiver *in)
{
    if (in == NULL)
        return;
    buf_fini(&in->meta);
    buf_fini(&in->report.body);
    free(in);
}

uint64_t snap_receiver_received_count(const struct snap_receiver *in)
{
    return in->snapshots_received;
}

static void in_clear(struct snap_receiver *in, bool success)
{
    if (in->state != SNAP_IN_NONE)
        transfers_end(in->args.transfers, in->from, TRANSFER_RECEIVE, success,
                      self_now_ms(in->args.self) - in->begun_ms);
    in->state = SNAP_IN_NONE;
    buf_clear(&in->meta);
}

/* The sender waits for each report, and does not notice if the connection that carries them is down
 * or loses one. So the newest report is repeated on a new connection. */
static void send_report(struct snap_receiver *in)
{
    struct buf *b = peers_begin(in->args.peers, in->report.to, PEER_LANE_MAIN, in->report.type);

    if (b == NULL)
        return;
    buf_append_bytes(b, buf_bytes(&in->report.body));
    peers_end(in->args.peers);
}

static struct buf *begin_report(struct snap_receiver *in, uint64_t to, enum peer_type type)
{
    in->report.to = to;
    in->report.type = type;
    buf_clear(&in->report.body);
    return &in->report.body;
}

static void tell_end(struct snap_receiver *in, uint64_t to, uint64_t remote_id, uint64_t index,
                     int outcome)
{
    struct peer_snap_end m = {
        .transfer_id = remote_id, .index = index, .outcome = (uint16_t)outcome};

    peer_snap_end_encode(begin_report(in, to, PEER_SNAP_END), &m);
    send_report(in);
}

static void tell_consumed(struct snap_receiver *in)
{
    struct peer_snap_ack m = {.transfer_id = in->remote_id, .consumed = in->consumed_bytes};

    peer_snap_ack_encode(begin_report(in, in->from, PEER_SNAP_ACK), &m);
    send_report(in);
}

static void in_fail(struct snap_receiver *in, int outcome, const char *why)
{
    log_warn("receiving a snapshot from member %016" PRIx64 " failed: %s", in->from, why);
    stored_link_send(in->args.stored, PROTO_SNAP_CANCEL, in->local_id, BYTES_EMPTY);
    tell_end(in, in->from, in->remote_id, 0, outcome);
    in_clear(in, false);
}

/* ---- receiving ---- */

static bool meta_valid(const struct snap_receiver *in, struct bytes body,
                       struct proto_snap_meta *ret)
{
    struct raftd_members members = {0};
    bool valid;

    if (proto_snap_meta_decode(body, ret) != 0 || ret->cluster_id != in->args.self->cluster_id ||
        ret->index == 0 || ret->term == 0 || raftd_members_load(&members, ret->conf_state) != 0)
        return false;
    valid = members.count != 0;
    raftd_members_fini(&members);
    return valid;
}

static bool is_wanted(const struct snap_receiver *in, uint64_t term, uint64_t index)
{
    bool repairing = stored_link_is_repairing(in->args.stored);

    if (consensus_raft(in->args.consensus) == NULL)
        return false;
    if (term == 0)
        return repairing && in->state == SNAP_IN_NONE;
    return (repairing || stored_link_is_up(in->args.stored)) && in->state != SNAP_IN_STAGED &&
           in->state != SNAP_IN_ACTIVATING &&
           index > consensus_status(in->args.consensus)->commit_index;
}

/* A confirmed leader is a voter and no copy, even if this member is too far behind to know it. */
static bool accepts_source(struct snap_receiver *in, uint64_t from, const struct peer_snap_meta *m)
{
    bool accepts = (m->term != 0 && m->comparison == PEER_COMPARISON_DONE) ||
                   hashes_may_be_source(in->args.hashes, from);

    if (!accepts && !in->has_refused_source)
        log_warn(
            "this member takes no snapshot from member %016" PRIx64
            ", because its own keyspace is in dispute, and that one may be an unconfirmed copy. If the other members serve, make another one the leader, or replace this member",
            from);
    in->has_refused_source = !accepts;
    return accepts;
}

int snap_receiver_on_meta(struct snap_receiver *in, uint64_t from, struct bytes body)
{
    struct proto_snap_meta meta;
    struct peer_snap_meta m;
    struct buf *b;

    if (peer_snap_meta_decode(body, &m) != 0 || !meta_valid(in, m.meta, &meta))
        return -EBADMSG;
    if (!is_wanted(in, m.term, meta.index) || !accepts_source(in, from, &m)) {
        tell_end(in, from, m.transfer_id, 0, OUT_TOO_MANY_REQUESTS);
        return 0;
    }
    if (in->state != SNAP_IN_NONE)
        in_fail(in, OUT_CANCELED, "another one begins");
    in->state = SNAP_IN_RECEIVING;
    in->report.to = 0; /* A restarted sender uses the same transfer ids again. */
    in->from = from;
    in->remote_id = m.transfer_id;
    in->local_id = transfers_new_id(in->args.transfers);
    in->term = m.term;
    in->index = meta.index;
    in->comparison = m.comparison;
    in->begun_ms = in->progress_ms = self_now_ms(in->args.self);
    in->received_bytes = in->consumed_bytes = in->cut_ms = 0;
    in->has_last_chunk = false;
    transfers_begin(in->args.transfers, from, TRANSFER_RECEIVE);
    buf_clear(&in->meta);
    buf_append_bytes(&in->meta, m.meta);
    log_info("receiving the keyspace at index %" PRIu64 " from member %016" PRIx64, meta.index,
             from);
    b = stored_link_begin(in->args.stored, PROTO_SNAP_RECEIVE, in->local_id);
    if (b == NULL)
        return 0; /* snap_receiver_on_stored_down follows. */
    buf_append_bytes(b, m.meta);
    stored_link_end(in->args.stored);
    return 0;
}

static bool in_matches(const struct snap_receiver *in, uint64_t from, struct wire_reader *reader)
{
    uint64_t transfer_id = wire_get_u64(reader);

    return !reader->bad && in->state == SNAP_IN_RECEIVING && in->from == from &&
           in->remote_id == transfer_id;
}

void snap_receiver_on_chunk(struct snap_receiver *in, uint64_t from, struct bytes body)
{
    struct wire_reader reader = wire_reader(body);
    struct proto_snap_chunk chunk;

    if (!in_matches(in, from, &reader))
        return;
    body = wire_rest(&reader);
    if (proto_snap_chunk_decode(body, &chunk) != 0) {
        in_fail(in, OUT_MALFORMED, "malformed chunk");
        return;
    }
    in->cut_ms = 0;
    /* After a broken connection, the sender repeats all that it has no acknowledgement for. */
    if (chunk.offset != in->received_bytes || in->has_last_chunk) {
        tell_consumed(in);
        return;
    }
    in->received_bytes += chunk.data.len;
    in->has_last_chunk = chunk.last;
    in->progress_ms = self_now_ms(in->args.self);
    stored_link_send(in->args.stored, PROTO_SNAP_CHUNK, in->local_id, body);
}

void snap_receiver_on_peer_cancel(struct snap_receiver *in, uint64_t from, struct bytes body)
{
    struct wire_reader reader = wire_reader(body);

    if (in_matches(in, from, &reader))
        in_fail(in, OUT_CANCELED, "cancelled by the sender");
}

int snap_receiver_on_ack(struct snap_receiver *in, const struct ipc_frame *f)
{
    struct proto_u64 consumed;

    if (in->state != SNAP_IN_RECEIVING || f->id != in->local_id)
        return 0;
    if (proto_u64_decode(f->body, &consumed) != 0)
        return -EBADMSG;
    in->consumed_bytes = consumed.value;
    in->progress_ms = self_now_ms(in->args.self);
    tell_consumed(in);
    return 0;
}

void snap_receiver_on_stored_cancel(struct snap_receiver *in, const struct ipc_frame *f)
{
    if (in->state == SNAP_IN_RECEIVING && f->id == in->local_id)
        in_fail(in, OUT_INTERNAL, "stored gave up");
}

/* ---- activating ---- */

/* In a later term, this member may have committed writes with another leader. A process that is reset
 * with its memory keeps its term, but then owes a proof. */
static bool has_copy_from(const struct snap_receiver *in, uint64_t id)
{
    return in->source_process != 0 && in->source_process == peers_process(in->args.peers, id) &&
           in->source_term == raft_get_term(consensus_raft(in->args.consensus)) &&
           !forks_owes_proof(in->args.forks, id);
}

static bool sender_may_lack_writes(const struct snap_receiver *in)
{
    const struct raft_status *status = consensus_status(in->args.consensus);
    /* A corrupt keyspace reports no applied index. */
    bool is_repairing = stored_link_is_repairing(in->args.stored);
    /* A WAL repair leaves a log without entries, of which nothing can be proven or lost. */
    bool needs_proof = !is_repairing || status->last_index >= status->first_index;

    if (has_copy_from(in, in->from) || (!is_repairing && feed_applied_index(in->args.feed) == 0))
        return false;
    return forks_may_lack_own_writes(in->args.forks, in->from) ||
           (needs_proof && forks_owes_proof(in->args.forks, in->from));
}

/* A leader's snapshot replaces the log too, and the former keyspace lacks the log's end. */
static int keep_unapplied_entries(const struct snap_receiver *in, const struct raft_snapshot *s)
{
    const struct raft *raft = consensus_raft(in->args.consensus);
    raft_term term;

    if (in->term < raft_get_term(raft) ||
        (raft_log_term(raft, s->index, &term) == 0 && term == s->term))
        return 0; /* The core keeps its log. */
    if (!in->may_have_forked && !sender_may_lack_writes(in))
        return 0;
    return kept_entries_save(in->args.disk, feed_applied_index(in->args.feed) + 1);
}

/* The keyspace is complete, verified and durable, so the core may hear of it. */
int snap_receiver_on_staged(struct snap_receiver *in, const struct ipc_frame *f)
{
    struct raftd_members members = {0};
    struct raft_snapshot snapshot;
    struct proto_snap_meta meta;
    struct proto_outcome outcome;
    struct raft_msg msg = {.type = RAFT_MSG_SNAPSHOT,
                           .from = in->from,
                           .to = in->args.self->member_id,
                           .term = in->term,
                           .snapshot = &snapshot};
    int e;

    if (in->state != SNAP_IN_RECEIVING || f->id != in->local_id)
        return 0;
    if (proto_outcome_decode(f->body, &outcome) != 0 || outcome.outcome == OUT_CORRUPT) {
        in_fail(in, OUT_CORRUPT, "it did not arrive whole");
        return 0;
    }
    if (outcome.outcome != OUT_OK) {
        in_fail(in, OUT_INTERNAL, "it could not be written");
        return 0;
    }
    if (proto_snap_meta_decode(buf_bytes(&in->meta), &meta) != 0 ||
        raftd_members_load(&members, meta.conf_state) != 0) {
        in_fail(in, OUT_MALFORMED, "malformed meta data");
        return 0;
    }
    snapshot = (struct raft_snapshot){.index = meta.index, .term = meta.term};
    raftd_members_conf(&members, &snapshot.conf);
    in->may_have_forked = fork_is_possible(in->args.self->member_id, in->args.members, &members);
    for (size_t i = 0; i < members.count; i++)
        if (members.list[i].removed)
            revocations_note_removal(in->args.revocations, members.list[i].id);
    raftd_members_fini(&members);
    e = keep_unapplied_entries(in, &snapshot);
    if (e != 0) {
        CLEANUP(freep) char *why = xasprintf("cannot keep the end of the log: %s", strerror(-e));

        in_fail(in, OUT_INTERNAL, why);
        return 0;
    }
    if (in->args.on_staged(in->args.user, in->comparison, in->index) != 0) {
        in_fail(in, OUT_INTERNAL, "it cannot be marked as a copy");
        return 0;
    }
    in->state = SNAP_IN_STAGED;
    consensus_arm(in->args.consensus);
    tell_end(in, in->from, in->remote_id, in->index, OUT_OK);
    if (in->term == 0)
        return 0;
    return raft_step(consensus_raft(in->args.consensus), &msg) != 0 ? -EBADMSG : 0;
}

bool snap_receiver_on_done(struct snap_receiver *in, const struct ipc_frame *f)
{
    struct proto_outcome outcome;
    struct proto_snap_meta meta;

    if (in->state != SNAP_IN_ACTIVATING || f->id != in->local_id)
        return false;
    if (proto_outcome_decode(f->body, &outcome) != 0 || outcome.outcome != OUT_OK ||
        proto_snap_meta_decode(buf_bytes(&in->meta), &meta) != 0)
        daemon_fatal(in->args.self->daemon, "the received keyspace could not be activated");
    log_info("the keyspace is now at index %" PRIu64 ", received from member %016" PRIx64,
             meta.index, in->from);
    in->snapshots_received++;
    in->source_process = peers_process(in->args.peers, in->from);
    in->source_term = in->term;
    hashes_reset(in->args.hashes);
    differences_settle_all(in->args.differences, UINT64_MAX);
    feed_on_snapshot(in->args.feed, &meta);
    in_clear(in, true); /* `meta` points into the buffer that this clears. */
    return true;
}

/* Returns "" if the former keyspace may be deleted. A repair then leaves that to the operator. */
static const char *why_keep_former(const struct snap_receiver *in)
{
    if (in->may_have_forked)
        return FORK_IS_POSSIBLE_TEXT;
    /* A keyspace that this member has asked for is used only if it fits the log. */
    if (stored_link_is_repairing(in->args.stored))
        return in->term != 0 && sender_may_lack_writes(in) ? ROLLBACK_IS_POSSIBLE_TEXT : "";
    if (differences_exist(in->args.differences))
        return "it was found to differ from another member's, and no majority had decided. It may be the "
               "right one (docs/reference/diverged-data.md). Otherwise delete it with conclave clean";
    if (in->snapshots_received == 0 && in->comparison != PEER_COMPARISON_DONE &&
        in->args.began_with_original(in->args.user))
        return "neither it nor the received one has been compared since the upgrade. If the members differed "
               "before, it may be the right one (docs/reference/diverged-data.md). Otherwise delete it with conclave clean";
    if (sender_may_lack_writes(in))
        return ROLLBACK_IS_POSSIBLE_TEXT;
    return "";
}

static void activate(struct snap_receiver *in)
{
    const struct raft *raft = consensus_raft(in->args.consensus);
    const char *why_keep = why_keep_former(in); /* It depends on the previous source. */

    forks_on_snapshot(in->args.forks, raft_leader(raft), sender_may_lack_writes(in));
    in->state = SNAP_IN_ACTIVATING;
    if (stored_link_is_repairing(in->args.stored)) { /* No SNAP_DONE follows. */
        in->source_process = peers_process(in->args.peers, raft_leader(raft));
        in->source_term = raft_get_term(raft);
    }
    stored_link_send(in->args.stored, PROTO_SNAP_ACTIVATE, in->local_id, bytes_str(why_keep));
}

void snap_receiver_activate(struct snap_receiver *in, const struct raft_snapshot *s)
{
    if ((!stored_link_is_up(in->args.stored) && !stored_link_is_repairing(in->args.stored)) ||
        in->state == SNAP_IN_ACTIVATING)
        return;
    if (in->state != SNAP_IN_STAGED || in->index != s->index)
        /* The log has no trace of this snapshot, so a restart makes the core forget it. */
        daemon_exit(in->args.self->daemon, DAEMON_EXIT_RESTART,
                    "the received keyspace at index %" PRIu64 " is gone", s->index);
    activate(in);
}

void snap_receiver_settle(struct snap_receiver *in)
{
    if (in->state != SNAP_IN_STAGED)
        return;
    if (stored_link_is_repairing(in->args.stored))
        in->state = SNAP_IN_HELD;
    else
        in_fail(in, OUT_CANCELED, "the log has caught up, or the leader changed");
}

uint64_t snap_receiver_source(const struct snap_receiver *in)
{
    return in->state != SNAP_IN_NONE ? in->from : 0;
}

bool snap_receiver_is_fetching(const struct snap_receiver *in)
{
    return in->state == SNAP_IN_RECEIVING && in->term == 0;
}

uint64_t snap_receiver_missing_bytes(const struct snap_receiver *in, uint64_t total_bytes)
{
    if (in->state == SNAP_IN_NONE)
        return total_bytes;
    return in->state == SNAP_IN_RECEIVING ? total_bytes - MIN(in->consumed_bytes, total_bytes) : 0;
}

bool snap_receiver_has_keyspace_of(const struct snap_receiver *in, uint64_t id)
{
    return has_copy_from(in, id) || (in->state >= SNAP_IN_STAGED && in->from == id);
}

uint64_t snap_receiver_held_index(const struct snap_receiver *in)
{
    return in->state == SNAP_IN_HELD ? in->index : 0;
}

void snap_receiver_release(struct snap_receiver *in, bool use)
{
    assert(in->state == SNAP_IN_HELD);
    if (use)
        activate(in);
    else
        in_fail(in, OUT_CANCELED, "it is older than this member's log");
}

void snap_receiver_on_peer_up(struct snap_receiver *in, uint64_t peer_id)
{
    if (in->report.to == peer_id)
        send_report(in);
}

/* A member under repair has to give up before it can ask another one. A leader just begins again. */
static bool awaits_fetched_chunk(const struct snap_receiver *in)
{
    return snap_receiver_is_fetching(in) && !in->has_last_chunk;
}

void snap_receiver_on_peer_down(struct snap_receiver *in, uint64_t peer_id)
{
    if (!awaits_fetched_chunk(in) || in->from != peer_id)
        return;
    if (in->consumed_bytes == 0)
        in_fail(in, OUT_CANCELED, "the connection broke");
    else if (in->cut_ms == 0)
        in->cut_ms = self_now_ms(in->args.self);
}

void snap_receiver_on_peer_gone(struct snap_receiver *in, uint64_t peer_id)
{
    if (awaits_fetched_chunk(in) && in->from == peer_id && in->cut_ms != 0)
        in_fail(in, OUT_CANCELED, "the connection broke");
}

void snap_receiver_on_stored_down(struct snap_receiver *in)
{
    if (in->state == SNAP_IN_RECEIVING)
        in_fail(in, OUT_INTERNAL, "stored went away");
    else /* stored's next HELLO shows whether it activated the snapshot. */
        in_clear(in, in->state == SNAP_IN_ACTIVATING);
}

void snap_receiver_tick(struct snap_receiver *in)
{
    uint64_t now = self_now_ms(in->args.self);

    if (awaits_fetched_chunk(in) && in->cut_ms != 0 && now - in->cut_ms > TRANSFER_RESUME_MS)
        in_fail(in, OUT_CANCELED, "the connection broke");
    else if (in->state == SNAP_IN_RECEIVING && now - in->progress_ms > TRANSFER_STALL_MS)
        in_fail(in, OUT_TIMEOUT, "no progress");
}
