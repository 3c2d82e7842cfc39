/* See tunnel.h. conclave-discover does one thing at a time, so a blocking socket is enough. */
#include "discover/tunnel.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <unistd.h>

#include "lib/http/http_endpoint.h"
#include "lib/util/macros.h"
#include "lib/util/tcp.h"
#include "lib/util/xmalloc.h"

enum { STEP_S = 10, HEAD_BYTES_MAX = 8192 };

/* A socket's time limits show as two other errors. */
static int socket_error(void)
{
    return errno == EAGAIN || errno == EINPROGRESS ? -ETIMEDOUT : -errno;
}

static int connect_to(const char *host, uint16_t port)
{
    const struct timeval limit = {.tv_sec = STEP_S};
    struct sockaddr_storage address;
    socklen_t len;
    int fd, r;

    if (!tcp_parse_address(host, port, &address, &len))
        return -EAFNOSUPPORT;
    fd = socket(address.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -errno;
    if (setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof(limit)) == 0 &&
        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof(limit)) == 0 &&
        connect(fd, (struct sockaddr *)&address, len) == 0)
        return fd;
    r = socket_error();
    close(fd);
    return r;
}

/* Reads the answer byte by byte, because the bytes behind its head belong to TLS. */
static int ask(int fd, const struct http_endpoint *target, char head[HEAD_BYTES_MAX])
{
    CLEANUP(freep) char *place = xasprintf(strchr(target->host, ':') != NULL ? "[%s]:%u" : "%s:%u",
                                           target->host, target->port);
    CLEANUP(freep) char *request =
        xasprintf("CONNECT %s HTTP/1.1\r\nHost: %s\r\n\r\n", place, place);

    if (send(fd, request, strlen(request), MSG_NOSIGNAL) < 0)
        return socket_error();
    for (size_t len = 1; len < HEAD_BYTES_MAX; len++) {
        ssize_t n = TEMP_FAILURE_RETRY(read(fd, head + len - 1, 1));

        if (n <= 0)
            return n == 0 ? -ECONNRESET : socket_error();
        head[len] = '\0';
        if (len >= 4 && strcmp(head + len - 4, "\r\n\r\n") == 0)
            return fcntl(fd, F_SETFL, O_NONBLOCK) == 0 ? 0 : -errno;
    }
    return -EMSGSIZE;
}

int tunnel_open(struct http_endpoint *proxy, const struct http_endpoint *target, char **ret_error)
{
    char head[HEAD_BYTES_MAX] = "", *why = http_endpoint_resolve(proxy);
    int fd = -EHOSTUNREACH, r;

    if (why != NULL) {
        *ret_error = why;
        return -EIO;
    }
    for (size_t i = 0; i < proxy->address_count && fd < 0; i++)
        fd = connect_to(proxy->addresses[i], proxy->port);
    r = fd < 0 ? fd : ask(fd, target, head);
    if (r == 0 && fnmatch("HTTP/1.[01] 2[0-9][0-9][ \r]*", head, 0) == 0)
        return fd;
    if (fd >= 0)
        close(fd);
    head[strcspn(head, "\r\n")] = '\0';
    *ret_error = xasprintf("--discovery-proxy %s does not connect to %s: %.100s", proxy->authority,
                           target->authority, r < 0 ? strerror(-r) : head);
    return -EIO;
}
