/*
 * The one response that depends on the client. Older releases of Patroni demote their primary if the
 * token of a keep-alive is refused, as when etcd's token ends in a migration. With the status 200 they
 * find no TTL in the error, log in, and move their keys to a new lease. Later ones keep their lease,
 * which also works while writes are refused.
 */
#ifndef CONCLAVE_LIB_SERVER_PATRONI_H
#define CONCLAVE_LIB_SERVER_PATRONI_H

#include <stdbool.h>

struct server_call;

/* Whether the error `text` goes into a response with the status 200. */
bool patroni_needs_error_in_stream(const struct server_call *call, const char *text);

#endif
