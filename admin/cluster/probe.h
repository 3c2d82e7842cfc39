/* Plain GET requests to a member's client port or to the local proxy. Nothing is reported. */
#ifndef CONCLAVE_ADMIN_PROBE_H
#define CONCLAVE_ADMIN_PROBE_H

#include <stdbool.h>
#include "admin/host/config.h"
#include "lib/util/buf.h"

/* Whether the response has status 200. `body` receives it, or else the error, as a C string. For
 * https, this host's own certificates are used. */
bool probe_get(const struct admin_settings *settings, const char *url, const char *path,
               struct buf *body);

#endif
