/* The roles, names and addresses that may appear in a certificate or a token. */
#ifndef CONCLAVE_TRUST_NAMES_H
#define CONCLAVE_TRUST_NAMES_H

#include <stdbool.h>

enum trust_role { TRUST_MEMBER, TRUST_STANDBY, TRUST_PROXY, TRUST_CLIENT, TRUST_UNKNOWN_ROLE };

enum { TRUST_NAME_BYTES = 65, TRUST_ADDRESS_BYTES = 254, TRUST_PORT = 2382 };

const char *trust_role_name(enum trust_role role);
bool trust_role_parse(const char *name, enum trust_role *ret);
/* TRUST_UNKNOWN_ROLE, which has no name, for any other text. */
enum trust_role trust_role_of(const char *name);

/* Whether hosts of this role listen, and so need an address. */
static inline bool trust_role_serves(enum trust_role role)
{
    return role == TRUST_MEMBER || role == TRUST_STANDBY;
}

#define TRUST_NAME_RULE "1 to 64 letters, digits and . _ - @, the first a letter or digit"
bool trust_is_name(const char *name);
/* An IP address without brackets, or a DNS name. */
bool trust_is_address(const char *address);
bool trust_is_ip(const char *address);
/* "https://[::1]:2380"; free() */
char *trust_url(const char *address, unsigned int port);

#endif
