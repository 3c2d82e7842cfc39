/* GET /conclave/samples: the samples of every member that responds, on this member's time axis. */
#ifndef CONCLAVE_GATEWAYD_STATUS_CLUSTER_SAMPLES_H
#define CONCLAVE_GATEWAYD_STATUS_CLUSTER_SAMPLES_H

#include "gatewayd/backend/gather.h"

struct http_req;

void cluster_samples_serve(struct gatewayd *gw, struct http_req *req);
/* Appends the response. `asked_ns` is this member's Unix time at the start of the gathering. */
void cluster_samples_render(const struct gather_result *result, int64_t asked_ns, double since_s,
                            struct buf *out);

#endif
