/*
 * The table of simple tokens. Entries add and end tokens, so members agree on which ones exist. The
 * table is in no checkpoint, snapshot or hash: a member that lacks part of it gets that from the
 * others, together with the times of use (token_page.h).
 *
 * A token is letters, a dot, the index of its entry, and a `c` that makes etcd refuse it at once.
 * The table, like the log, has the SHA-256 of the letters only: who reads either cannot log in with
 * it.
 *
 * Times are of this process's clock, and 0 means never or unknown.
 */
#ifndef CONCLAVE_STORED_AUTH_TOKENS_H
#define CONCLAVE_STORED_AUTH_TOKENS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "lib/util/hash/sha256.h"

enum {
    AUTH_TOKEN_DIGEST_BYTES = SHA256_BYTES,
    /* Above it the leader ends the tokens that were unused for longest. At twice as many, each
     * member forgets them by itself. */
    AUTH_TOKENS_MAX = 100000,
    AUTH_LOGOUTS_KEPT = 100000,
};

struct auth_token_id {
    uint8_t digest[AUTH_TOKEN_DIGEST_BYTES];
    uint64_t index;
};

struct auth_token {
    struct list node;
    struct auth_token_id id;
    uint64_t change;       /* its place in by_change */
    uint64_t used_ms;      /* the last use that a leader has counted */
    uint64_t granted_ms;   /* the last use that this member has accepted */
    uint64_t tried_ms;     /* the last use that waits for the leader's decision */
    uint64_t listed_index; /* the leader had the token when it had applied this */
    size_t user_len;
    uint8_t user[];
};

/* An entry has no time, and may be old when it is applied. This tells which logins are recent. */
struct auth_login_time {
    uint64_t term; /* 0: any */
    uint64_t above_index;
    uint64_t not_before_ms;
};

struct auth_tokens {
    struct hmap by_digest; /* its first 8 bytes -> struct auth_token */
    struct list by_change; /* the one unchanged for longest first */
    uint64_t last_change;
    uint64_t complete_above; /* tokens up to this index may be missing */
    uint64_t end_index;      /* no later entry has ended a token */
    uint64_t logout_count;
    /* For tickets, which must tell a revoked token from an expired one. Not sent to other members. */
    struct buf logouts;      /* a ring with the first 8 bytes of each digest */
    size_t next_logout;      /* the place in that ring */
    uint64_t disabled_index; /* Auth was disabled after this entry. */
    struct auth_login_time as_leader, as_follower;
    uint64_t ttl_ms;
    bool is_started; /* by the owner, which has set complete_above and end_index */
};

void auth_tokens_init(struct auth_tokens *t, uint64_t ttl_ms);
void auth_tokens_fini(struct auth_tokens *t);

/* False: the text does not look like a simple token. */
bool auth_token_id_of(struct bytes text, struct auth_token_id *ret);
bool auth_token_index(struct bytes text, uint64_t *ret_index);

struct auth_token *auth_tokens_find(const struct auth_tokens *t, const struct auth_token_id *id);
struct auth_token *auth_tokens_find_digest(const struct auth_tokens *t,
                                           const uint8_t digest[AUTH_TOKEN_DIGEST_BYTES]);
/* Returns the token, which may have been there. One with the same digest and another index goes. */
struct auth_token *auth_tokens_add(struct auth_tokens *t, const struct auth_token_id *id,
                                   struct bytes user);
/* Makes the token part of the next page for other members. */
void auth_tokens_touch(struct auth_tokens *t, struct auth_token *token);

/* The effects of the entry with that index. A later token, which another member has sent, stays. */
void auth_tokens_log_in(struct auth_tokens *t, const struct auth_token_id *id, uint64_t term,
                        struct bytes user);
void auth_tokens_end_user(struct auth_tokens *t, uint64_t index, struct bytes user);
/* Ends every token up to `last`, also those that this member does not know. */
void auth_tokens_end_up_to(struct auth_tokens *t, uint64_t index, uint64_t last);
void auth_tokens_end(struct auth_tokens *t, uint64_t index,
                     const uint8_t digest[AUTH_TOKEN_DIGEST_BYTES]);

void auth_tokens_note_logout(struct auth_tokens *t, const uint8_t digest[AUTH_TOKEN_DIGEST_BYTES]);
/* Whether this member remembers that a logout or `auth disable` came after the login. */
bool auth_tokens_know_revoked(const struct auth_tokens *t, const struct auth_token_id *id);

static inline struct bytes auth_token_user(const struct auth_token *token)
{
    return bytes_of(token->user, token->user_len);
}

#endif
