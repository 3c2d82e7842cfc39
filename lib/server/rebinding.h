/*
 * Recognizes DNS rebinding. A foreign site points its own name at this server, and the browser then
 * treats the site's pages as the server's own. Only the name in Host reveals that.
 */
#ifndef CONCLAVE_SERVER_REBINDING_H
#define CONCLAVE_SERVER_REBINDING_H

#include "lib/server/request.h"

/* A proxy replaces Host, so it marks a suspected request with this field. */
#define REBINDING_FIELD "x-conclave-unknown-host"

/* Whether Host is an IP address, localhost, or a name in the server's settings or certificate. */
bool rebinding_host_is_known(const struct server_request *r);
/* Whether a browser has sent the request without TLS to an unknown name, for a page that cors does
 * not list. Other clients may use any name. */
bool rebinding_is_suspected(const struct server_request *r);

#define REBINDING_TEXT                                                                             \
    "A browser's request for an unknown host name is refused to prevent DNS rebinding. Add the "   \
    "name to host-whitelist on the member or proxy that the name leads to, or use an IP address."

#endif
