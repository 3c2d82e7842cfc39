/*
 * The admin socket of this host's member, and when it stands in for the default endpoint.
 *
 * It does so only where that endpoint would ask for a login, and leads to the same keys. In all
 * other cases the endpoint may serve what the socket cannot, or may be meant to serve less.
 */
#ifndef CONCLAVE_CTL_ADMIN_SOCKET_H
#define CONCLAVE_CTL_ADMIN_SOCKET_H

#include "ctl/ctl.h"

/* Returns its URL (free()), or NULL with errno if this process may not open it. */
char *admin_socket_url(void);
/* A line for an error that root gets only because there is no such socket, or else "". */
const char *admin_socket_hint(const char *error);
/* Whether the member at `socket` has a leader and requires logins, and `endpoint` leads to that
 * cluster without a namespace and without refusing writes. Needs the timeouts of `c`. */
bool admin_socket_replaces(struct ctl *c, char *socket, char *endpoint);

#endif
