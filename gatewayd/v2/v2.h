/*
 * API 2 (etcd's v2 HTTP API): what its files share. stored keeps the tree and makes the answers
 * (lib/proto/v2.h); here requests are read, and answers get their headers.
 *
 * A request is a v2_call in the memory of its HTTP request. One that waits for an event becomes a
 * v2_wait (watch.c), which is small: there may be tens of thousands.
 */
#ifndef CONCLAVE_GATEWAYD_V2_V2_H
#define CONCLAVE_GATEWAYD_V2_V2_H

#include <stdbool.h>
#include <stdint.h>
#include "gatewayd/backend/auth_cache.h"
#include "gatewayd/backend/backend.h"
#include "lib/http/http.h"
#include "lib/proto/v2.h"
#include "lib/util/buf.h"
#include "lib/util/text/digits.h"

struct gatewayd;
struct http_req;

/* What is under way for a request and is its server_request's state: the first member of that. */
struct v2_task {
    const struct v2_task_ops *ops;
};
struct v2_task_ops {
    void (*drained)(struct v2_task *task); /* the client took all there was */
    void (*closed)(struct v2_task *task);
};

/* What an answer that is no refusal of a key says besides its body. */
enum v2_header_set {
    V2_HEADERS_OF_KEYS, /* the cluster, and how far it is */
    V2_HEADERS_OF_CLUSTER,
    V2_HEADERS_NONE,
};

/* What a route is about. */
enum v2_subject { V2_SUBJECT_KEYS, V2_SUBJECT_CLUSTER, V2_SUBJECT_ACCOUNTS };

struct v2_call {
    struct v2_task task;
    struct gatewayd *gw;
    struct http_req *req;
    struct bytes path;           /* below the route, without escapes: "" or "/..." */
    struct backend_call backend; /* its identity: whoever asks */
    struct buf path_text, body;  /* what path and backend.body point at */
    bool begun;                  /* the answer, in parts */
    enum v2_header_set headers;

    /* gate.c */
    enum v2_subject subject;
    void (*admitted)(struct v2_call *);
    uint64_t login_changes; /* of gatewayd, when the caller was identified */

    /* who.c */
    struct auth_waiter waiter;
    struct auth_stamp *stamp;             /* what the identity points at */
    void (*identified)(struct v2_call *); /* what goes on when it is known */
    void (*permitted)(struct v2_call *);

    uint64_t cost;             /* keys.c: bytes that the write adds */
    bool linearizable;         /* keys.c */
    struct proto_v2_wait wait; /* keys.c */
    struct buf secret;         /* auth.c: a new password */
    uint64_t member;           /* members.c: the one that is changed */
};

/* ---- routes: each answers the call, at once or later ---- */
void v2_keys_serve(struct v2_call *call);    /* keys.c */
void v2_members_serve(struct v2_call *call); /* members.c */
void v2_machines_serve(struct v2_call *call);
void v2_stats_self_serve(struct v2_call *call); /* stats.c */
void v2_stats_leader_serve(struct v2_call *call);
void v2_stats_store_serve(struct v2_call *call);
void v2_auth_users_serve(struct v2_call *call); /* auth.c */
void v2_auth_roles_serve(struct v2_call *call);
void v2_auth_enable_serve(struct v2_call *call);

/* ---- gate.c ---- */

/* Continues with `next`, at once or later, unless v3 authentication closes the route to the caller. */
void v2_gate_pass(struct v2_call *call, enum v2_subject subject,
                  void (*next)(struct v2_call *call));
/* Rechecks the waits. Sets gw->v2_exposed, and warns, if anonymous clients can use v2 keys despite
 * v3 authentication. */
void v2_gate_auth_changed(struct gatewayd *gw);

/* ---- who.c ---- */

/* Takes the reference. */
void v2_set_stamp(struct v2_call *call, struct auth_stamp *stamp);
/* Names the user of a request that never had its turn, if its credentials are known already. */
void v2_recall_user(struct gatewayd *gw, struct server_request *r);
/* Goes on with `next` when call->backend.identity is known: at once or later, or the client is refused. */
void v2_identify(struct v2_call *call, void (*next)(struct v2_call *call));
/* Likewise, if whoever asks has the role root. */
void v2_need_root(struct v2_call *call, void (*next)(struct v2_call *call));
/* The outcome is about who asks: the client is refused, or identified anew and what went on then repeated. */
bool v2_is_about_identity(struct v2_call *call, int outcome);

/* ---- call.c ---- */

/* Asks stored, or proposes, call->body; its answer is the client's. */
void v2_forward_read(struct v2_call *call, enum proto_read_kind kind, bool linearizable);
void v2_forward_write(struct v2_call *call, enum proto_kind kind);
void v2_call_fini(struct v2_call *call);

/* ---- answer.c ---- */

#define V2_JSON_TYPE "application/json"

/* The headers of keys, with room for their texts. */
struct v2_headers {
    struct http_header list[4];
    size_t count;
    char texts[4][DIGITS_MAX];
};
void v2_headers_of_cluster(const struct gatewayd *gw, struct v2_headers *ret); /* its ID alone */
void v2_headers_make(const struct gatewayd *gw, const struct proto_v2_head *head,
                     struct v2_headers *ret);

/* Errors that are found here: 2xx, and 300 for what the cluster could not do. */
enum v2_error_code {
    V2_NOT_PERMITTED = 110,
    V2_PREV_VALUE_REQUIRED = 201,
    V2_TTL_NOT_A_NUMBER = 202,
    V2_INDEX_NOT_A_NUMBER = 203,
    V2_INVALID_FIELD = 209,
    V2_INVALID_FORM = 210,
    V2_REFRESH_WITH_VALUE = 211,
    V2_REFRESH_WITHOUT_TTL = 212,
    V2_RAFT_ERROR = 300,
};
void v2_refuse(struct gatewayd *gw, struct http_req *req, enum v2_error_code code,
               const char *cause);
void v2_refuse_outcome(struct gatewayd *gw, struct http_req *req, int outcome);
/* What is not about keys: {"message":text}. */
void v2_refuse_message(struct v2_call *call, int status, const char *text);
/* etcd's words for an outcome. */
const char *v2_outcome_text(int outcome);
void v2_respond_json(struct v2_call *call, int status, const struct buf *body);
void v2_refuse_method(struct v2_call *call, const char *allow); /* NULL: it does not say */

/* ---- watch.c ---- */

struct v2_waits;
struct v2_waits *v2_waits_new(struct gatewayd *gw);
void v2_waits_free(struct v2_waits *ws); /* all requests are closed; NULL is fine */
/* Ends the waits that began before that time of the loop clock, so that their clients go elsewhere. */
void v2_waits_end(struct v2_waits *ws, uint64_t before_ms);
extern const struct backend_watch_ops v2_wait_backend_ops; /* user: struct gatewayd */

/* Ends the waits that would be refused now. closed_cause is NULL while the gate is open. */
void v2_waits_recheck(struct v2_waits *ws, const char *closed_cause);

/* The request waits from now on, and is no call any more. */
void v2_wait_begin(struct v2_call *call, const struct proto_v2_wait *m);

/* ---- front.c ---- */
extern const struct server_front v2_front;
const struct backend_call *v2_backend_call_of(struct v2_task *task); /* NULL for a wait */

#endif
