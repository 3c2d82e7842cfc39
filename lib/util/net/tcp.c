#include "lib/util/net/tcp.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

bool tcp_parse_address(const char *host, uint16_t port, struct sockaddr_storage *ret,
                       socklen_t *ret_len)
{
    struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_port = htons(port)};
    struct sockaddr_in6 v6 = {.sin6_family = AF_INET6, .sin6_port = htons(port)};

    *ret = (struct sockaddr_storage){0};
    if (inet_pton(AF_INET, host, &v4.sin_addr) == 1) {
        memcpy(ret, &v4, sizeof(v4));
        *ret_len = sizeof(v4);
        return true;
    }
    if (inet_pton(AF_INET6, host, &v6.sin6_addr) == 1) {
        memcpy(ret, &v6, sizeof(v6));
        *ret_len = sizeof(v6);
        return true;
    }
    return false;
}

bool tcp_address(const struct url *u, struct sockaddr_storage *ret, socklen_t *ret_len)
{
    return tcp_parse_address(url_dial_host(u), (uint16_t)strtoul(u->port, NULL, 10), ret, ret_len);
}

int tcp_listen(const struct url *u, unsigned int flags, int *ret_fd, const char **ret_step)
{
    struct sockaddr_storage address;
    socklen_t len;
    CLEANUP(closep) int fd = -1;
    int one = 1, dual;

    *ret_step = "address";
    if (!tcp_address(u, &address, &len))
        return -EINVAL;
    *ret_step = "socket";
    fd = socket(address.ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return -errno;
    *ret_step = "setsockopt";
    if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)) < 0)
        return -errno;
    if ((flags & TCP_LISTEN_REUSE_PORT) != 0 &&
        setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &one, sizeof(one)) < 0)
        return -errno;
    if (address.ss_family == AF_INET6) {
        /* [::] is every address of both families, a literal one is itself */
        dual = (flags & TCP_LISTEN_IPV6_ONLY) == 0 &&
               memcmp(&((struct sockaddr_in6 *)&address)->sin6_addr, &in6addr_any,
                      sizeof(in6addr_any)) == 0;
        if (setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &(int){!dual}, sizeof(int)) < 0)
            return -errno;
    }
    *ret_step = "bind";
    if (bind(fd, (const struct sockaddr *)&address, len) < 0)
        return -errno;
    *ret_step = "listen";
    if (listen(fd, TCP_BACKLOG) < 0)
        return -errno;
    *ret_fd = fd;
    fd = -1;
    return 0;
}

static bool is_reachable(const struct sockaddr_storage *address)
{
    const struct sockaddr_in *in = (const void *)address;
    const struct sockaddr_in6 *in6 = (const void *)address;

    if (address->ss_family == AF_INET)
        return ntohl(in->sin_addr.s_addr) >> 24 != IN_LOOPBACKNET;
    return address->ss_family == AF_INET6 && !IN6_IS_ADDR_LOOPBACK(&in6->sin6_addr);
}

bool tcp_is_reachable(int fd)
{
    struct sockaddr_storage address = {0};
    socklen_t len = sizeof(address);

    return getsockname(fd, (struct sockaddr *)&address, &len) == 0 && is_reachable(&address);
}

bool tcp_url_is_reachable(const char *url)
{
    CLEANUP(url_fini) struct url u = {0};
    CLEANUP(freep) char *why = NULL;
    struct sockaddr_storage address;
    socklen_t len;

    if (url_parse(bytes_str(url), &u, &why) < 0 || *u.port == '\0')
        return false;
    return !tcp_address(&u, &address, &len) || is_reachable(&address);
}

static bool is_listening(int fd)
{
    int listens = 0;

    (void)getsockopt(fd, SOL_SOCKET, SO_ACCEPTCONN, &listens, &(socklen_t){sizeof(int)});
    return listens != 0;
}

static void set_reuse(int fd, bool reuses)
{
    (void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){reuses}, sizeof(int));
}

/* With SO_REUSEADDR, any process could take the address of a socket that does not listen. But listen
 * needs that option on this socket and on all its open connections, which inherit it. */
void tcp_set_listening(int fd, bool listens)
{
    int protocol = 0;

    if (getsockopt(fd, SOL_SOCKET, SO_PROTOCOL, &protocol, &(socklen_t){sizeof(int)}) != 0 ||
        protocol != IPPROTO_TCP || is_listening(fd) == listens)
        return;
    if (listens) {
        set_reuse(fd, true);
        (void)listen(fd, TCP_BACKLOG);
    } else {
        (void)shutdown(fd, SHUT_RD);
        set_reuse(fd, false);
    }
    if (is_listening(fd)) /* Another process may have changed it meanwhile. */
        set_reuse(fd, true);
}

int tcp_set_client_options(int fd, int probe_s)
{
    const struct {
        int level, name, value;
    } options[] = {
        {IPPROTO_TCP, TCP_NODELAY, 1},
        {SOL_SOCKET, SO_KEEPALIVE, 1},
        {IPPROTO_TCP, TCP_KEEPIDLE, probe_s},
        {IPPROTO_TCP, TCP_KEEPINTVL, probe_s},
    };

    for (size_t i = 0; i < ARRAY_LEN(options); i++)
        if (setsockopt(fd, options[i].level, options[i].name, &options[i].value, sizeof(int)) < 0)
            return -1;
    return 0;
}
