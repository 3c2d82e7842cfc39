/* Chooses and checks the address at which other hosts reach this one. Failures are reported. */
#ifndef CONCLAVE_ADMIN_ADDRESS_H
#define CONCLAVE_ADMIN_ADDRESS_H

#include "admin/json/decode.h"
#include "lib/trust/token.h"
#include "lib/util/cluster/hosts.h"

/* The address from which this host reaches the token's members. Without a token: its only address,
 * or that of the interface with the default route. IPv4 is preferred. */
int address_choose(const struct trust_token *token, char ret[HOST_TEXT_BYTES]);
/* The one address from which this host has routes to the members' addresses, or NULL. Reports
 * nothing; free(). */
char *address_toward(const struct pairs *members);
/* Appends the IP addresses at which a cluster block lets the member with this address listen. A name
 * that does not resolve is appended itself. */
void address_list_listeners(const char *address, struct url_list *ips);
/* Whether the address or name leads to this host. Reports nothing. */
bool address_is_own(const char *address);
/* The address or name has to lead to this host. */
int address_check(const struct host *host);
/* Fails if another program listens there. `purpose` completes "which ... needs". */
int address_check_port(const char *address, unsigned int port, const char *purpose);

#endif
