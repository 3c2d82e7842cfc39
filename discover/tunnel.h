/* A connection to an https:// discovery service through an HTTP proxy (CONNECT, RFC 9110 §9.3.6). */
#ifndef CONCLAVE_DISCOVER_TUNNEL_H
#define CONCLAVE_DISCOVER_TUNNEL_H

struct http_endpoint;

/* Blocks, for some seconds per step at most. The proxy resolves the target's name. Returns a
 * non-blocking socket that leads to the target, or -EIO and *ret_error (free()). */
int tunnel_open(struct http_endpoint *proxy, const struct http_endpoint *target, char **ret_error);

#endif
