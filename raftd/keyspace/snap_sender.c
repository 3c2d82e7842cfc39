/*
 * Passes chunks on unchanged, over the bulk connection. The follower's acknowledgements are passed
 * back to stored, so stored's window spans all hops and no queue grows in between.
 *
 * A chunk is kept until it is acknowledged. After a broken connection those chunks are sent again,
 * and the receiver takes the ones that it lacks, so that stored notices nothing on either side.
 */
#include "raftd/keyspace/snap_sender.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/differences.h"
#include "raftd/keyspace/feed.h"
#include "raftd/keyspace/transfers.h"
#include "raftd/links/stored_link.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

enum { BUSY_PAUSE_MS = 1000 }; /* after a receiver has said that it cannot take a snapshot yet */
enum { RESEND_MS = 1000 };

struct chunk {
    struct list node;
    uint64_t end_offset;
    size_t len;
    uint8_t body[]; /* proto_snap_chunk */
};

struct outgoing {
    struct list node;
    uint64_t peer_id, transfer_id, term, index, started_ms, acked_ms;
    bool started;
    bool fetched;                    /* The receiver asked for it, not the core. */
    uint64_t index_min, total_bytes; /* of this member's keyspace when the transfer began */
    uint64_t sent_bytes, acked_bytes;
    struct list unacked;
    /* Chunks may be lost, until one is acknowledged that was first sent after the last cut or resend. */
    bool was_cut;
    uint64_t doubtful_bytes; /* sent_bytes at that time */
    uint64_t connected_ms, resent_ms;
};

struct snap_sender {
    struct snap_sender_args args;
    struct list queue; /* only the first transfer can be started */
    uint64_t paused_until_ms;
    bool is_withholding; /* which is logged once */
    uint64_t snapshots_sent;
};

struct snap_sender *snap_sender_new(const struct snap_sender_args *args)
{
    struct snap_sender *s = xcalloc(1, sizeof(*s));

    s->args = *args;
    list_init(&s->queue);
    return s;
}

static void forget_chunks(struct outgoing *out, uint64_t end_offset)
{
    while (!list_empty(&out->unacked) &&
           LIST_ENTRY(out->unacked.next, struct chunk, node)->end_offset <= end_offset)
        free(LIST_ENTRY(list_pop_front(&out->unacked), struct chunk, node));
}

static void out_free(struct outgoing *out)
{
    list_remove(&out->node);
    forget_chunks(out, UINT64_MAX);
    free(out);
}

void snap_sender_free(struct snap_sender *s)
{
    if (s == NULL)
        return;
    while (!list_empty(&s->queue))
        out_free(LIST_ENTRY(s->queue.next, struct outgoing, node));
    free(s);
}

/* ---- the queue ---- */

static struct outgoing *out_first(struct snap_sender *s)
{
    if (list_empty(&s->queue))
        return NULL;
    return LIST_ENTRY(s->queue.next, struct outgoing, node);
}

static struct outgoing *out_by_id(struct snap_sender *s, uint64_t transfer_id)
{
    struct outgoing *out = out_first(s);

    return out != NULL && out->started && out->transfer_id == transfer_id ? out : NULL;
}

/* Whether or not it knows of the difference, the receiver may be the member that is right, and all
 * members would agree once it is a copy. */
static bool withholds(struct snap_sender *s, const struct outgoing *out)
{
    bool differs = differences_exist(s->args.differences);

    if (differs && !s->is_withholding)
        log_warn(
            "member %016" PRIx64
            " has to wait for its snapshot, because this member's keyspace differs from another's, and no majority has confirmed it",
            out->peer_id);
    s->is_withholding = differs;
    return differs;
}

static void out_start(struct snap_sender *s)
{
    struct outgoing *out = out_first(s);

    if (out == NULL || out->started || !stored_link_is_up(s->args.stored) ||
        self_now_ms(s->args.self) < s->paused_until_ms || withholds(s, out))
        return;
    out->transfer_id = transfers_new_id(s->args.transfers);
    if (!stored_link_send(s->args.stored, PROTO_SNAP_SEND, out->transfer_id, BYTES_EMPTY))
        return;
    out->started = true;
    out->started_ms = self_now_ms(s->args.self);
    transfers_begin(s->args.transfers, out->peer_id, TRANSFER_SEND);
    out->term = out->fetched ? 0 : raft_get_term(consensus_raft(s->args.consensus));
    out->acked_ms = out->connected_ms = self_now_ms(s->args.self);
    out->index_min = MAX(feed_applied_index(s->args.feed), (uint64_t)1);
    out->total_bytes = feed_keyspace_bytes(s->args.feed);
    log_info("sending the keyspace to member %016" PRIx64, out->peer_id);
}

/* An index of 0 means that the transfer failed. */
static void out_end(struct snap_sender *s, struct outgoing *out, uint64_t index, const char *why)
{
    uint64_t peer_id = out->peer_id;

    if (out->started)
        transfers_end(s->args.transfers, peer_id, TRANSFER_SEND, index != 0,
                      self_now_ms(s->args.self) - out->started_ms);
    if (index != 0) {
        s->snapshots_sent++;
        log_info("member %016" PRIx64 " has the keyspace at index %" PRIu64, peer_id, index);
    } else {
        log_warn("sending the keyspace to member %016" PRIx64 " failed: %s", peer_id, why);
    }
    if (!out->fetched)
        raft_report_snapshot(consensus_raft(s->args.consensus), peer_id, index);
    out_free(out);
    out_start(s);
    consensus_arm(s->args.consensus);
}

static void send_peer_id(struct snap_sender *s, uint64_t to, enum peer_type type,
                         uint64_t transfer_id)
{
    struct buf *b = peers_begin(s->args.peers, to, PEER_LANE_BULK, type);

    if (b == NULL)
        return;
    wire_put_u64(b, transfer_id);
    peers_end(s->args.peers);
}

static void out_abort(struct snap_sender *s, struct outgoing *out, const char *why)
{
    if (out->started) {
        stored_link_send(s->args.stored, PROTO_SNAP_CANCEL, out->transfer_id, BYTES_EMPTY);
        send_peer_id(s, out->peer_id, PEER_SNAP_CANCEL, out->transfer_id);
    }
    out_end(s, out, 0, why);
}

static void enqueue(struct snap_sender *s, uint64_t peer_id, bool fetched)
{
    struct outgoing *out = xcalloc(1, sizeof(*out));

    out->peer_id = peer_id;
    out->fetched = fetched;
    list_init(&out->unacked);
    out->acked_ms = self_now_ms(s->args.self);
    list_push_back(&s->queue, &out->node);
    out_start(s);
}

/* Without an acknowledgement, the receiver may not even know of the transfer. */
static void out_cut(struct snap_sender *s, struct outgoing *out)
{
    out->doubtful_bytes = out->sent_bytes;
    if (out->acked_bytes != 0)
        out->was_cut = true;
    else
        out_abort(s, out, "the connection broke");
}

void snap_sender_add(struct snap_sender *s, uint64_t peer_id)
{
    /* A fetched keyspace is of no use to a member that the log does not reach. */
    LIST_FOREACH_SAFE(it, tmp, &s->queue) {
        struct outgoing *out = LIST_ENTRY(it, struct outgoing, node);

        if (out->peer_id == peer_id && out->fetched)
            out_abort(s, out, "its log has to be replaced too");
    }
    enqueue(s, peer_id, false);
}

void snap_sender_add_fetched(struct snap_sender *s, uint64_t peer_id)
{
    LIST_FOREACH(it, &s->queue) {
        if (LIST_ENTRY(it, struct outgoing, node)->peer_id == peer_id)
            return;
    }
    enqueue(s, peer_id, true);
}

uint64_t snap_sender_sent_count(const struct snap_sender *s)
{
    return s->snapshots_sent;
}

struct snap_progress snap_sender_progress(struct snap_sender *s, uint64_t peer_id)
{
    const struct outgoing *out = out_first(s);

    if (out == NULL || out->peer_id != peer_id || !out->started || out->fetched)
        return (struct snap_progress){0};
    return (struct snap_progress){.index = out->index != 0 ? out->index : out->index_min,
                                  .sent_bytes = out->acked_bytes,
                                  .total_bytes = out->total_bytes};
}

/* ---- frames ---- */

int snap_sender_on_meta(struct snap_sender *s, const struct ipc_frame *f)
{
    struct outgoing *out = out_by_id(s, f->id);
    struct proto_snap_meta meta;
    struct peer_snap_meta m;
    struct buf *b;

    if (out == NULL)
        return 0;
    if (proto_snap_meta_decode(f->body, &meta) != 0) {
        out_abort(s, out, "malformed meta data");
        return -EBADMSG;
    }
    out->index = meta.index;
    /* The receiver responds only while the main connection is up. */
    b = peers_is_up(s->args.peers, out->peer_id)
            ? peers_begin(s->args.peers, out->peer_id, PEER_LANE_BULK, PEER_SNAP_META)
            : NULL;
    if (b == NULL) {
        out_abort(s, out, "not connected");
        return 0;
    }
    m = (struct peer_snap_meta){
        .transfer_id = out->transfer_id, .term = out->term, .meta = f->body};
    m.comparison = s->args.get_comparison(s->args.user);
    peer_snap_meta_encode(b, &m);
    peers_end(s->args.peers);
    return 0;
}

static bool send_chunk(struct snap_sender *s, const struct outgoing *out, const struct chunk *chunk)
{
    struct buf *b = peers_begin(s->args.peers, out->peer_id, PEER_LANE_BULK, PEER_SNAP_CHUNK);

    if (b == NULL)
        return false;
    wire_put_u64(b, out->transfer_id);
    buf_append(b, chunk->body, chunk->len);
    peers_end(s->args.peers);
    return true;
}

void snap_sender_on_chunk(struct snap_sender *s, const struct ipc_frame *f)
{
    struct outgoing *out = out_by_id(s, f->id);
    struct proto_snap_chunk m;
    struct chunk *chunk;

    if (out == NULL)
        return;
    if (withholds(s, out)) {
        out_abort(s, out, "the keyspaces were found to differ");
        return;
    }
    if (proto_snap_chunk_decode(f->body, &m) != 0) {
        out_abort(s, out, "malformed chunk");
        return;
    }
    chunk = xmalloc(sizeof(*chunk) + f->body.len);
    out->sent_bytes = m.offset + m.data.len;
    /* Only the end of the transfer acknowledges the last chunk. */
    *chunk =
        (struct chunk){.end_offset = m.last ? UINT64_MAX : out->sent_bytes, .len = f->body.len};
    memcpy(chunk->body, f->body.data, f->body.len);
    list_push_back(&out->unacked, &chunk->node);
    if (!send_chunk(s, out, chunk))
        out_cut(s, out);
}

void snap_sender_on_cancel(struct snap_sender *s, const struct ipc_frame *f)
{
    struct outgoing *out = out_by_id(s, f->id);

    if (out != NULL)
        out_abort(s, out, "stored gave up");
}

int snap_sender_on_ack(struct snap_sender *s, uint64_t from, struct bytes body)
{
    struct peer_snap_ack m;
    struct outgoing *out;
    struct buf *b;

    if (peer_snap_ack_decode(body, &m) != 0)
        return -EBADMSG;
    out = out_by_id(s, m.transfer_id);
    if (out == NULL || out->peer_id != from)
        return 0;
    if (m.consumed > out->acked_bytes) {
        out->acked_bytes = m.consumed;
        out->acked_ms = self_now_ms(s->args.self);
        out->was_cut = out->was_cut && m.consumed <= out->doubtful_bytes;
        forget_chunks(out, m.consumed);
    }
    b = stored_link_begin(s->args.stored, PROTO_SNAP_ACK, out->transfer_id);
    if (b == NULL)
        return 0;
    proto_u64_encode(b, &(struct proto_u64){.value = m.consumed});
    stored_link_end(s->args.stored);
    return 0;
}

int snap_sender_on_end(struct snap_sender *s, uint64_t from, struct bytes body)
{
    struct peer_snap_end m;
    struct outgoing *out;

    if (peer_snap_end_decode(body, &m) != 0)
        return -EBADMSG;
    out = out_by_id(s, m.transfer_id);
    if (out == NULL || out->peer_id != from)
        return 0;
    if (m.outcome == OUT_TOO_MANY_REQUESTS)
        s->paused_until_ms = self_now_ms(s->args.self) + BUSY_PAUSE_MS;
    if (m.index == 0 || m.index != out->index)
        out_abort(s, out, outcome_name(m.outcome));
    else
        out_end(s, out, m.index, NULL);
    return 0;
}

/* ---- reasons to give up ---- */

void snap_sender_on_peer_down(struct snap_sender *s, uint64_t peer_id)
{
    LIST_FOREACH_SAFE(it, tmp, &s->queue) {
        struct outgoing *out = LIST_ENTRY(it, struct outgoing, node);

        if (out->peer_id == peer_id)
            out_cut(s, out);
    }
}

void snap_sender_on_peer_gone(struct snap_sender *s, uint64_t peer_id)
{
    struct outgoing *out = out_first(s);

    if (out != NULL && out->peer_id == peer_id && out->was_cut)
        out_abort(s, out, "the connection broke");
}

void snap_sender_on_stored_down(struct snap_sender *s)
{
    struct outgoing *out = out_first(s);

    if (out != NULL && out->started)
        out_abort(s, out, "stored went away");
}

void snap_sender_on_role_changed(struct snap_sender *s)
{
    LIST_FOREACH_SAFE(it, tmp, &s->queue) {
        struct outgoing *out = LIST_ENTRY(it, struct outgoing, node);

        if (!out->fetched && !consensus_is_leader(s->args.consensus))
            out_abort(s, out, "no longer leader");
    }
}

/* The first frames of a new connection may not be heard either, so this is repeated. */
static void resend_if_due(struct snap_sender *s, struct outgoing *out, uint64_t now_ms)
{
    if (!out->was_cut || out->connected_ms != now_ms ||
        now_ms - MAX(out->acked_ms, out->resent_ms) < self_scaled_ms(s->args.self, RESEND_MS) ||
        peers_backlog(s->args.peers, out->peer_id, PEER_LANE_BULK) != 0)
        return;
    out->resent_ms = now_ms;
    out->doubtful_bytes = out->sent_bytes;
    LIST_FOREACH(it, &out->unacked) {
        if (!send_chunk(s, out, LIST_ENTRY(it, struct chunk, node)))
            return;
    }
}

static void out_tick(struct snap_sender *s, struct outgoing *out)
{
    uint64_t now = self_now_ms(s->args.self);

    if (peers_is_up(s->args.peers, out->peer_id))
        out->connected_ms = now;
    if (now - out->connected_ms > TRANSFER_RESUME_MS ||
        (out->was_cut && !peers_has(s->args.peers, out->peer_id)))
        out_abort(s, out, "the connection broke");
    else if (now - out->acked_ms > TRANSFER_STALL_MS)
        out_abort(s, out, "no progress");
    else
        resend_if_due(s, out, now);
}

void snap_sender_tick(struct snap_sender *s)
{
    struct outgoing *out = out_first(s);

    if (out != NULL && out->started)
        out_tick(s, out);
    out_start(s);
}
