/*
 * A FORWARD of keep-alives that names their callers, so that the leader checks the permissions: the
 * member that forwards them may lag. A FORWARD of remaining TTLs is only the items.
 *
 *     u8 PROTO_FORWARD_RENEWALS, bytes items, and for each caller: u32 its items, bytes its stamp
 *
 * The result of such a keep-alive carries, in place of the granted TTL, the complement of the index
 * after which no entry has logged out a token of its caller.
 */
#ifndef CONCLAVE_PROTO_LEASE_FORWARD_H
#define CONCLAVE_PROTO_LEASE_FORWARD_H

#include "lib/wire/wire.h"

enum { PROTO_FORWARD_RENEWALS = 0x82 };

static inline bool proto_forward_is_of_renewals(struct bytes body)
{
    return body.len > 0 && body.data[0] == PROTO_FORWARD_RENEWALS;
}

/* Takes either form. Bare items have no callers, and a malformed body has no items. */
static inline struct bytes proto_forward_items(struct bytes body, struct bytes *ret_callers)
{
    struct wire_reader r = wire_reader(body);
    struct bytes items;

    *ret_callers = BYTES_EMPTY;
    if (!proto_forward_is_of_renewals(body))
        return body;
    wire_get_u8(&r);
    items = wire_get_bytes(&r);
    *ret_callers = wire_rest(&r);
    return r.bad || ret_callers->len == 0 ? BYTES_EMPTY : items;
}

#endif
