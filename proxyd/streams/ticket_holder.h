/*
 * Gets a ticket for a caller's token (lib/proto/ticket.h), and puts it into the caller.
 * Members of etcd and of release 0.4.0 issue none, and the caller then has only its token.
 */
#ifndef CONCLAVE_PROXYD_TICKET_HOLDER_H
#define CONCLAVE_PROXYD_TICKET_HOLDER_H

struct caller;
struct proxyd;
struct ticket_holder;

/* The caller is borrowed. Returns NULL if it has no token. */
struct ticket_holder *ticket_holder_new(struct proxyd *p, struct caller *caller);
void ticket_holder_free(struct ticket_holder *h); /* accepts NULL */

#endif
