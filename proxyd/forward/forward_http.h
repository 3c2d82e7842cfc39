/* The front that forwards plain HTTP to a member: the v2 API, health checks and preflights. */
#ifndef CONCLAVE_PROXYD_FORWARD_HTTP_H
#define CONCLAVE_PROXYD_FORWARD_HTTP_H

#include "lib/server/request.h"

extern const struct server_front forward_http_front;

/* Whether the request asks for health, metrics or the version, which reveal no keys. */
bool forward_http_is_status(const struct server_request *r);
/* Logs a request of this front if it was slow, unless it waited for an event. */
void forward_http_log_if_slow(const struct server_request *r);

#endif
