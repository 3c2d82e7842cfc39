/*
 * Requests that show a token without keeping it from expiring: those that a proxy makes by itself,
 * those of a console that nobody attends, and a logout. Any client may mark its requests so.
 */
#ifndef CONCLAVE_SERVER_PASSIVE_H
#define CONCLAVE_SERVER_PASSIVE_H

#include "lib/http/http_path.h"
#include "lib/server/request.h"

#define SERVER_PASSIVE_FIELD "x-conclave-passive"
#define SERVER_LOGOUT_PATH "/conclave/logout"

/* The same for one WatchRequest: a bool field that etcd does not have, and so ignores. */
enum { SERVER_PASSIVE_WATCH_FIELD = 1001 };

/* A browser cannot add a field to a WebSocket, and the console reopens those by itself. */
static inline bool server_request_is_passive(const struct server_request *r)
{
    return (r->is_console && r->protocol == SERVER_WEBSOCKET) ||
           http_req_header(r->http, SERVER_PASSIVE_FIELD).data != NULL;
}

/* Whoever could log in may log out, also where nothing else may be changed. */
static inline bool server_request_is_logout(const struct server_request *r)
{
    return bytes_eq(http_path_only(http_req_path(r->http)), BYTES_LIT(SERVER_LOGOUT_PATH));
}

#endif
