/*
 * From a URL to a TCP socket that listens there.
 */
#ifndef CONCLAVE_UTIL_TCP_H
#define CONCLAVE_UTIL_TCP_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/socket.h>

struct url;

enum { TCP_BACKLOG = 4096 }; /* the kernel cuts it to net.core.somaxconn, whose default is this */

/* "127.0.0.1", "::1". False: a name. */
bool tcp_parse_address(const char *host, uint16_t port, struct sockaddr_storage *ret,
                       socklen_t *ret_len);
/* False: a host that has to be resolved. localhost is 127.0.0.1, as in etcd. */
bool tcp_address(const struct url *u, struct sockaddr_storage *ret, socklen_t *ret_len);

/* Whether other hosts could connect to this listening socket: it is TCP, and not on loopback. */
bool tcp_is_reachable(int fd);
/* The same for a URL. A name other than localhost counts as reachable. */
bool tcp_url_is_reachable(const char *url);

enum tcp_listen_flag {
    TCP_LISTEN_REUSE_PORT = 1,
    TCP_LISTEN_IPV6_ONLY = 2, /* [::] leaves IPv4 to another socket */
};
/* Non-blocking. Negative errno, and which step failed ("bind"). */
int tcp_listen(const struct url *u, unsigned int flags, int *ret_fd, const char **ret_step);
/* Makes such a socket refuse connections, including those in its backlog, or take them again. It
 * keeps its address. This acts on all processes that share it. Other sockets are left alone. */
void tcp_set_listening(int fd, bool listens);
/* Sets TCP_NODELAY and keepalive probes, which find clients that have vanished, and keep the entries
 * of firewalls and NAT alive. Returns -1 with errno on failure. */
int tcp_set_client_options(int fd, int probe_s);

#endif
