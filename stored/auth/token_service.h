/*
 * Gives a simple token one validity in the whole cluster. Members report uses to the leader's
 * stored and learn the uses at the others from it; the leader ends idle tokens by an entry.
 * tokens.md in this folder has the design.
 */
#ifndef CONCLAVE_STORED_AUTH_TOKEN_SERVICE_H
#define CONCLAVE_STORED_AUTH_TOKEN_SERVICE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "stored/auth_store/auth_tokens.h"

struct loop;
struct proto_forwarded;
struct stored_gateway;
struct stored_raftd;
struct stored_state;
struct stored_turn;
struct token_service;

struct token_lookup {
    struct stored_gateway *gw;
    uint64_t id; /* of gatewayd's request */
    struct auth_token_id token;
    bool is_use;
    bool wants_ticket; /* only for `decided` */
};

/* Everything here is borrowed and outlives the object. */
struct token_service_args {
    struct loop *loop;
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_raftd *raftd;
    uint64_t ttl_ms;
    bool is_unused; /* This member is configured for JWTs. */
    /* Ends a lookup. `name` is borrowed, and comes with OUT_OK unless auth has been disabled. */
    void (*decided)(void *user, const struct token_lookup *l, int outcome, struct bytes name,
                    uint64_t valid_ms);
    void *user;
};

struct token_service *token_service_new(const struct token_service_args *args);
void token_service_free(struct token_service *s); /* accepts NULL */

/* Calls `decided`, at once or when this member is sure. The token's entry must have been applied. */
void token_service_look_up(struct token_service *s, const struct token_lookup *l);
/* For a request that a ticket admits, whose token may still be valid. Returns the time after which
 * the next use must be reported. */
uint64_t token_service_note_use(struct token_service *s, const struct token_lookup *l);
/* Drops a lookup that waits. id NULL: all of that gatewayd. */
void token_service_cancel(struct token_service *s, const struct stored_gateway *gw,
                          const uint64_t *id);

void token_service_before_apply(struct token_service *s);
void token_service_work(struct token_service *s); /* once in each turn, after the entries */

/* The messages between members. The handlers return 0 or -EBADMSG. */
int token_service_forwarded(struct token_service *s, uint64_t id, const struct proto_forwarded *m);
bool token_service_awaits(const struct token_service *s, uint64_t id);
int token_service_forward_result(struct token_service *s, uint64_t id, struct bytes body);

#endif
