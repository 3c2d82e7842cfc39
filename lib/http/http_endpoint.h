/*
 * Where a client connects to: an endpoint as the user wrote it, taken apart, and its addresses.
 */
#ifndef CONCLAVE_HTTP_HTTP_ENDPOINT_H
#define CONCLAVE_HTTP_HTTP_ENDPOINT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { HTTP_ENDPOINT_ADDRESSES_MAX = 16 };

struct http_endpoint {
    char *text;
    char *host, *authority;
    uint16_t port;
    bool tls, plain; /* https:// or unixs:; http:// or unix: in so many words */
    bool local;      /* a socket in the file system; host is its path */
    char addresses[HTTP_ENDPOINT_ADDRESSES_MAX][128];
    size_t address_count, address_next;
};

/* "host:port", "http://host:port", "https://host:port", "unix://path", "unixs://path"; a path behind
 * the port is left out. 0, or -EINVAL and *ret_error. */
int http_endpoint_parse(struct http_endpoint *e, const char *text, char **ret_error);
void http_endpoint_fini(struct http_endpoint *e);
/* Looks the host up and begins with its first address; blocks, as a program for one command may.
 * NULL, or why there is none ("lookup HOST: ..."): free(). */
char *http_endpoint_resolve(struct http_endpoint *e);
/* "tcp 127.0.0.1:1" or "unix a.sock", of the next address to try. free() */
char *http_endpoint_target(const struct http_endpoint *e);

#endif
