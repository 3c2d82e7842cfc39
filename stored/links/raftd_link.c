/* Keeps the newest ROLE of the connection and answers questions about it. */
#include "stored/links/raftd_link.h"

#include <stdlib.h>

#include "lib/ipc/ipc.h"
#include "lib/proto/entry.h"
#include "lib/proto/messages.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv.h"
#include "stored/state/state.h"

enum { ELECTION_TIMEOUT_MS_DEFAULT = 1000, DRAIN_MS = 200 };

struct stored_raftd {
    struct stored_raftd_args args;
    struct ipc_link *link;
    bool is_up, have_role;
    struct proto_raft_status role;
    uint64_t first_commit_index; /* in the first ROLE of this connection */
    uint64_t last_barrier_id;
};

int stored_raftd_start(struct stored_raftd *raftd, const struct ipc_link_args *args)
{
    return ipc_link_start(args, &raftd->link);
}

void stored_raftd_stop(struct stored_raftd *raftd)
{
    ipc_link_stop(raftd->link, DRAIN_MS);
    raftd->link = NULL;
    stored_raftd_set_up(raftd, false);
}

void stored_raftd_set_up(struct stored_raftd *raftd, bool is_up)
{
    raftd->is_up = is_up;
    raftd->have_role = false; /* A grant of local reads ends with the connection that brought it. */
}

void stored_raftd_set_role(struct stored_raftd *raftd, const struct proto_raft_status *role)
{
    raftd->role = *role;
    if (!raftd->have_role)
        raftd->first_commit_index = role->commit_index;
    raftd->have_role = true;
}

struct ipc_link *stored_raftd_link(const struct stored_raftd *raftd)
{
    return raftd->link;
}

bool stored_raftd_is_up(const struct stored_raftd *raftd)
{
    return raftd->is_up;
}

bool stored_raftd_has_role(const struct stored_raftd *raftd)
{
    return raftd->is_up && raftd->have_role;
}

const struct proto_raft_status *stored_raftd_role(const struct stored_raftd *raftd)
{
    return &raftd->role;
}

bool stored_raftd_is_caught_up(const struct stored_raftd *raftd)
{
    return raftd->have_role && stored_state_kv(raftd->args.state) != NULL &&
           kv_applied_index(stored_state_kv(raftd->args.state)) >= raftd->first_commit_index;
}

uint64_t stored_raftd_election_ms(const struct stored_raftd *raftd)
{
    return raftd->role.election_timeout_ms != 0 ? raftd->role.election_timeout_ms
                                                : ELECTION_TIMEOUT_MS_DEFAULT;
}

bool stored_raftd_has_leader(const struct stored_raftd *raftd)
{
    return raftd->is_up && raftd->have_role && raftd->role.leader_id != 0;
}

struct kv_header stored_raftd_header(const struct stored_raftd *raftd)
{
    return (struct kv_header){stored_state_cluster_id(raftd->args.state),
                              stored_state_member_id(raftd->args.state), raftd->role.term};
}

/* The grant counts only once all entries that were committed before it are applied. */
bool stored_raftd_needs_no_barrier(const struct stored_raftd *raftd)
{
    return raftd->is_up && raftd->have_role && raftd->role.local_reads &&
           kv_applied_index(stored_state_kv(raftd->args.state)) >= raftd->role.commit_index;
}

void stored_raftd_propose_own(struct stored_raftd *raftd, uint64_t term, enum proto_kind kind,
                              struct bytes body)
{
    struct buf *b = ipc_link_begin(raftd->link, PROTO_PROPOSE_OWN, 0);

    if (b == NULL)
        return;
    proto_propose_own_encode(b,
                             &(struct proto_propose_own){.term = term, .kind = kind, .body = body});
    ipc_link_end(raftd->link);
}

void stored_raftd_reply(struct stored_raftd *raftd, uint64_t id,
                        const struct proto_forward_reply *m)
{
    struct buf *b = ipc_link_begin(raftd->link, PROTO_FORWARD_REPLY, id);

    if (b == NULL)
        return;
    proto_forward_reply_encode(b, m);
    ipc_link_end(raftd->link);
}

uint64_t stored_raftd_new_barrier_id(struct stored_raftd *raftd)
{
    return ++raftd->last_barrier_id;
}

struct stored_raftd *stored_raftd_new(const struct stored_raftd_args *args)
{
    struct stored_raftd *raftd = xcalloc(1, sizeof(*raftd));

    raftd->args = *args;
    return raftd;
}

void stored_raftd_free(struct stored_raftd *raftd)
{
    free(raftd);
}
