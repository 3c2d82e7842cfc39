/*
 * Ends a stream of events when the token with which it began is revoked, but not when that expires.
 *
 * stored announces a revocation before the events that follow it (token_gate.h). From then on the
 * stream is suspect, and its owner holds its responses back until the token has been looked up. A
 * stream that the announcement names is revoked whatever the result. It still waits for the lookup,
 * because the watchers of a deleted user are canceled meanwhile, with a better reason.
 *
 * If the member may have missed a revocation, the lookup decides. It cannot tell a revoked token from
 * an expired one, so both end the stream.
 */
#ifndef CONCLAVE_GATEWAYD_V3_STREAM_TOKEN_H
#define CONCLAVE_GATEWAYD_V3_STREAM_TOKEN_H

#include <stdbool.h>
#include "gatewayd/backend/auth_cache.h"
#include "gatewayd/backend/token_gate.h"

struct grpc_call;
struct loop_timer;

/* Its owner embeds and zeroes it, and may read `is_suspect` and `is_revoked`. */
struct stream_token {
    struct grpc_call *call;
    void (*on_checked)(struct grpc_call *call, bool is_revoked);
    struct token_holder holder;
    struct auth_waiter lookup;
    struct loop_timer *timer; /* NULL until the first suspicion */
    bool is_suspect, is_revoked;
};

/* Call this when the call's identity has just been looked up. It ignores a caller without a token.
 * `on_checked` is called from the loop when a suspicion has ended. */
void stream_token_hold(struct stream_token *t, struct grpc_call *call,
                       void (*on_checked)(struct grpc_call *call, bool is_revoked));
void stream_token_release(struct stream_token *t); /* leaves it zeroed */
void stream_token_end_call(struct grpc_call *call);

#endif
