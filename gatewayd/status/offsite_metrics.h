/* The metrics that a member makes of conclave-archive's status file. */
#ifndef CONCLAVE_GATEWAYD_STATUS_OFFSITE_METRICS_H
#define CONCLAVE_GATEWAYD_STATUS_OFFSITE_METRICS_H

#include <stdint.h>

struct buf;

/* Appends nothing if the file is missing, or is another cluster's. */
void offsite_metrics(const char *path, uint64_t cluster_id, int64_t now_ms, struct buf *b);

#endif
