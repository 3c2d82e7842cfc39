/*
 * The header fields of forwarded requests and responses (RFC 9110 section 7.6). Every end-to-end
 * field is passed on, and no hop-by-hop field. If the proxy's additions take a request past the
 * member's limit, the client gets the member's status 431.
 */
#ifndef CONCLAVE_PROXYD_FORWARD_HEADERS_H
#define CONCLAVE_PROXYD_FORWARD_HEADERS_H

#include <stddef.h>
#include "lib/http/http.h"

struct http_call;
struct proxyd;
struct server_call;
struct server_request;

/* In the proxy's scratch memory, valid until the next of these functions is called. */
struct forward_fields {
    const struct http_header *list;
    size_t count;
};

struct forward_fields forward_fields_of_request(struct proxyd *p, const struct server_request *r,
                                                bool asks_incarnation);
/* For a gRPC call with the client's metadata and the time that it has left. */
struct forward_fields forward_fields_of_call(struct proxyd *p, const struct server_call *call);
struct forward_fields forward_fields_of_response(struct proxyd *p, const struct server_request *r,
                                                 const struct http_call *upstream);
/* The X-Forwarded-For of a call that the proxy makes for this request; free(). */
char *forward_chain_of(const struct server_request *r);
/* Its SERVER_CONSOLE_FIELD, a literal; NULL: none. */
const char *forward_console_of(const struct proxyd *p, const struct server_request *r);

#endif
