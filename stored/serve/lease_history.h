/* Serves History/Leases from this member's lease journal and table, one page for each request. */
#ifndef CONCLAVE_STORED_SERVE_LEASE_HISTORY_H
#define CONCLAVE_STORED_SERVE_LEASE_HISTORY_H

#include "stored/kv/kv.h"

void lease_history_respond(struct kv *kv, const struct kv_header *header, uint64_t leader_process,
                           struct bytes request, struct buf *out);

#endif
