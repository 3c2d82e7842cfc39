/* How the commands hand join tokens to the user, and take them back. */
#ifndef CONCLAVE_ADMIN_JOIN_TOKEN_H
#define CONCLAVE_ADMIN_JOIN_TOKEN_H

#include "admin/json/decode.h"
#include "lib/cli/ctl_flags.h"
#include "lib/trust/token.h"

#define JOIN_TOKEN_FLAG_FILE                                                                       \
    {                                                                                              \
        .name = "token-file", .type = CTL_FLAG_STRING, .initial = "",                              \
        .usage = "read the token from this file; with -, from the terminal or standard input"      \
    }

/* A token that leads to the data and the CA key admits one host. 0 means any number. */
static inline int64_t join_token_default_uses(enum trust_role role)
{
    return trust_role_serves(role) ? 1 : 0;
}

/* Creates `count` tokens for 24 hours. `result` gets the first as ROLE_token, and those of members also
 * as the array member_tokens. Returns an indented line for each, or NULL after a reported failure. */
const char *join_token_invite(const char *trust_dir, enum trust_role role, size_t count,
                              uint64_t timeout_ms, struct arena *pool, json_t *result);

/* Takes the first there is of the command's argument, JOIN_TOKEN_FLAG_FILE, CONCLAVE_JOIN_TOKEN and a
 * line of standard input. Reports a failure. */
int join_token_read(const struct ctl_args *args, struct trust_token *ret);

#endif
