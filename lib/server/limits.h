/*
 * The names of all limits that a client can reach. Whoever refuses or ends something because of a
 * limit calls limit_hit, which counts the event and logs it. A new limit is a constant here and
 * a row in limits.c.
 *
 * The counters belong to the process, as the log does. Loop thread only.
 */
#ifndef CONCLAVE_SERVER_LIMITS_H
#define CONCLAVE_SERVER_LIMITS_H

#include <stdint.h>
#include "lib/http/http_server.h"

struct buf;

enum limit {
    /* The values of enum http_limit come first. */
    LIMIT_REQUEST_BYTES = HTTP_LIMIT_BODY_BYTES,
    LIMIT_RESPONSE_BUDGET = HTTP_LIMIT_COUNT,
    LIMIT_RESPONSE_BUDGET_WAIT,
    LIMIT_WRITE_RESPONSE,
    LIMIT_READ_STALL,
    LIMIT_WATCH_STALL,
    LIMIT_STREAM_QUEUE,
    LIMIT_TXN_OPS,
    LIMIT_WATCHERS,
    LIMIT_KEEP_ALIVE_QUEUE,
    LIMIT_WAITING_READS,
    LIMIT_RESULT_BACKLOG,
    LIMIT_SNAPSHOT_DOWNLOADS,
    LIMIT_LEASE_REQUESTS,
    LIMIT_LEASE_LISTINGS,
    LIMIT_QUOTA_WAITERS,
    LIMIT_DEFRAGMENT_WAITERS,
    LIMIT_APPLY_BACKLOG,
    LIMIT_CATCH_UP,
    LIMIT_PENDING_PROPOSALS,
    LIMIT_QUEUED_PROPOSALS,
    LIMIT_UNCOMMITTED_BYTES,
    LIMIT_LEADER_TRANSFERS,
    LIMIT_INFLIGHT_BYTES,
    LIMIT_AUTH_QUEUE,
    LIMIT_WAITING_BYTES,
    LIMIT_AUDIT_LOG,
    LIMIT_PROXY_WATCHES,
    LIMIT_PROXY_KEEP_ALIVES,
    LIMIT_COUNT
};

/* Who enforces a limit. A metric family belongs to one daemon of a member, so each has its own. */
enum limit_scope {
    LIMIT_SCOPE_SERVER, /* gatewayd and proxyd */
    LIMIT_SCOPE_STORED,
    LIMIT_SCOPE_RAFTD,
};

/* `value` is the limit's, in the unit of its row. `peer` is the client's address, or NULL. */
void limit_hit(enum limit limit, uint64_t value, const char *peer);
/* For http_handler.on_limit. */
void limit_hit_by_http(void *user, enum http_limit limit, uint64_t value, const char *peer);

const char *limit_name(enum limit limit);
/* Appends the scope's metric family, with a sample for each of its limits. */
void limits_put_metrics(struct buf *b, enum limit_scope scope);

#endif
