/*
 * Keeps listen-console-urls from opening a store whose client port is closed to strangers, by client
 * certificates or by listening on loopback or unix sockets only. There, a request reaches the API
 * only after the cluster has confirmed its token, and so never while authentication is disabled.
 */
#ifndef CONCLAVE_CONSOLE_LOGIN_H
#define CONCLAVE_CONSOLE_LOGIN_H

#include "lib/server/request.h"

bool console_login_is_required(const struct server_request *r);
/* Sets r->login. While that is set, the pipeline gives the request's body to console_login_hold. */
void console_login_begin(struct server_request *r);

enum console_login_event {
    CONSOLE_LOGIN_REQUEST,
    CONSOLE_LOGIN_OPEN, /* of a stream, which a silent stranger could otherwise keep for ever */
    CONSOLE_LOGIN_DATA,
    CONSOLE_LOGIN_END,
};
/* Verifies the token. Then it refuses the request, or passes the events on to the request's front. */
void console_login_hold(struct server_request *r, enum console_login_event event,
                        struct bytes data);
/* Clears r->login. */
void console_login_end(struct server_request *r);

#endif
