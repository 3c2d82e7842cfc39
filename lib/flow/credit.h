/*
 * The sender's side of credit-based flow control. The receiver acknowledges the total that it has
 * consumed, and the sender stays at most a window ahead of that total. A slow receiver thus makes
 * the sender wait, and no queue between the two grows.
 */
#ifndef CONCLAVE_FLOW_CREDIT_H
#define CONCLAVE_FLOW_CREDIT_H

#include <stdbool.h>
#include <stdint.h>

/* All zero at first. The sender adds to `sent`, in bytes or in a unit that both sides agree on. */
struct credit {
    uint64_t sent, acked;
};

static inline uint64_t credit_unacked(const struct credit *c)
{
    return c->sent - c->acked;
}

static inline bool credit_allows(const struct credit *c, uint64_t amount, uint64_t window)
{
    return credit_unacked(c) + amount <= window;
}

/* `total` comes from another process. Returns false, and changes nothing, if it is impossible. */
static inline bool credit_ack(struct credit *c, uint64_t total)
{
    if (total < c->acked || total > c->sent)
        return false;
    c->acked = total;
    return true;
}

#endif
