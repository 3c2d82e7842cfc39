/*
 * A v3 call at a member: lib/server's call, the caller's identity, and one request to raftd or stored.
 *
 * Each row of lib/api/methods.def has a handler v3_<id> in the file of its service. A handler that
 * only waits for call->backend needs no cleanup. Any other keeps its state in call->state.
 */
#ifndef CONCLAVE_GATEWAYD_V3_CALL_H
#define CONCLAVE_GATEWAYD_V3_CALL_H

#include <assert.h>
#include "gatewayd/backend/auth_cache.h"
#include "gatewayd/backend/backend.h"
#include "gatewayd/backend/token_gate.h"
#include "lib/etcd/fields.h"
#include "lib/server/call.h"
#include "lib/wire/pb.h"

struct gatewayd;
struct grpc_call;

/* What a message of a stream needs of the caller's token. */
enum token_need {
    TOKEN_NOT_NEEDED,
    TOKEN_SHOWN, /* It must be valid, but its time runs on. */
    TOKEN_USED,
};

/* Which changes a member that lags must have applied before it may trust a caller's identity. */
enum confirmation {
    CONFIRM_NOTHING, /* stored refuses an outdated identity by itself, or the call has none */
    CONFIRM_LOGOUTS, /* An open token gate suffices. */
    CONFIRM_ALL,     /* It takes a new read index. */
};

/* Only `run` is required, and on_message for a bidirectional stream. */
struct v3_handler {
    /* Runs once the method's auth rule is met: with the request, or at the start of a stream. */
    void (*run)(struct grpc_call *call);
    void (*on_message)(struct grpc_call *call, struct bytes message); /* borrowed */
    enum token_need (*token_need)(struct bytes message);              /* NULL: TOKEN_USED */
    void (*on_message_waits)(struct grpc_call *call); /* for stored to check the caller's token */
    void (*on_refreshed)(struct grpc_call *call);     /* ends grpc_auth_refresh */
    void (*on_half_closed)(struct grpc_call *call);
    void (*on_drained)(struct grpc_call *call); /* the client has taken all that was sent */
    /* Replaces OUT_TIMEOUT when grpc_forward_read gets no result in time. */
    void (*on_late)(struct grpc_call *call);
    enum member_service partial_service; /* as in backend_call */
};

#define METHOD(id, ...) extern const struct v3_handler v3_##id;
#include "lib/api/methods.def"
#undef METHOD

struct grpc_call {
    struct server_call base;
    struct gatewayd *gw;
    const struct v3_handler *handler;
    struct backend_call backend;
    void *state; /* the handler's own; free_state runs when the call is closed */
    void (*free_state)(struct grpc_call *call);
    struct buf rewritten; /* Unless it is empty, grpc_forward_proposal sends it for the request. */

    /* identity.c */
    bool was_refused;            /* as outdated */
    struct buf refused_identity; /* the last such */
    enum confirmation confirmation;
    bool has_read_index;    /* for that confirmation */
    uint64_t login_changes; /* gatewayd's count when the handler ran */
    struct token_doubt doubt;
    struct auth_stamp *stamp; /* what backend.identity points into */
    struct auth_waiter auth_waiter;
    void (*auth_resolved)(struct grpc_call *call, int outcome);
    int auth_outcome; /* of a stream: for the current message */
    bool auth_waiting, auth_half_closed;
    bool auth_is_passive;      /* the lookup is for a message with TOKEN_SHOWN */
    bool auth_use_waits;       /* a message with TOKEN_USED is queued behind it */
    struct buf auth_queue;     /* messages that wait for the identity */
    struct buf retired_stamps; /* that a backend call in flight may point into */

    struct loop_timer *status_timer; /* status.c */
    bool awaits_json_gate;           /* json_gate.c, which holds the call's messages */

    /* steering.c */
    struct list parked;    /* all zero unless it is */
    uint64_t trial_end_ms; /* 0: it has not been on trial */
    bool stays;            /* Its client has no other member. */

    /* quota.c */
    struct {
        enum proto_kind kind;
        uint8_t cost[8];
    } quota;
};

/* Appends the ResponseHeader, which is the first field of every response. */
static inline void grpc_put_header(struct buf *out, const struct proto_raft_status *raft,
                                   int64_t revision)
{
    size_t at;

    pb_put_tag(out, PB_RANGE_RESPONSE__HEADER, PB_LENGTH);
    buf_append_u8(out, 0);
    at = out->len;
    pb_put_u64(out, PB_RESPONSE_HEADER__CLUSTER_ID, raft->cluster_id);
    pb_put_u64(out, PB_RESPONSE_HEADER__MEMBER_ID, raft->member_id);
    pb_put_i64(out, PB_RESPONSE_HEADER__REVISION, revision);
    pb_put_u64(out, PB_RESPONSE_HEADER__RAFT_TERM, raft->term);
    assert(out->len - at < 0x80); /* four numbers */
    out->data[at - 1] = (uint8_t)(out->len - at);
}

static inline void grpc_reply(struct grpc_call *call, struct bytes message)
{
    server_call_reply(&call->base, message);
}

void grpc_fail_outcome(struct grpc_call *call, int outcome);

#endif
