#include "proxyd/tcp/start.h"

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/client/address.h"
#include "proxyd/tcp/flags.h"
#include "proxyd/tcp/gateway.h"
#include "proxyd/tcp/place.h"
#include "proxyd/tcp/relay.h"
#include "lib/client/srv.h"
#include "lib/log/log.h"
#include "lib/loop/lookup.h"
#include "lib/util/net/tcp.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

/* etcd writes what is wrong with flags to standard output, and what the system refuses to the other. */
NORETURN static void fail(FILE *out, const char *fmt, ...) PRINTF_LIKE(2, 3);
static void fail(FILE *out, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    vfprintf(out, fmt, ap);
    va_end(ap);
    fflush(out);
    log_finish();
    exit(EXIT_FAILURE);
}

static void add_listed(struct endpoints *endpoints, const char *list)
{
    while (*list != '\0') {
        size_t len = strcspn(list, ",");
        CLEANUP(freep) char *address = address_of_endpoint(list, len);
        struct endpoint e = {0};

        if (!address_split(address, &e.host, &e.port) || e.port == 0)
            fail(stdout, "error parsing endpoint \"%.*s\"\n", (int)len, list);
        endpoints_add(endpoints, &e);
        list += len;
        if (*list == ',' && *++list == '\0')
            fail(stdout, "error parsing endpoint \"\"\n");
    }
}

static void find_endpoints(const struct gateway_flags *flags, struct endpoints *endpoints)
{
    CLEANUP(freep) char *why = NULL;

    if (*flags->srv.domain != '\0' && srv_find(&flags->srv, endpoints, &why) != 0)
        fail(stderr, "%s\n", why);
    if (endpoints->count == 0)
        add_listed(endpoints, flags->endpoints);
}

/* Listening at every address is listening at each that this machine has. */
static bool is_same(const char *theirs, const char *ours)
{
    CLEANUP(closep) int fd = -1;
    struct sockaddr_storage address;
    socklen_t len;

    if (strcmp(ours, "0.0.0.0") != 0 && strcmp(ours, "::") != 0)
        return strcmp(theirs, ours) == 0;
    if (!tcp_parse_address(theirs, 0, &address, &len))
        return false;
    fd = socket(address.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    return fd >= 0 && bind(fd, (const struct sockaddr *)&address, len) == 0;
}

/* Connections that come back to us would be as many as there can be. */
static void check_no_loop(const struct endpoint *e, char *const *theirs, char *const *ours,
                          const char *listen_addr)
{
    for (size_t i = 0; theirs[i] != NULL; i++)
        for (size_t k = 0; ours[k] != NULL; k++)
            if (is_same(theirs[i], ours[k]))
                fail(stdout,
                     "SRV or endpoint (%s:%u->%s:%u) should not resolve to the gateway listen addr "
                     "(%s)\n",
                     e->host, e->port, theirs[i], e->port, listen_addr);
}

static void find_places(struct gateway *g, char *const *ours, uint16_t port,
                        const char *listen_addr)
{
    for (size_t i = 0; i < g->endpoints.count; i++) {
        struct endpoint *e = &g->endpoints.items[i];
        const char *why;
        char **addresses = *e->host != '\0' ? lookup_now(e->host, &why) : NULL;

        if (addresses == NULL)
            fail(stdout, "failed to resolve endpoint host: %s\n", e->host);
        if (e->port == port)
            check_no_loop(e, addresses, ours, listen_addr);
        e->place = place_new(g->loop, e->host, e->port, addresses);
        lookup_free(addresses);
    }
}

/* As Go: of localhost 127.0.0.1, whatever comes first. */
static char *choose_own(char *const *addresses)
{
    for (size_t i = 0; addresses[i] != NULL; i++)
        if (strchr(addresses[i], ':') == NULL)
            return addresses[i];
    return addresses[0];
}

static void listen_at(struct gateway *g, char *address, uint16_t port)
{
    CLEANUP(freep) char *digits = xasprintf("%u", port);
    const struct url url = {.host = address, .port = digits};
    const char *step;
    int r = 0;

    /* As in Go, 0.0.0.0 accepts IPv6 too where that is possible. */
    if (strcmp(address, "0.0.0.0") == 0)
        r = tcp_listen(&(struct url){.host = (char[]){"::"}, .port = digits}, 0, &g->listen_fd,
                       &step);
    if (r < 0)
        log_warn("0.0.0.0:%u accepts IPv4 only: listen tcp [::]:%u: %s: %s", port, port, step,
                 strerror(-r));
    if (g->listen_fd < 0)
        r = tcp_listen(&url, 0, &g->listen_fd, &step);
    if (r == 0 && relay_prepare(g->listen_fd) < 0) /* connections inherit it */
        r = -errno;
    if (r < 0) {
        CLEANUP(freep) char *what = xstrdup(strerror(-r));
        bool is_v6 = strchr(address, ':') != NULL;

        what[0] = (char)tolower((unsigned char)what[0]);
        fail(stderr, "listen tcp %s%s%s:%u: %s: %s\n", is_v6 ? "[" : "", address, is_v6 ? "]" : "",
             port, step, what);
    }
}

void start_prepare(const struct gateway_flags *flags, struct gateway *g)
{
    CLEANUP(freep) char *host = NULL;
    const char *why;
    char **ours;
    uint16_t port;

    find_endpoints(flags, &g->endpoints);
    if (!address_split(flags->listen_addr, &host, &port))
        fail(stdout, "failed to validate listen address: %s\n", flags->listen_addr);
    ours = *host != '\0' ? lookup_now(host, &why) : NULL;
    if (ours == NULL)
        fail(stdout, "failed to resolve listen host: %s\n", host);
    find_places(g, ours, port, flags->listen_addr);
    if (g->endpoints.count == 0)
        fail(stdout, "no endpoints found\n");
    listen_at(g, choose_own(ours), port);
    lookup_free(ours);
}
