/* Requests to a member's ports or to the local proxy, with this host's TLS files. Nothing is reported. */
#ifndef CONCLAVE_ADMIN_PROBE_H
#define CONCLAVE_ADMIN_PROBE_H

#include <stdbool.h>
#include "admin/host/config.h"
#include "lib/client/request.h"
#include "lib/util/buf.h"

/* The strings belong to `settings`, or to the environment. */
struct tls_files probe_tls(const struct admin_settings *settings, enum member_port port);
/* A GET at the first of a comma list of URLs, as request_send makes it. */
bool probe(const struct admin_settings *settings, enum member_port port, const char *url,
           const char *path, struct reply *ret);
/* The same at a client port. `body` receives the response, or else the error, as a C string. */
bool probe_get(const struct admin_settings *settings, const char *url, const char *path,
               struct buf *body);

#endif
