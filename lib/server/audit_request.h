/*
 * Turns the requests of lib/server into records. The completion hook does nearly all of it. The
 * other functions are for events that do not end a call.
 */
#ifndef CONCLAVE_AUDIT_REQUEST_H
#define CONCLAVE_AUDIT_REQUEST_H

#include <stdbool.h>
#include "lib/api/methods.h"

struct audit_deferred;
struct audit_effects;
struct server;
struct server_call;
struct server_request;

/* Part of each server_call; zero at first. */
struct audit_call {
    struct bytes reply;             /* a whole response, while the completion hook runs */
    const char *error;              /* the text of the status, likewise */
    struct audit_effects *streamed; /* of a write whose response leaves in pieces */
    const struct etcd_method *step; /* in flight; NULL: none */
    struct bytes step_message;
    bool has_steps;
};

/* Whether the request needs a line that the log cannot take, and so must not start. */
bool audit_refuses_request(const struct server_request *r);
/* Also holds a successful response until its lines are written. */
void audit_request_finished(struct server_request *r);
/* The next bytes of a unary response, framed as in gRPC. */
void audit_call_response(struct server_call *call, struct bytes framed);

/* stored has checked the Basic credentials of a request, which were not cached. */
void audit_password_checked(const struct server_request *r, struct bytes name, int outcome);

/* A watch was refused, and its stream continues. Only denials are recorded. */
void audit_watch_refused(const struct server_call *call, struct bytes key, struct bytes range_end,
                         int outcome);

/* `message` is stored's proto_lease_end. An expiry gets a line, and the keys of a revocation are kept
 * for the line of its call, which ends next. */
void audit_lease_ended(struct server *s, struct bytes message);

/* A lock or an election writes in steps, possibly long before its call ends. Each step is recorded
 * with its own revision. `message` is borrowed until the step or the call has ended. */
void audit_step_begin(struct server_call *call, const struct etcd_method *step,
                      struct bytes message);
void audit_step_done(struct server_call *call, struct bytes response); /* ignored without a step */

/* A transaction that runs for a client after its call has ended. */
struct audit_deferred *audit_deferred_new(const struct server_call *call);
void audit_deferred_finish(struct audit_deferred *d, struct bytes txn, int outcome,
                           struct bytes response);
void audit_deferred_free(struct audit_deferred *d);

#endif
