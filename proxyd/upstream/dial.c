/* See dial.h. */
#include "proxyd/upstream/dial.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/tls/tls.h"
#include "lib/util/macros.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"

enum { KEEPALIVE_S = 5 /* a host that is gone is noticed after twice that */ };

struct http_client *dial(const struct proxyd *p, const struct dial_args *args)
{
    const struct proxyd_conf *c = p->conf;
    const struct url *url = args->url;
    /* SRV records can be forged, so without a CA of its own a peer must prove the domain. */
    bool by_domain = args->is_peer && *c->srv_domain != '\0' && *c->peer_trusted_ca_file == '\0' &&
                     *c->server.trusted_ca_file == '\0';
    CLEANUP(freep)
    char *authority = xasprintf(strchr(url->host, ':') != NULL ? "[%s]:%s" : "%s:%s", url->host,
                                url->port); /* RFC 9110 section 7.2 */
    bool uses_tls = strcmp(url->scheme, "https") == 0 || server_conf_is_managed(&c->server);

    if (uses_tls && tls_context_fence(args->tls) != NULL) {
        errno = EKEYREVOKED;
        return NULL;
    }
    return http_client_connect(p->loop, args->address, (uint16_t)strtoul(url->port, NULL, 10),
                               &(struct http_client_options){
                                   .window_bytes = args->window_bytes,
                                   .version = args->is_peer ? HTTP_VERSION_1_1 : HTTP_VERSION_2,
                                   .connect_ms_max = dial_bounded_ms(c->dial_ms),
                                   .tcp_keepalive_s = KEEPALIVE_S,
                                   .held = !args->is_peer,
                                   .on_goaway = args->on_goaway,
                                   .authority = authority,
                                   .tls = uses_tls ? args->tls : NULL,
                                   .tls_name = by_domain ? c->srv_domain : url->host,
                               },
                               args->handler, args->user);
}

const char *dial_address(char *const *addresses, size_t attempt)
{
    size_t count = 1;

    while (addresses[count] != NULL)
        count++;
    return addresses[attempt % count];
}

char *dial_error(const struct proxyd *p, const struct http_client *client, int error,
                 const struct url *url, bool is_peer)
{
    const char *tls_error = http_client_tls_error(client);
    const char *cause = error != 0 ? strerror(-error) : "it closed the connection";
    bool is_hang_up = error == 0 || error == -ECONNRESET || error == -EPIPE;
    bool is_mute = is_hang_up && http_client_load(client)->bytes_in_total == 0;

    if (*tls_error != '\0' && is_peer)
        return xstrdup(tls_error);
    if (*tls_error != '\0' && *p->conf->endpoints != '\0')
        return xasprintf(
            "%s (check the URL and peer-trusted-ca-file, which is --cacert for grpc-proxy; "
            "only members with auto-tls need proxy-insecure-skip-tls-verify)",
            tls_error);
    if (*tls_error != '\0')
        return xasprintf("%s (check the URL and the TLS files; only members with auto-tls need "
                         "proxy-insecure-skip-tls-verify)",
                         tls_error);
    if (is_mute || error == -EPROTO)
        return xasprintf("%s (check that this is a %s port, and that its scheme is %s)", cause,
                         is_peer ? "peer" : "client", url->scheme);
    return xstrdup(cause);
}

uint64_t dial_bounded_ms(uint64_t ms)
{
    return MIN(MAX(ms, UINT64_C(100)), UINT64_C(24) * 3600 * 1000);
}
