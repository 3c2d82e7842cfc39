/* The credentials in the value of an Authorization header. */
#ifndef CONCLAVE_GATEWAYD_BACKEND_AUTH_HEADER_H
#define CONCLAVE_GATEWAYD_BACKEND_AUTH_HEADER_H

#include <stdbool.h>
#include "lib/proto/gatewayd_stored.h"
#include "lib/util/buf.h"

struct auth_cache;
struct auth_waiter;
struct server_request;

/* Appends "name:password" (RFC 7617), which the caller wipes. False: these are no such credentials. */
bool auth_read_basic(struct bytes header, struct buf *ret);

/* The claim of a token that this request shows. */
struct proto_auth_claim auth_token_claim(const struct server_request *r, struct bytes token);

/* Looks up the v3 user whom a plain HTTP request names by a password, a token or its connection.
 * w->done follows, at once or later. Returns false, without that, if the request names nobody. */
bool auth_identify_http(struct auth_cache *cache, const struct server_request *r,
                        struct auth_waiter *w);
/* The same for a v2 user, who has no token. */
bool auth_identify_http_v2(struct auth_cache *cache, const struct server_request *r,
                           struct auth_waiter *w);
bool auth_outcome_is_denial(int outcome);

#endif
