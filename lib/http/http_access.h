/*
 * The rules for pages in a browser: etcd's settings cors and host-whitelist. Both are comma lists, in
 * which "*" or no entry at all allows everything.
 */
#ifndef CONCLAVE_HTTP_HTTP_ACCESS_H
#define CONCLAVE_HTTP_HTTP_ACCESS_H

#include <stdbool.h>
#include "lib/http/http.h"

struct http_req;

/* Whether the list has that entry. Here, "*" and an empty list allow nothing. */
bool http_list_names(const char *comma_list, struct bytes name);
bool http_cors_names(const char *cors, struct bytes origin);
bool http_cors_is_open(const char *cors); /* to every origin */

/* With TLS any name is allowed, because the certificate prevents DNS rebinding. */
bool http_host_is_allowed(const struct http_req *req, const char *hosts);
void http_refuse_host(struct http_req *req);
char *http_host_name(struct bytes authority); /* without port and brackets; free() */
bool http_host_is_fixed(const char *host);    /* localhost or an IP address: DNS cannot move it */

enum { HTTP_CORS_HEADERS = 3 };
/* Returns the number of headers written: none for an origin that is not allowed. */
size_t http_cors_headers(const struct http_req *req, const char *origins,
                         struct http_header headers[HTTP_CORS_HEADERS]);

#define HTTP_ORIGINS_NONE "none" /* the default of cors, which refuses foreign pages */
bool http_is_from_browser(const struct http_req *req);
/* A browser sends Origin with every write and WebSocket. Most other clients send none, and some
 * WebSocket libraries send the server's own. */
bool http_origin_is_foreign(const struct http_req *req);
/* The same for a caller that has verified Host itself. */
bool http_origin_differs_from_host(const struct http_req *req);
/* The same, unless a reverse proxy has replaced the Host of a request from its own page. */
bool http_origin_is_other_site(const struct http_req *req);
/* A browser sends a form's POST or a WebSocket without a preflight, so omitting the CORS fields does not
 * stop a write. The caller checks for DNS rebinding. */
bool http_origin_is_refused(const struct http_req *req, const char *cors);
void http_refuse_origin(struct http_req *req); /* answers 403 */

#endif
