/*
 * Divides the time of a slow request into stages. gatewayd knows when it sent the request and when
 * stored responded. For the time between, it asks raftd or stored once the request has ended, so
 * requests that get no line cost no message, and one that timed out is explained too.
 */
#ifndef CONCLAVE_GATEWAYD_STATUS_SLOW_REQUESTS_H
#define CONCLAVE_GATEWAYD_STATUS_SLOW_REQUESTS_H

#include <stdint.h>
#include "lib/util/bytes.h"

struct gatewayd;
struct server_request;

void slow_requests_on_finished(struct gatewayd *gw, const struct server_request *r);
/* Takes STAGES. */
void slow_requests_on_stages(void *gatewayd, uint64_t id, struct bytes body);
/* Writes the lines that still wait for a daemon. */
void slow_requests_flush(struct gatewayd *gw);

#endif
