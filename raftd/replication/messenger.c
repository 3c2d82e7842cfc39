/* Encodes and decodes Raft messages, and holds back those that a member must not get. */
#include "raftd/replication/messenger.h"

#include <errno.h>
#include <stdlib.h>
#include "lib/proto/cluster_version.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/logs/own_log.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/members/notices.h"
#include "raftd/members/membership.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/replication/appends.h"
#include "raftd/replication/leader_guard.h"
#include "raftd/self.h"

enum { REJECTION_MS = 10000 };

struct messenger {
    struct messenger_args args;
    struct appends appends;
    bool refuses_entries;
    raft_term rejected_term; /* of the last append that was let through meanwhile, to be rejected */
    uint64_t rejected_ms;
};

struct messenger *messenger_new(const struct messenger_args *args)
{
    struct messenger *ms = xcalloc(1, sizeof(*ms));

    ms->args = *args;
    return ms;
}

void messenger_free(struct messenger *ms)
{
    free(ms);
}

/* An entry can be in the log before its version is committed. A member that would skip it is refused. */
static bool is_applicable(const struct messenger *ms, const struct raft_msg *m)
{
    for (uint32_t i = 0; m->type == RAFT_MSG_APPEND && i < m->entry_count; i++) {
        unsigned int needed = cluster_version_needed(raft_entry_bytes(m->entries[i]));

        if (UNLIKELY(needed > CLUSTER_VERSION_MIN) && peers_is_up(ms->args.peers, m->to) &&
            peers_version(ms->args.peers, m->to) < needed) {
            peers_require_version(ms->args.peers, needed);
            return false;
        }
    }
    return true;
}

void messenger_send(struct messenger *ms, const struct raft_msg *m)
{
    enum peer_lane lane = peer_raft_msg_is_control(m) ? PEER_LANE_MAIN : PEER_LANE_ENTRIES;
    struct buf *b = NULL;
    size_t start;

    if (!peer_logs_refuses(ms->args.logs, m->to) && is_applicable(ms, m)) {
        peer_logs_tell(ms->args.logs, m->to, lane);
        b = peers_begin(ms->args.peers, m->to, lane, PEER_RAFT);
    }
    if (b == NULL) {
        if (m->type == RAFT_MSG_APPEND)
            appends_failed(&ms->appends, m->to);
        raft_report_unreachable(consensus_raft(ms->args.consensus), m->to);
        return;
    }
    start = b->len;
    peer_raft_msg_encode(b, m);
    if (m->type == RAFT_MSG_APPEND)
        appends_sent(&ms->appends, m->to, m->log_index + m->entry_count, b->len - start,
                     loop_clock_ns());
    peers_end(ms->args.peers);
}

static void count_append(struct messenger *ms, const struct raft_msg *m, size_t bytes)
{
    if (m->type == RAFT_MSG_APPEND)
        appends_received(&ms->appends, bytes, loop_clock_ns());
    else if (m->type == RAFT_MSG_APPEND_RESP && m->reject)
        appends_failed(&ms->appends, m->from);
    else if (m->type == RAFT_MSG_APPEND_RESP)
        appends_acknowledged(&ms->appends, m->from, m->log_index, loop_clock_ns());
}

/* The rejection of an empty append beyond the log makes the leader send its whole window again, so that
 * has to be rare. A new leader needs one to learn which entries to hold. */
static bool is_refused(struct messenger *ms, const struct raft_msg *m)
{
    uint64_t now_ms = self_now_ms(ms->args.self);

    if (!ms->refuses_entries || m->type != RAFT_MSG_APPEND)
        return false;
    if (m->entry_count != 0 || m->log_index <= consensus_status(ms->args.consensus)->last_index)
        return m->entry_count != 0;
    if (m->term == ms->rejected_term && now_ms - ms->rejected_ms < REJECTION_MS)
        return true;
    ms->rejected_term = m->term;
    ms->rejected_ms = now_ms;
    return false;
}

int messenger_on_frame(struct messenger *ms, const struct peer_header *h,
                       const struct peer_frame *f)
{
    struct raft *raft = consensus_raft(ms->args.consensus);
    struct raft_msg m;
    int out;

    if (raft == NULL)
        return 0;
    /* Its higher term would depose the leader, whose absence then confirms the notice. */
    if (notices_have_sender(ms->args.notices, h->from) && raft_leader(raft) != h->from)
        return 0;
    if (peer_raft_msg_decode(f->body, h, &m) != 0)
        return -EBADMSG;
    /* The notes on its log are gone, so nothing else shows that a removed founder has bootstrapped
     * again. */
    if ((m.type == RAFT_MSG_APPEND || m.type == RAFT_MSG_HEARTBEAT) &&
        raft_leader(raft) != h->from &&
        raftd_members_is_removed(membership_members(ms->args.membership), h->from)) {
        raft_msg_fini(&m);
        return 0;
    }
    own_log_check_leader(ms->args.self, membership_members(ms->args.membership), raft, &m);
    if (is_refused(ms, &m) || !leader_guard_admits(ms->args.guard, &m)) {
        raft_msg_fini(&m);
        return 0;
    }
    count_append(ms, &m, f->body.len);
    feed_on_message(ms->args.feed, &m);
    out = raft_step(raft, &m);
    raft_msg_fini(&m);
    consensus_arm(ms->args.consensus);
    return out != 0 ? -EBADMSG : 0;
}

void messenger_refuse_entries(struct messenger *ms, bool refuses)
{
    ms->refuses_entries = refuses;
}

const struct appends *messenger_appends(const struct messenger *ms)
{
    return &ms->appends;
}
