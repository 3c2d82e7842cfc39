/*
 * A page: the tokens of one member's table that have changed after some point, for another member.
 * Its layout travels between members, so it stays.
 *
 * The times in a page are of the leader's clock. A follower converts them, in both directions, so
 * that a use can only become earlier. Passing it back and forth then never keeps a token alive.
 */
#ifndef CONCLAVE_STORED_AUTH_TOKEN_PAGE_H
#define CONCLAVE_STORED_AUTH_TOKEN_PAGE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct auth_token;
struct auth_tokens;

/* The member that writes or takes a page. */
struct token_side {
    struct auth_tokens *tokens;
    uint64_t applied_index, now_ms;
    int64_t shift_ms; /* added to each time */
    bool leads;
};

struct token_page {
    uint64_t applied_index, complete_above, end_index; /* the sender's */
    uint64_t last_change;                              /* the next page begins after it */
    bool is_last;
    struct bytes records;
};

void token_page_write(struct buf *b, const struct token_side *from, uint64_t after_change);
/* Returns 0 or -EBADMSG. The records are borrowed from `body`. */
int token_page_read(struct bytes body, struct token_page *ret);
/* Pages must be taken without a gap, from the first. False: this one has to be sent again, because
 * its sender may still have tokens that have ended. */
bool token_page_take(const struct token_page *page, const struct token_side *to);

/* How long a gatewayd may accept a token without showing it again. A token lasts that much longer
 * than its TTL, which is also the time that a follower has to report a use. */
uint64_t token_margin_ms(const struct auth_tokens *t);
/* Whether the token, by the uses that have been counted, has expired at that time. */
bool token_is_due(const struct auth_tokens *t, const struct auth_token *token, uint64_t at_ms);
/* The leader counts a use that a member has accepted, and one that waits, if that came in time. */
void token_count_uses(const struct auth_tokens *t, struct auth_token *token, uint64_t granted_ms,
                      uint64_t tried_ms);

#endif
