/* See http_endpoint.h. */
#include "lib/http/http_endpoint.h"

#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include "lib/util/macros.h"
#include "lib/util/text/mask.h"
#include "lib/util/xmalloc.h"

/* "unix://PATH", "unix:PATH" and the same with TLS. False: something else. */
static bool parse_local(struct http_endpoint *e, const char *text)
{
    const char *rest;

    if (strncmp(text, "unix:", 5) != 0 && strncmp(text, "unixs:", 6) != 0)
        return false;
    rest = strchr(text, ':') + 1;
    if (rest[0] == '/' && rest[1] == '/')
        rest += 2;
    e->local = true;
    e->tls = text[4] == 's';
    e->plain = !e->tls;
    e->text = xstrdup(text);
    e->host = xstrdup(rest);
    e->authority = xstrdup("localhost");
    return true;
}

int http_endpoint_parse(struct http_endpoint *e, const char *text, char **ret_error)
{
    const char *rest = text, *colon;
    const char *slash, *at;
    size_t len;

    if (parse_local(e, text))
        return 0;
    if (strncmp(text, "http://", 7) == 0) {
        rest = text + 7;
        e->plain = true;
    } else if (strncmp(text, "https://", 8) == 0) {
        rest = text + 8;
        e->tls = true;
    } else if (strstr(text, "://") != NULL) {
        *ret_error = xasprintf("endpoint \"%s\": unknown scheme", text);
        return -EINVAL;
    }
    slash = strchr(rest, '/');
    len = slash != NULL ? (size_t)(slash - rest) : strlen(rest);
    at = memrchr(rest, '@', len);
    if (at != NULL) { /* It would go to the name server and to the log as part of the host. */
        *ret_error =
            xasprintf("endpoint \"%.*s" MASK "%s\": a URL cannot have a user or a password",
                      (int)(rest - text), text, at);
        return -EINVAL;
    }
    e->text = xstrdup(text);
    e->authority = xstrndup(rest, len);
    colon = strrchr(e->authority, ':');
    if (e->authority[0] == '[') {
        const char *close = strchr(e->authority, ']');

        if (close == NULL || (close[1] != ':' && close[1] != '\0')) {
            *ret_error = xasprintf("endpoint \"%s\": bad address", text);
            return -EINVAL;
        }
        e->host = xstrndup(e->authority + 1, (size_t)(close - e->authority) - 1);
        colon = close[1] == ':' ? close + 1 : NULL;
    } else {
        e->host = colon != NULL ? xstrndup(e->authority, (size_t)(colon - e->authority))
                                : xstrdup(e->authority);
    }
    if (e->host[0] == '\0') {
        free(e->host);
        e->host = xstrdup("localhost"); /* ":2379" */
    }
    e->port = e->tls ? 443 : 80;
    if (colon != NULL) {
        char *end;
        unsigned long port = strtoul(colon + 1, &end, 10);

        if (colon[1] == '\0' || *end != '\0' || port == 0 || port > 65535) {
            *ret_error = xasprintf("endpoint \"%s\": bad port", text);
            return -EINVAL;
        }
        e->port = (uint16_t)port;
    }
    return 0;
}

void http_endpoint_fini(struct http_endpoint *e)
{
    free(e->text);
    free(e->host);
    free(e->authority);
}

char *http_endpoint_resolve(struct http_endpoint *e)
{
    struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM}, *list = NULL;
    int r;

    e->address_count = e->address_next = 0;
    if (e->local) {
        snprintf(e->addresses[0], sizeof(e->addresses[0]), "unix:%s", e->host);
        e->address_count = 1;
        return NULL;
    }
    r = getaddrinfo(e->host, NULL, &hints, &list);
    for (struct addrinfo *a = list;
         r == 0 && a != NULL && e->address_count < HTTP_ENDPOINT_ADDRESSES_MAX; a = a->ai_next)
        if (getnameinfo(a->ai_addr, a->ai_addrlen, e->addresses[e->address_count],
                        sizeof(e->addresses[0]), NULL, 0, NI_NUMERICHOST) == 0)
            e->address_count++;
    if (list != NULL)
        freeaddrinfo(list);
    if (e->address_count == 0 && strcmp(e->host, "localhost") == 0) {
        snprintf(e->addresses[0], sizeof(e->addresses[0]), "127.0.0.1");
        e->address_count = 1;
    }
    return e->address_count > 0 ? NULL : xasprintf("lookup %s: %s", e->host, gai_strerror(r));
}

char *http_endpoint_target(const struct http_endpoint *e)
{
    const char *address = e->addresses[e->address_next];

    if (e->local)
        return xasprintf("unix %s", e->host);
    return xasprintf(strchr(address, ':') != NULL ? "tcp [%s]:%u" : "tcp %s:%u", address, e->port);
}
