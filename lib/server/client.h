/*
 * Where a request really comes from. Each proxy appends the address of its client to
 * X-Forwarded-For, after whatever that client sent. The list is therefore read from its end, and an
 * entry counts only if the hop that appended it is trusted: it has a managed host certificate, or
 * is listed in `trusted-proxies`.
 *
 * A client on the loopback interface of a remote proxy has the address of that proxy.
 */
#ifndef CONCLAVE_SERVER_CLIENT_H
#define CONCLAVE_SERVER_CLIENT_H

#include "lib/server/request.h"

struct trusted_proxies;

#define SERVER_FORWARDED_FIELD "x-forwarded-for"
/* With this field, a proxy tells its clients apart: on watches and locks, and on other calls while
 * some wait at the proxy. It grants no more than another connection would. */
#define SERVER_CONNECTION_FIELD "x-conclave-connection"

/* The address without port and brackets: "10.0.0.7", "::1" or "unix". It is always printable, and
 * lives as long as the request, also after http_req_park. */
static inline struct bytes server_request_client(const struct server_request *r)
{
    return r->client;
}

/* Removes the port of "10.0.0.7:1234" or "[::1]:1234", and the brackets. */
struct bytes server_host_of(struct bytes text);

/* A hash of the client's connection, also if that ends at a proxy. */
uint32_t server_request_connection_hash(const struct server_request *r);

/* The tag (lib/tls/tls.h) of the managed key with which the request's connection was made, or 0. */
uint64_t server_key_tag(const struct http_req *req);

/* Sets r->client and r->proxy. The pipeline calls it when the headers have arrived. */
void server_request_find_client(struct server_request *r);

/* `list` is the value of `trusted-proxies`, which the supervisor has validated; it may be NULL. */
struct trusted_proxies *trusted_proxies_new(const char *list);
void trusted_proxies_free(struct trusted_proxies *t);

#endif
