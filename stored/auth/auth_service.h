/*
 * The parts of auth that need a worker, a clock or a link: passwords, JWTs, lookups of simple
 * tokens, and the key that signs stamps. README.md in this folder has the design.
 */
#ifndef CONCLAVE_STORED_AUTH_AUTH_SERVICE_H
#define CONCLAVE_STORED_AUTH_AUTH_SERVICE_H

#include <stdbool.h>
#include <stdint.h>

#include "lib/proto/gatewayd_stored.h"
#include "lib/util/bytes.h"

struct buf;
struct loop;
struct proto_read;
struct stored_auth;
struct stored_conf;
struct stored_gateway;
struct stored_gateways;
struct stored_raftd;
struct stored_state;
struct stored_turn;
struct token_service;

/* Everything here is borrowed and outlives the object. */
struct stored_auth_args {
    struct loop *loop;
    const struct stored_conf *conf;
    const char *run_dir;
    struct buf *scratch; /* shared; its content lasts for one call */
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_raftd *raftd;
    struct stored_gateways *gateways;
};

struct stored_auth *stored_auth_new(const struct stored_auth_args *args);
void stored_auth_free(struct stored_auth *auth);

/* Reads the settings and the keys for JWTs. A failure is fatal and returns -EINVAL. */
int stored_auth_configure(struct stored_auth *auth);
uint64_t stored_auth_token_ttl_ms(const struct stored_auth *auth);
/* See auth_jwt_fingerprint. NULL: simple tokens. */
const char *stored_auth_jwt_key(const struct stored_auth *auth);
struct token_service *stored_auth_tokens(const struct stored_auth *auth);

/* Whether the read shows a simple token whose entry this member has not executed yet. */
bool stored_auth_needs_barrier(struct stored_auth *auth, const struct proto_read *m);
/* Whether auth is enabled but no stamp can be made yet, as until the first leader after a migration
 * or a restore has committed a key. */
bool stored_auth_awaits_key(const struct stored_auth *auth);
/* Serves AUTH_IDENTITY, AUTH_LOGIN and AUTH_HASH. Returns an outcome, with the answer in the
 * scratch buffer, which the caller has cleared; or -EINPROGRESS if the answer is sent later. */
int stored_auth_read(struct stored_auth *auth, struct stored_gateway *gw, uint64_t id,
                     enum proto_read_kind kind, struct bytes body);

/* Drop the waiting jobs of one read, or of all reads of a gatewayd. A running job is finished. */
void stored_auth_cancel(struct stored_auth *auth, const struct stored_gateway *gw, uint64_t id);
void stored_auth_gateway_down(struct stored_auth *auth, const struct stored_gateway *gw);
void stored_auth_metrics(const struct stored_auth *auth, struct buf *b);

/* Sets the time from which the tokens of the next entries expire. */
void stored_auth_before_apply(struct stored_auth *auth);
/* Sends AUTH_CHANGED: to all gatewayds if auth has changed, and to a gatewayd that connects.
 * `request` is the body of the entry that was just applied, or empty. */
void stored_auth_tell(struct stored_auth *auth, struct bytes request);
void stored_auth_gateway_up(struct stored_auth *auth, struct stored_gateway *gw);
/* Proposes a key for stamps if this member leads and the cluster needs one. */
void stored_auth_propose_key(struct stored_auth *auth);
/* Makes the next stored_auth_tell announce the auth of a received state. Call this before the
 * activation, so that gatewayd checks its streams' tokens even if stored crashes in between. */
void stored_auth_state_replaced(struct stored_auth *auth);

#endif
