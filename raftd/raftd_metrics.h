/*
 * Collects the figures of all objects for a gatewayd.
 */
#ifndef CONCLAVE_RAFTD_METRICS_H
#define CONCLAVE_RAFTD_METRICS_H

#include <stdint.h>

struct buf;
struct raftd;

/* Appends raftd's metric families as text. */
void raftd_metrics(struct raftd *r, struct buf *b);
/* The last entry of the log, or of the keyspace if the WAL is lost. */
void raftd_log_end(const struct raftd *r, uint64_t *ret_term, uint64_t *ret_index);
/* Appends the body of APPEND_STATS. */
void raftd_append_stats(struct raftd *r, struct buf *b);
/* Appends a proto_raft_figures. */
void raftd_figures(struct raftd *r, struct buf *b);

#endif
