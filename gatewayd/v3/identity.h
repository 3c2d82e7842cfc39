/*
 * Who asks, for gRPC. Every method's row says where it is decided whether its caller may.
 *
 * gatewayd knows nobody. It shows the caller's token (metadata "token", else "authorization"; or
 * the common name of the connection's verified certificate) to stored and gets a stamp, which then
 * travels with everything this caller asks for and is verified where it is executed. Stamps are
 * kept for a short while (auth_cache.h), so a request usually costs one lookup; with auth off it
 * costs a comparison.
 */
#ifndef CONCLAVE_GATEWAYD_GRPC_AUTH_H
#define CONCLAVE_GATEWAYD_GRPC_AUTH_H

#include <stdbool.h>
#include "lib/util/bytes.h"

struct grpc_call;

/* Runs the handler, at once or when it is known that it may run; or fails the call. */
void grpc_auth_run(struct grpc_call *call);
/* Whether stored has refused a request with `identity` only because auth has changed since the lookup,
 * so that another lookup may help. False if the same identity was refused before, as a JWT's is. */
bool grpc_auth_is_stale(struct grpc_call *call, int outcome, struct bytes identity);
/* Verifies the caller's token or certificate again, and sets call->backend.identity. `done` is called
 * as for grpc_auth_resolve_v2. */
void grpc_auth_resolve(struct grpc_call *call, void (*done)(struct grpc_call *call, int outcome));
/* Nothing was done, because auth changed under way: runs the call again, then true. */
bool grpc_auth_again(struct grpc_call *call, int outcome);
/* For a handler without state, before a linearizable read. True: the caller's token may have been
 * revoked at another member, and the call runs again once that is known. */
bool grpc_auth_awaits_read_index(struct grpc_call *call);
/* For a method whose caller is checked before the read: the result may be of a state that no longer
 * admits the caller. The handler then drops it and calls grpc_auth_run. */
bool grpc_auth_is_outdated(const struct grpc_call *call);
/* What a stream with GRPC_AUTH_STREAM receives, in order: on_message and on_half_closed follow, at
 * once or when it is known who the caller is. */
void grpc_auth_message(struct grpc_call *call, struct bytes message);
void grpc_auth_half_close(struct grpc_call *call);
/* Whether the identity for such a stream's current message stays good if users or roles change before
 * stored sees it. A JWT's does not, and the stream ends if a change revokes its simple token. */
bool grpc_auth_outlasts_changes(const struct grpc_call *call);
/* Looks the caller of such a stream up again, and then calls on_refreshed. If a message waits for a
 * lookup already, that message follows instead. */
void grpc_auth_refresh(struct grpc_call *call);
/* Names the user of a call that has ended before it ran, if its credentials were verified before. */
void grpc_auth_recall_user(struct grpc_call *call);
void grpc_auth_end(struct grpc_call *call); /* the call dies */

/* Looks up a user of the v2 API, named by "Basic ..." in place of a token or by a certificate, and
 * sets call->backend.identity. `done` may be called before this returns, and is not called after
 * the end of the call. A call has one lookup at a time. */
void grpc_auth_resolve_v2(struct grpc_call *call,
                          void (*done)(struct grpc_call *call, int outcome));
/* Ends a call whose watcher was admitted without a user, now that authentication is enabled. */
void grpc_auth_end_anonymous(struct grpc_call *call);

#endif
