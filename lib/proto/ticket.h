/*
 * A ticket lets a proxy continue a client's stream at another member after the client's token has
 * expired. It is a signature by stored, followed by the token. stored/auth/tokens.md has the design.
 */
#ifndef CONCLAVE_PROTO_TICKET_H
#define CONCLAVE_PROTO_TICKET_H

#include "lib/util/bytes.h"

/* A POST with a token gets its ticket. */
#define TICKET_PATH "/conclave/ticket"
#define TICKET_FIELD "x-conclave-ticket"

enum { TICKET_SIGNATURE_CHARS = 56 };

/* Empty if the text is too short for a ticket. */
static inline struct bytes ticket_token(struct bytes ticket)
{
    return ticket.len > TICKET_SIGNATURE_CHARS
               ? bytes_of(ticket.data + TICKET_SIGNATURE_CHARS, ticket.len - TICKET_SIGNATURE_CHARS)
               : BYTES_EMPTY;
}

#endif
