/* The roles, names and addresses that may appear in a certificate or a token. */
#include "lib/trust/names.h"

#include <arpa/inet.h>
#include <string.h>
#include "lib/util/xmalloc.h"

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

static const char *const roles[] = {"member", "standby", "proxy", "client"};

const char *trust_role_name(enum trust_role role)
{
    return roles[role];
}

bool trust_role_parse(const char *name, enum trust_role *ret)
{
    for (size_t i = 0; i < ARRAY_LEN(roles); i++) {
        if (strcmp(name, roles[i]) == 0) {
            *ret = (enum trust_role)i;
            return true;
        }
    }
    return false;
}

static bool is_word(const char *text, const char *allowed, size_t size)
{
    size_t len = strlen(text);

    return strspn(text, ALPHANUMERIC) > 0 && len < size && strspn(text, allowed) == len;
}

enum trust_role trust_role_of(const char *name)
{
    enum trust_role role;

    return trust_role_parse(name, &role) ? role : TRUST_UNKNOWN_ROLE;
}

bool trust_is_name(const char *name)
{
    return is_word(name, ALPHANUMERIC "._-@", TRUST_NAME_BYTES);
}

bool trust_is_ip(const char *address)
{
    struct in6_addr ip;

    return inet_pton(AF_INET, address, &ip) == 1 || inet_pton(AF_INET6, address, &ip) == 1;
}

bool trust_is_address(const char *address)
{
    return trust_is_ip(address) || (is_word(address, ALPHANUMERIC ".-", TRUST_ADDRESS_BYTES) &&
                                    address[strspn(address, "0123456789.")] != '\0');
}

char *trust_url(const char *address, unsigned int port)
{
    if (strchr(address, ':') != NULL)
        return xasprintf("https://[%s]:%u", address, port);
    return xasprintf("https://%s:%u", address, port);
}
