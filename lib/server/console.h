/* The web console's routes, and the log line that gives its address. See README.md. */
#ifndef CONCLAVE_CONSOLE_CONSOLE_H
#define CONCLAVE_CONSOLE_CONSOLE_H

#include "lib/server/request.h"

struct url_list;

/*
 * Returns the console's own front for a request, or NULL if other fronts serve it. For a request
 * below /console/ it sets r->is_console and removes "/console" from the path, so that the fronts of
 * the API see the paths that they know.
 */
const struct server_front *console_route(struct server_request *r);

/* Adds the address at which a browser finds the console of this listener, if it has one. `port` is
 * the listener's tag. Several listeners may have the same address. */
void console_list_address(const struct server *s, unsigned int port, const char *url,
                          struct url_list *addresses);
void console_announce(const struct url_list *addresses);

#endif
