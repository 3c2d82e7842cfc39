/*
 * The text of a join token:
 *
 *   conclave1_ROLE_ADDRESS,ADDRESS_PORT_AUTHORITY_ID_SECRET
 *
 * AUTHORITY is the key ID of the cluster's CA. It and the last two fields are hexadecimal.
 */
#ifndef CONCLAVE_TRUST_TOKEN_H
#define CONCLAVE_TRUST_TOKEN_H

#include <stddef.h>
#include "lib/trust/error.h"
#include "lib/trust/names.h"
#include "lib/trust/pki.h"

enum { TRUST_TOKEN_ADDRESSES_MAX = 9, TRUST_TOKEN_ID_DIGITS = 8, TRUST_TOKEN_SECRET_DIGITS = 32 };

struct trust_token {
    enum trust_role role;
    char addresses[TRUST_TOKEN_ADDRESSES_MAX][TRUST_ADDRESS_BYTES];
    size_t address_count;
    unsigned int port;
    char authority[PKI_ID_BYTES];
    char id[TRUST_TOKEN_ID_DIGITS + 1];
    char secret[TRUST_TOKEN_SECRET_DIGITS + 1];
};

/* Ignores white space around the token. The error never quotes the text. */
int trust_token_parse(const char *text, struct trust_token *ret, struct trust_error *e);
char *trust_token_format(const struct trust_token *token); /* free() */

#endif
