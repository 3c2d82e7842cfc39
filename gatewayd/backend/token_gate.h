/*
 * Keeps a member that lags from admitting a token after its logout.
 *
 * A logout is acknowledged TOKEN_GATE_MS after it has committed. A member that has applied a read
 * index which it requested less than that long ago therefore knows of every acknowledged logout.
 * While requests with tokens arrive, it requests one twice as often, so they wait for nothing.
 *
 * A revoked token is refused like an expired one. The gate tells them apart for open streams.
 */
#ifndef CONCLAVE_GATEWAYD_TOKEN_GATE_H
#define CONCLAVE_GATEWAYD_TOKEN_GATE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "lib/util/containers/list.h"

struct backend;
struct backend_call;
struct loop;
struct token_gate;

enum { TOKEN_GATE_MS = 500 }; /* a constant, because settings may differ between members */

/* A stream that was admitted without waiting. Its owner embeds and zeroes it. */
struct token_doubt {
    struct list node;
    uint64_t refresh; /* the first one that began afterwards */
    uint32_t user_crc;
    /* A token was revoked before a read index confirmed the admission. It may be the stream's. */
    void (*on_revoked)(struct token_doubt *d);
};

/* A stream that may outlive the expiry of its token. Its owner embeds and zeroes it. */
struct token_holder {
    struct list node;
    uint32_t user_crc, token_crc;
    uint64_t auth_revision; /* of its first stamp; a JWT has that of its login */
    bool is_revocable;
    bool may_be_revoked;
    /* May be NULL, and must not release a holder. `is_named`: this token is certainly revoked. */
    void (*on_suspect)(struct token_holder *h, bool is_named);
};

struct token_gate *token_gate_new(struct loop *loop, struct backend *backend);
void token_gate_free(struct token_gate *g); /* NULL is fine */

bool token_is_revocable(struct bytes token); /* by a logout; a JWT is not */

/* Whether stored has announced every logout that has been acknowledged. */
bool token_gate_is_open(struct token_gate *g);
/* Starts a read that ends once stored has applied a read index. call->done must report success. */
void token_gate_ask(struct token_gate *g, struct backend_call *call);
void token_gate_note_success(struct token_gate *g, const struct backend_call *call);

void token_gate_doubt(struct token_gate *g, struct token_doubt *d, struct bytes user);
void token_gate_forget(struct token_doubt *d);
/* Call this whenever the token has just been found valid. */
void token_gate_hold(struct token_gate *g, struct token_holder *h, struct bytes token,
                     struct bytes stamp);
void token_gate_release(struct token_holder *h);
/* Disabling authentication revokes all simple tokens. No holder is called, because its stream needs
 * no token until authentication is enabled again. */
void token_gate_note_auth_off(struct token_gate *g);
/* The CRC-32C of the only user who has lost tokens, or of the digest of the only revoked token. If
 * both are 0, any token may be revoked. */
void token_gate_note_logout(struct token_gate *g, uint32_t user_crc, uint32_t token_crc);

#endif
