/* Whether two URLs lead to the same socket, although one may have a name and the other an address. */
#ifndef CONCLAVE_UTIL_URL_MATCH_H
#define CONCLAVE_UTIL_URL_MATCH_H

#include <stdbool.h>
#include "lib/util/net/url.h"

struct url_resolver {
    /* Adds the numeric addresses of a host name. NULL: getaddrinfo, which blocks. */
    void (*resolve)(void *user, const char *host, struct url_list *ret_addresses);
    void *user;
    /* The names that had no address. While there is one, "no match" may still change. */
    struct url_list unresolved;
};
void url_resolver_fini(struct url_resolver *r);

/* Whether the URL's host is an address or has one. */
bool url_resolves(struct url_resolver *r, const char *url);
/* Whether resolving the URL's host needs a name service. */
bool url_has_name(const char *url);
/* True if the texts are equal, or scheme and port are equal and the hosts share an address. Names
 * are resolved only if the result depends on them. */
bool url_match(struct url_resolver *r, const char *a, const char *b);
/* The first URL of `a` that matches none of `b`, or NULL. */
const char *url_list_unmatched(struct url_resolver *r, const struct url_list *a,
                               const struct url_list *b);

#endif
