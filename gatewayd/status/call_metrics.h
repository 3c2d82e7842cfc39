/* etcd's metrics of finished v3 calls beyond those of gRPC: latency by type, and failures by cause. */
#ifndef CONCLAVE_GATEWAYD_CALL_METRICS_H
#define CONCLAVE_GATEWAYD_CALL_METRICS_H

struct buf;
struct call_metrics;
struct server_request;

struct call_metrics *call_metrics_new(void);
void call_metrics_free(struct call_metrics *m); /* accepts NULL */
/* For the completion hook. Ignores what is not a v3 call. */
void call_metrics_count(struct call_metrics *m, const struct server_request *r);
void call_metrics_put(const struct call_metrics *m, struct buf *b);

#endif
