/* How the holder of a join token verifies the servers at the token's addresses. */
#ifndef CONCLAVE_TRUST_INTRODUCTION_H
#define CONCLAVE_TRUST_INTRODUCTION_H

#include "lib/trust/call.h"
#include "lib/trust/token.h"

/* Asks for the token's CA. *ret is the response, which is not verified, and may be NULL. */
int trust_fetch_claims(const struct trust_peer *peer, const struct trust_token *token, json_t **ret,
                       struct trust_error *e);
/* The certificate of the token's CA in such a response from `address`, or NULL; free(). */
char *trust_claimed_authority(const json_t *claims, const char *address,
                              const struct trust_token *token, struct trust_error *e);
/* trust_call for a peer whose `authorities` is that certificate. */
int trust_call_by_token(const char *dir, struct trust_peer peer, const struct trust_token *token,
                        const char *operation, const json_t *request, long timeout_ms, json_t **ret,
                        struct trust_error *e);
/* Asks at all addresses whether the token is void, without its secret, and leaves those in `token` to
 * which `key` may send its join. With `needs_half`, at least half of them have to confirm it. Their responses
 * to `ca` are added to `responses`, by address. */
int trust_confirm_token(const char *dir, const char *key, bool needs_half,
                        struct trust_token *token, json_t *responses, struct trust_error *e);

#endif
