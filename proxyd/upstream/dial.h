/* Opens a connection to a client URL or a peer URL of a member, with the proxy's settings. */
#ifndef CONCLAVE_PROXYD_DIAL_H
#define CONCLAVE_PROXYD_DIAL_H

#include <stddef.h>
#include <stdint.h>
#include "lib/http/http_client.h"

struct proxyd;
struct url;

struct dial_args {
    const struct url *url;
    const char *address;     /* numeric, of the URL's host */
    struct tls_context *tls; /* used if the URL is https, or the host is managed */
    bool is_peer;            /* HTTP/1.1; otherwise HTTP/2, with calls held until the release */
    uint32_t window_bytes;   /* as in struct http_client_options */
    const struct http_client_handler *handler;
    void (*on_goaway)(void *user, struct http_client *client);
    void *user;
};
/* As http_client_connect. */
struct http_client *dial(const struct proxyd *p, const struct dial_args *args);

/* A member may listen on only one of the addresses of its name, so each attempt takes the next. */
const char *dial_address(char *const *addresses, size_t attempt);
/* The cause to log, from on_disconnected, with the likely mistake in the settings. free() */
char *dial_error(const struct proxyd *p, const struct http_client *client, int error,
                 const struct url *url, bool is_peer);
/* Limits a time from the settings to the range from 100 ms to a day. */
uint64_t dial_bounded_ms(uint64_t ms);

#endif
