/* This member's own view of the cluster, for /conclave/view (docs/reference/status-api.md). It needs no quorum. */
#ifndef CONCLAVE_RAFTD_VIEW_H
#define CONCLAVE_RAFTD_VIEW_H

#include <stdbool.h>
#include <stdint.h>

struct buf;
struct raftd;

/* Appends a JSON object. */
void raftd_view(struct raftd *r, struct buf *b);
/* Whether that member is connected, has not fallen silent, and has its log. */
bool raftd_view_hears(const struct raftd *r, uint64_t id);

#endif
