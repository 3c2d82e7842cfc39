/* Socket addresses of both families. */
#include "lib/loop/peer_names.h"

#include <arpa/inet.h>
#include <string.h>

socklen_t peer_address_len(const struct sockaddr_storage *a)
{
    return a->ss_family == AF_INET ? sizeof(struct sockaddr_in) : sizeof(struct sockaddr_in6);
}

bool peer_address_is_any(const struct sockaddr_storage *a)
{
    const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)(const void *)a;
    const struct sockaddr_in *v4 = (const struct sockaddr_in *)(const void *)a;

    return a->ss_family == AF_INET
               ? v4->sin_addr.s_addr == INADDR_ANY
               : a->ss_family == AF_INET6 && IN6_IS_ADDR_UNSPECIFIED(&v6->sin6_addr);
}

uint16_t peer_address_port(const struct sockaddr_storage *a)
{
    return ntohs(a->ss_family == AF_INET
                     ? ((const struct sockaddr_in *)(const void *)a)->sin_port
                     : ((const struct sockaddr_in6 *)(const void *)a)->sin6_port);
}

void peer_address_clear_port(struct sockaddr_storage *a)
{
    if (a->ss_family == AF_INET)
        ((struct sockaddr_in *)(void *)a)->sin_port = 0;
    else
        ((struct sockaddr_in6 *)(void *)a)->sin6_port = 0;
}

/* An IPv4 caller on a socket of both families is told as what it is. */
void peer_address_format(const struct sockaddr_storage *a, char *to, size_t size)
{
    const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)(const void *)a;
    const struct sockaddr_in *v4 = (const struct sockaddr_in *)(const void *)a;

    to[0] = '\0';
    if (a->ss_family == AF_INET)
        inet_ntop(AF_INET, &v4->sin_addr, to, (socklen_t)size);
    else if (a->ss_family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(&v6->sin6_addr))
        inet_ntop(AF_INET, &v6->sin6_addr.s6_addr[12], to, (socklen_t)size);
    else if (a->ss_family == AF_INET6)
        inet_ntop(AF_INET6, &v6->sin6_addr, to, (socklen_t)size);
}

bool peer_address_parse(const char *text, struct sockaddr_storage *ret)
{
    struct sockaddr_in6 *v6 = (struct sockaddr_in6 *)(void *)ret;
    struct sockaddr_in *v4 = (struct sockaddr_in *)(void *)ret;

    *ret = (struct sockaddr_storage){.ss_family = AF_INET};
    if (inet_pton(AF_INET, text, &v4->sin_addr) == 1)
        return true;
    ret->ss_family = AF_INET6;
    return inet_pton(AF_INET6, text, &v6->sin6_addr) == 1;
}

bool peer_address_same_host(const struct sockaddr_storage *a, const struct sockaddr_storage *b)
{
    char x[INET6_ADDRSTRLEN], y[INET6_ADDRSTRLEN];

    peer_address_format(a, x, sizeof(x));
    peer_address_format(b, y, sizeof(y));
    return x[0] != '\0' && strcmp(x, y) == 0;
}
