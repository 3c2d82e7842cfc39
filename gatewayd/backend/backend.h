/*
 * The daemons behind gatewayd: links to raftd and stored, and every request that is under way.
 *
 * A request is a backend_call embedded in its caller's object. It ends exactly once, by `done`
 * (with an outcome or the last bytes of the answer) or by backend_cancel. What happens when a
 * daemon dies (ARCHITECTURE.md "Failure"):
 * - a proposal that was sent has an unknown outcome: it ends with OUT_TIMEOUT_CONN_LOST;
 * - a proposal not sent yet, and any read of which no byte arrived, waits for the daemon to come
 *   back and is sent then: reads change nothing, so sending twice is safe;
 * - a read in the middle of its answer ends with OUT_TIMEOUT_CONN_LOST.
 * A call waits in the same way while stored serves only others (enum member_service).
 * A call that is not over after the request timeout (etcd: 5 s + 2 x election timeout) or its own
 * shorter deadline ends with OUT_TIMEOUT.
 *
 * A large response needs room in the budget (lib/server/budget.h). Without room, the read is
 * canceled in stored and sent again later, and a write's response waits in stored. The
 * caller sees only the delay.
 *
 * Loop thread only.
 */
#ifndef CONCLAVE_GATEWAYD_BACKEND_H
#define CONCLAVE_GATEWAYD_BACKEND_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/proto/entry.h"
#include "lib/proto/gatewayd_raftd.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/messages.h"
#include "lib/server/budget.h"
#include "lib/util/bytes.h"
#include "lib/util/containers/list.h"

struct backend;
struct backend_call;
struct buf;
struct loop;
struct server_request;

/*
 * Part of an answer, or its end. `outcome` 0: `part` is the next piece of a response message of
 * total_bytes; the call is over (and may be reused) when the pieces add up. Another outcome: over.
 * May start new calls; must not cancel others.
 */
typedef void (*backend_done)(struct backend_call *call, int outcome, struct bytes part,
                             uint64_t total_bytes);

enum backend_call_type {
    BACKEND_PROPOSE,
    BACKEND_READ,
    BACKEND_RAFT_STATUS,
    BACKEND_RAFT_METRICS,
    BACKEND_APPEND_STATS,
    BACKEND_RAFT_VIEW,
    BACKEND_RAFT_FIGURES,
    BACKEND_RAFT_CALL
};

struct backend_call {
    /* the caller's, set before the call starts */
    backend_done done;
    struct bytes body;     /* borrowed until the call is over */
    struct bytes identity; /* the caller's stamp (v3/identity.h), borrowed likewise; empty: none */
    uint64_t deadline_ns;  /* loop clock; 0: the request timeout alone */
    bool patient;          /* no request timeout: the deadline alone, or none */
    /* Although it is patient, it waits no longer than others for a daemon that is down. */
    bool is_prompt_until_sent;
    const char *peer;               /* the client's address, for the log; may be NULL */
    struct server_request *request; /* the client's; may be NULL */
    uint64_t key_tag; /* of the client's managed key, so that the leader can refuse it; or 0 */
    enum member_service partial_service; /* A read is also sent while stored serves only this. */
    /* the backend's */
    struct backend *owner;
    struct budget_claim claim; /* for what stored may send without an acknowledgment */
    struct list node;          /* in backend.calls while under way */
    enum backend_call_type type;
    uint8_t kind; /* proto_kind or proto_read_kind */
    bool linearizable;
    bool sent;
    bool is_applied; /* a proposal whose answer stored is working on */
    uint64_t member; /* of a raft call */
    uint64_t id;
    uint64_t expires_ns;
    uint64_t received_bytes; /* of the answer */
    uint64_t acked_bytes;
    /* For the log of slow requests; they stay when the call is over. */
    uint64_t began_ns, sent_ns;
    uint64_t answered_ns; /* when stored sent the first part; 0: none has come */
    bool is_answered;     /* stored has sent all, or an error in its place */
};

struct backend_watch_ops {
    void (*up)(void *user); /* stored is there: whatever was told to another one is forgotten */
    void (*down)(void *user);
    void (*message)(void *user, uint16_t type, uint64_t id, struct bytes body);
};

struct backend_args {
    struct loop *loop;
    const char *run_dir;
    uint32_t gateway_index;
    uint64_t generation;
    /* until an answer begins; 0: etcd's, by raftd's election timeout */
    uint64_t request_timeout_ms;
    size_t inflight_bytes_max;     /* bodies under way; beyond it OUT_TOO_MANY_REQUESTS */
    void (*on_change)(void *user); /* links or raft status changed; may be NULL */
    /* identities handed out are not good any more; may be NULL */
    void (*on_auth_changed)(void *user);
    void (*on_token_revoked)(void *user, uint32_t user_crc, uint32_t token_crc); /* may be NULL */
    void (*on_waits_for_room)(struct server_request *request); /* for calls that have one */
    void (*on_others_write)(void *user); /* clients of other members do; may be NULL */
    /* `message` is a proto_lease_end; may be NULL */
    void (*on_lease_ended)(void *user, struct bytes message);
    void (*on_stages)(void *user, uint64_t id, struct bytes body); /* for backend_ask_stages */
    /* The conversation with stored about watches (lib/proto/watch.h), no call; may be NULL */
    const struct backend_watch_ops *watch_ops;
    const struct backend_watch_ops *v2_wait_ops; /* the same of API 2 (lib/proto/v2.h) */
    const struct backend_watch_ops
        *report_ops; /* with raftd (lib/proto/report.h); only `message` */
    void *user;
};

/* 0 or negative errno. The links connect in the background. */
int backend_new(const struct backend_args *args, struct backend **ret);
void backend_free(struct backend *b); /* no call may be under way; NULL is fine */
/* The member is stopping, so a raftd that is gone will not return. */
void backend_note_stop(struct backend *b);
/* To be called at each tick of liveness.h. The state in backend_status follows the result. */
void backend_check_daemons(struct backend *b);

/* All may call done before they return, never with OUT_OK. */
void backend_propose(struct backend *b, struct backend_call *call, enum proto_kind kind);
void backend_read(struct backend *b, struct backend_call *call, enum proto_read_kind kind,
                  bool linearizable);
void backend_raft_status(struct backend *b, struct backend_call *call);
void backend_raft_metrics(struct backend *b, struct backend_call *call);
void backend_append_stats(struct backend *b, struct backend_call *call); /* append_stats.h */
void backend_raft_view(struct backend *b, struct backend_call *call);    /* JSON */
void backend_raft_figures(struct backend *b, struct backend_call *call); /* proto_raft_figures */
/* Ends with done(call, OUT_OK, empty, 0) or an outcome. */
void backend_raft_call(struct backend *b, struct backend_call *call, enum proto_raft_op op,
                       uint64_t member);
/* The caller lost interest; done is not called any more. Harmless when the call is over. */
void backend_cancel(struct backend *b, struct backend_call *call);
/* The rest of the answer to a proposal that has been sent goes to to->done, and `from` is over. */
void backend_hand_over(struct backend *b, struct backend_call *from, struct backend_call *to);
/* The caller consumed the answer up to call->received_bytes: lets stored send more. */
void backend_consumed(struct backend *b, struct backend_call *call);

/* Sends STAGES_GET for a proposal or read that was sent. Returns false if its link is down. */
bool backend_ask_stages(struct backend *b, const struct backend_call *call);

/* A message to stored: append the body to what begin returns, then end. NULL unless stored serves everything. */
struct buf *backend_stored_begin(struct backend *b, uint16_t type, uint64_t id);
void backend_stored_end(struct backend *b);
/* The same to raftd. NULL also if raftd is not reading. */
struct buf *backend_raftd_begin(struct backend *b, uint16_t type, uint64_t id);
void backend_raftd_end(struct backend *b);

bool backend_call_active(const struct backend_call *call);
/* Both links are up, stored serves everything, and the member ID is known. */
bool backend_ready(const struct backend *b);
enum member_service backend_service(const struct backend *b); /* NOTHING while stored is down */
size_t backend_call_count(const struct backend *b);
uint64_t backend_stored_generation(const struct backend *b); /* of the last one that connected */

/* stored said so, over the link that is up, and serves everything. */
bool backend_auth_is_off(const struct backend *b);
/* What stored announced last, also while it is down; all zero before that. */
const struct proto_auth_state *backend_auth_state(const struct backend *b);
/* Sets whom to tell that a token was revoked while nothing else changed. NULL: nobody. */
void backend_on_logout(struct backend *b, void (*on_logout)(void *user), void *user);
bool backend_v2_auth_is_off(const struct backend *b); /* of API 2, which has users of its own */

uint64_t backend_election_ms(const struct backend *b); /* the default until raftd reports it */
/* The newest status raftd told; zeros before the first. While raftd restarts, a member that serves
 * counts as one without a quorum, and later as failed. */
const struct proto_raft_status *backend_status(const struct backend *b);
/* What stored said last of the room there is; no limit before that. */
const struct proto_space *backend_space(const struct backend *b);

#endif
