/*
 * The state that backend.c (the calls) and backend_links.c (the links to raftd and stored) share.
 */
#ifndef CONCLAVE_GATEWAYD_BACKEND_BACKEND_INTERNAL_H
#define CONCLAVE_GATEWAYD_BACKEND_BACKEND_INTERNAL_H

#include "gatewayd/backend/backend.h"

#include "gatewayd/backend/liveness.h"
#include "lib/ipc/ipc.h"
#include "lib/proto/outcome.h"
#include "lib/util/containers/hmap.h"

struct backend {
    struct backend_args args;
    struct ipc_link *raftd, *stored;
    struct loop_timer *expire_timer;
    struct hmap calls_by_id;
    struct list calls; /* starting order */
    uint64_t next_id;
    uint64_t stored_generation;
    enum member_service service; /* as stored has told it over the link that is up */
    size_t inflight_bytes;
    bool unsent; /* some call may be waiting for a link */
    bool is_stopping;
    struct proto_raft_status status;
    enum member_state reported_state; /* status has it unless a daemon has failed */
    struct liveness raftd_life, stored_life;
    bool has_failed;
    struct proto_auth_state auth;
    void (*on_logout)(void *user);
    void *logout_user;
    uint64_t revocation_count; /* that stored has announced */
    bool auth_known;           /* since the link to stored is up */
    struct proto_space space;
};

static inline void forget(struct backend *b, struct backend_call *call)
{
    hmap_remove(&b->calls_by_id, call->id);
    list_remove(&call->node);
    b->inflight_bytes -= call->body.len;
    budget_release(&call->claim);
}

static inline bool is_in_stored(const struct backend_call *call)
{
    return call->type == BACKEND_READ ? call->sent : call->is_applied;
}

/* backend.c */
void backend_finish(struct backend *b, struct backend_call *call, int outcome);
uint32_t backend_connection_of(const struct backend_call *call);
bool backend_serves_all(const struct backend *b);
bool backend_try_send(struct backend *b, struct backend_call *call);
void backend_send_waiting(struct backend *b);
uint64_t backend_request_timeout_ns(const struct backend *b, enum backend_call_type type);
void backend_expires_in(struct backend *b, struct backend_call *call, uint64_t ns);
void backend_update_claim(struct backend_call *call);
void backend_acknowledge(struct backend *b, struct backend_call *call);

/* backend_links.c */
int backend_start_link(struct backend *b, const char *daemon, const struct ipc_link_ops *ops,
                       struct ipc_link **ret_link);
extern const struct ipc_link_ops backend_raftd_ops;
extern const struct ipc_link_ops backend_stored_ops;

#endif
