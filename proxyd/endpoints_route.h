/* /v2/config/local/proxy: the members that get requests, for a client who may read the member list. */
#ifndef CONCLAVE_PROXYD_ENDPOINTS_ROUTE_H
#define CONCLAVE_PROXYD_ENDPOINTS_ROUTE_H

#include "lib/server/request.h"

extern const struct server_front endpoints_front;

#endif
