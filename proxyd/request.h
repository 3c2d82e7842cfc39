/*
 * A client's request from its headers to its end. It is answered here (own.h), served here with the
 * members' help (local_call.h), or sent on to a member (forward.h).
 */
#ifndef CONCLAVE_PROXYD_REQUEST_H
#define CONCLAVE_PROXYD_REQUEST_H

#include "lib/http/http_server.h"

extern const struct http_handler request_handler; /* user: struct proxyd */

#endif
