/* How the log names a token: by a digest, so that no entry holds a secret. */
#ifndef CONCLAVE_PROTO_TOKEN_H
#define CONCLAVE_PROTO_TOKEN_H

#include <assert.h>
#include <string.h>
#include "lib/util/hash/sha256.h"

/* `token` is "LETTERS.INDEX". Only the letters count, because the index is that of the login's entry. */
static inline void proto_token_digest(struct bytes token, uint8_t ret[SHA256_BYTES])
{
    const uint8_t *dot = memchr(token.data, '.', token.len);

    assert(dot != NULL);
    sha256_of(bytes_of(token.data, (size_t)(dot - token.data)), ret);
}

#endif
