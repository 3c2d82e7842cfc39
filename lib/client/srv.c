#include "lib/client/srv.h"

#include <errno.h>
#include <poll.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include "lib/client/endpoints.h"
#include "lib/log/log.h"
#include "lib/loop/lookup.h"
#include "lib/loop/loop.h"
#include "lib/tls/tls.h"
#include "lib/util/net/dns_srv.h"
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"

enum { PATIENCE_MS = 5000 }; /* for one address to answer */

struct search {
    const struct srv_args *args;
    struct tls_context *tls; /* NULL: all are taken as they are */
    struct endpoints *found;
};

/* 0, or negative errno. */
static int wait_for(int fd, short events, uint64_t deadline_ms)
{
    struct pollfd p = {.fd = fd, .events = events};
    uint64_t now_ms = loop_clock_ns() / 1000000;

    if (now_ms >= deadline_ms)
        return -ETIMEDOUT;
    return poll(&p, 1, (int)(deadline_ms - now_ms)) < 0 && errno != EINTR ? -errno : 0;
}

static int greet(struct tls_stream *s, int fd, uint64_t deadline_ms)
{
    int r;

    while ((r = tls_stream_handshake(s)) == -EAGAIN) {
        if (tls_stream_pending(s) > 0)
            r = tls_stream_flush(s);
        else
            r = 0;
        if (r == 0)
            r = wait_for(fd, tls_stream_pending(s) > 0 ? POLLIN | POLLOUT : POLLIN, deadline_ms);
        if (r < 0)
            return r;
    }
    return r;
}

/* NULL: who is at this address has a certificate for `name`. Or why not: free(). */
static char *verify(struct tls_context *tls, const char *address, uint16_t port, const char *name)
{
    uint64_t deadline_ms = loop_clock_ns() / 1000000 + PATIENCE_MS;
    CLEANUP(closep) int fd = -1;
    struct sockaddr_storage to;
    struct tls_stream *s;
    socklen_t len;
    char *why = NULL;
    int r;

    if (!tcp_parse_address(address, port, &to, &len))
        return xasprintf("%s is no address", address);
    fd = socket(to.ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    r = fd < 0 || (connect(fd, (const struct sockaddr *)&to, len) < 0 && errno != EINPROGRESS)
            ? -errno
            : wait_for(fd, POLLOUT, deadline_ms);
    if (r < 0)
        return xstrdup(strerror(-r));
    s = tls_stream_new(tls, fd, name, NULL);
    r = greet(s, fd, deadline_ms);
    if (r < 0)
        why = xstrdup(*tls_stream_error(s) != '\0' ? tls_stream_error(s) : strerror(-r));
    tls_stream_free(s);
    return why;
}

/* Certificates have the domain where etcd's guide was followed, and the host's name else. */
static bool is_genuine(const struct search *s, const struct dns_srv *record, const char *host)
{
    const char *unresolved = "it has no address";
    char **addresses = lookup_now(host, &unresolved);
    char *why = xstrdup(unresolved);

    for (size_t i = 0; addresses != NULL && addresses[i] != NULL && why != NULL; i++) {
        free(why);
        why = verify(s->tls, addresses[i], record->port, s->args->domain);
        if (why != NULL) {
            free(why);
            why = verify(s->tls, addresses[i], record->port, host);
        }
    }
    lookup_free(addresses);
    if (why != NULL)
        log_warn("endpoint %s:%u of the SRV records is not used: %s", host, record->port, why);
    free(why);
    return why == NULL;
}

/* NULL, or why there are none: free() */
static char *find(const struct search *s, const char *label, bool is_secure)
{
    const char *suffix = s->args->service;
    CLEANUP(freep)
    char *name =
        xasprintf("_%s%s%s._tcp.%s", label, *suffix != '\0' ? "-" : "", suffix, s->args->domain);
    CLEANUP(dns_srv_list_fini) struct dns_srv_list records = {0};
    char *error = NULL;

    if (dns_srv_lookup(name, &records, &error) != 0)
        return error;
    for (size_t i = 0; i < records.count; i++) {
        const struct dns_srv *r = &records.items[i];
        size_t len = strlen(r->host);
        char *host = xstrndup(r->host, len - (len > 0 && r->host[len - 1] == '.'));

        if (s->tls != NULL && !is_secure)
            log_warn("endpoint %s:%u of the SRV records is not used: it is insecure "
                     "(--insecure-discovery)",
                     host, r->port);
        if (s->tls != NULL && (!is_secure || !is_genuine(s, r, host))) {
            free(host);
            continue;
        }
        endpoints_add(s->found, &(struct endpoint){.host = host,
                                                   .port = r->port,
                                                   .priority = r->priority,
                                                   .weight = r->weight,
                                                   .is_secure = is_secure});
    }
    return NULL;
}

int srv_find(const struct srv_args *args, struct endpoints *endpoints, char **ret_error)
{
    struct search s = {.args = args, .found = endpoints};
    const struct tls_args tls = {.role = TLS_CLIENT, .ca_file = args->ca_file};
    CLEANUP(freep) char *secure_error = NULL;
    CLEANUP(freep) char *plain_error = NULL;

    if (!args->insecure) {
        int r = tls_context_new(&tls, &s.tls, ret_error);

        if (r < 0)
            return r;
    }
    secure_error = find(&s, "etcd-client-ssl", true);
    plain_error = find(&s, "etcd-client", false);
    tls_context_free(s.tls);
    if (secure_error != NULL && plain_error != NULL) {
        *ret_error = xasprintf("dns lookup errors: %s and %s", secure_error, plain_error);
        return -ENOENT;
    }
    if (endpoints->count == 0)
        log_warn("no endpoint of %s can be used; falling back to --endpoints", args->domain);
    return 0;
}
