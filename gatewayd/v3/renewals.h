/*
 * Renewals of leases on their way to stored: what many keep-alive streams ask in one turn of the
 * loop goes there as one question. A stream has one share in one question at a time. If a lease of
 * one stream has to wait, the others get their answers, and that stream's share is asked again alone.
 *
 * While auth is on, a question is one stream's own: it carries that caller's identity, and a
 * refusal is nobody else's. Loop thread only.
 */
#ifndef CONCLAVE_GATEWAYD_V3_RENEWALS_H
#define CONCLAVE_GATEWAYD_V3_RENEWALS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct backend;
struct loop;
struct renewals;

enum { RENEWALS_MAX = 1024 }; /* leases of one question */

/* Embedded in its stream, zeroed before its first use. */
struct renewal_share {
    /* The answer: {u32 length, LeaseKeepAliveResponse} for each lease in turn; or another outcome.
     * May ask again. Set by the owner. */
    void (*done)(struct renewal_share *share, int outcome, struct bytes answers);
    bool has_simple_token; /* Set by the owner: the answer must follow the news of a logout. */
    struct renewal_question *question; /* under way; NULL: none */
    size_t index;                      /* in it */
};

struct renewals *renewals_new(struct loop *loop, struct backend *backend);
void renewals_free(struct renewals *r); /* nothing may be under way; NULL is fine */

/* ids: i64 each, 1 to RENEWALS_MAX of them. Both arguments are copied. Calls back later only,
 * except with an outcome other than OUT_OK. */
void renewals_ask(struct renewals *r, struct renewal_share *share, struct bytes identity,
                  struct bytes ids);
/* The stream is gone: done is not called any more. Harmless when nothing is under way. */
void renewals_cancel(struct renewal_share *share);

#endif
