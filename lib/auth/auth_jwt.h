/*
 * JSON Web Tokens (RFC 7515, 7518, 7519) as etcd issues and takes them: claims username, revision
 * (of auth, when it was issued) and exp. Conclave adds password_id, which etcd ignores.
 *
 * The algorithm is a setting, never the token's choice: a token whose header names another one
 * ("none", or HS256 with the public key as secret) is refused before its signature is looked at.
 * libjwt of Debian 12 has neither PS256 nor EdDSA, so the signatures are OpenSSL's directly.
 *
 * A struct auth_jwt does not change after auth_jwt_new but for its references: any thread may sign
 * and verify.
 */
#ifndef CONCLAVE_AUTH_JWT_H
#define CONCLAVE_AUTH_JWT_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct auth_jwt;

struct auth_jwt_claims {
    struct bytes username; /* from verify: into the buf given */
    uint64_t revision;
    uint64_t expires_s;   /* seconds since 1970; 0: never */
    uint64_t password_id; /* tells the user's passwords apart; below 2^53; 0: the token has none */
};

/* The setting auth-token: "simple" or "jwt," and options. The supervisor asks before it starts
 * anything, stored to act on it. 0 with *ret_jwt (NULL: simple tokens), or -EINVAL with *ret_error
 * (free()). */
int auth_token_parse(const char *setting, struct auth_jwt **ret_jwt, char **ret_error);
/* options: what follows "jwt," there: pub-key=FILE, priv-key=FILE,
 * sign-method=RS256 (.. 512, PS, ES, HS, EdDSA), ttl=10m. Reads the files. NULL with *ret_error
 * (free()). */
struct auth_jwt *auth_jwt_new(const char *options, char **ret_error);
/* Counted on the loop thread; NULL is fine. */
struct auth_jwt *auth_jwt_ref(struct auth_jwt *j);
void auth_jwt_unref(struct auth_jwt *j);

bool auth_jwt_can_sign(const struct auth_jwt *j); /* false: only a public key was given */
/* What is wrong with keys that load nevertheless; NULL: nothing. It lives as long as j. */
const char *auth_jwt_warning(const struct auth_jwt *j);
/* The sign-method and a digest of the public key, for anybody to see. HMAC has only the method,
 * because a digest would let its reader test guesses of the secret. It lives as long as j. */
const char *auth_jwt_fingerprint(const struct auth_jwt *j);
uint64_t auth_jwt_ttl_s(const struct auth_jwt *j);
/* The password_id for a password's hash. It reveals nothing, because the hash's salt stays secret. */
uint64_t auth_jwt_password_id(struct bytes hash);
/* Appends the token. False: it cannot. */
bool auth_jwt_sign(const struct auth_jwt *j, const struct auth_jwt_claims *claims,
                   struct buf *token);
/* False: not ours, damaged, or expired at now_s. username is appended to `text`. */
bool auth_jwt_verify(const struct auth_jwt *j, struct bytes token, uint64_t now_s, struct buf *text,
                     struct auth_jwt_claims *ret_claims);

#endif
