/* The table of limits, with their counters and log lines. */
#include "lib/server/limits.h"

#include <inttypes.h>
#include <stdio.h>
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/metrics/metrics.h"
#include "lib/util/clock.h"

/* The log line is `before`, the limit's value, and `after`; only `before` if `after` is NULL. */
static const struct {
    enum limit_scope scope;
    const char *name, *before, *after;
} rows[LIMIT_COUNT] = {
    /* clang-format off */
    [HTTP_LIMIT_CONNECTIONS] = {LIMIT_SCOPE_SERVER, "connections",
        "clients cannot connect: too many clients, with", "connections open"},
    [HTTP_LIMIT_DESCRIPTORS] = {LIMIT_SCOPE_SERVER, "descriptors",
        "clients cannot connect: Too many open files, with", "connections open"},
    [HTTP_LIMIT_STREAMS] = {LIMIT_SCOPE_SERVER, "streams",
        "refused a stream: its connection has", "open"},
    [HTTP_LIMIT_REQUESTS] = {LIMIT_SCOPE_SERVER, "requests",
        "refused a request:", "are open"},
    [HTTP_LIMIT_HEADER_BYTES] = {LIMIT_SCOPE_SERVER, "header-bytes",
        "refused a request: its headers exceed", "bytes"},
    [HTTP_LIMIT_BODY_BYTES] = {LIMIT_SCOPE_SERVER, "request-bytes",
        "refused a request of more than", "bytes"},
    [HTTP_LIMIT_BUFFERED_BYTES] = {LIMIT_SCOPE_SERVER, "buffered-bytes",
        "refused a request: the bodies of all open requests exceed", "bytes"},
    [HTTP_LIMIT_BODY_WAIT] = {LIMIT_SCOPE_SERVER, "buffered-bytes-wait",
        "delayed a request: the bodies of admitted requests exceed", "bytes"},
    [HTTP_LIMIT_QUEUED_BYTES] = {LIMIT_SCOPE_SERVER, "connection-backlog",
        "refused a request: its connection accepts no data, and more than", "bytes are unread"},
    [HTTP_LIMIT_HEADER_TIME] = {LIMIT_SCOPE_SERVER, "header-timeout",
        "closed a connection: no complete request headers within", "ms"},
    [HTTP_LIMIT_BODY_TIME] = {LIMIT_SCOPE_SERVER, "body-timeout",
        "canceled a request: no complete body within", "ms"},
    [HTTP_LIMIT_RESETS] = {LIMIT_SCOPE_SERVER, "reset-rate",
        "closed a connection that canceled more than", "streams per second"},
    [HTTP_LIMIT_PINGS] = {LIMIT_SCOPE_SERVER, "ping-rate",
        "closed a connection that pinged without an open stream, or more often than every", "ms"},
    [HTTP_LIMIT_KEEPALIVE] = {LIMIT_SCOPE_SERVER, "keepalive-timeout",
        "closed a connection: no response to a ping within", "ms"},
    [LIMIT_RESPONSE_BUDGET] = {LIMIT_SCOPE_SERVER, "response-budget",
        "canceled a response that is not being read: unread responses exceed", "bytes"},
    [LIMIT_RESPONSE_BUDGET_WAIT] = {LIMIT_SCOPE_SERVER, "response-budget-wait",
        "delayed a large response: unread responses exceed", "bytes"},
    [LIMIT_WRITE_RESPONSE] = {LIMIT_SCOPE_SERVER, "write-response",
        "dropped the large response of an applied write: unread responses exceed", "bytes"},
    [LIMIT_READ_STALL] = {LIMIT_SCOPE_SERVER, "read-stall",
        "canceled a large read that its client reads too slowly", NULL},
    [LIMIT_WATCH_STALL] = {LIMIT_SCOPE_SERVER, "watch-stall",
        "canceled a watch whose client reads no events", NULL},
    [LIMIT_STREAM_QUEUE] = {LIMIT_SCOPE_SERVER, "stream-queue",
        "ended a stream that sent more than", "bytes of requests that had to wait"},
    [LIMIT_TXN_OPS] = {LIMIT_SCOPE_SERVER, "txn-ops",
        "refused a txn of more than", "operations"},
    [LIMIT_WATCHERS] = {LIMIT_SCOPE_SERVER, "watchers",
        "refused a watch:", "are open"},
    [LIMIT_KEEP_ALIVE_QUEUE] = {LIMIT_SCOPE_SERVER, "keep-alive-queue",
        "ended a keep-alive stream with", "unanswered requests"},
    [LIMIT_WAITING_READS] = {LIMIT_SCOPE_STORED, "waiting-reads",
        "refused a read: too many wait for the leader or for gatewayd", NULL},
    [LIMIT_RESULT_BACKLOG] = {LIMIT_SCOPE_STORED, "result-backlog",
        "dropped a large response: gatewayd has yet to take more than", "bytes"},
    [LIMIT_SNAPSHOT_DOWNLOADS] = {LIMIT_SCOPE_STORED, "snapshot-downloads",
        "refused a snapshot download:", "are in progress"},
    [LIMIT_LEASE_REQUESTS] = {LIMIT_SCOPE_STORED, "lease-requests",
        "refused a lease request:", "wait for the leader"},
    [LIMIT_LEASE_LISTINGS] = {LIMIT_SCOPE_STORED, "lease-listings",
        "refused a listing of leases:", "are waiting"},
    [LIMIT_QUOTA_WAITERS] = {LIMIT_SCOPE_STORED, "quota-waiters",
        "refused a write:", "wait for a compaction to make room"},
    [LIMIT_DEFRAGMENT_WAITERS] = {LIMIT_SCOPE_STORED, "defragment-waiters",
        "refused a defragmentation:", "are waiting"},
    [LIMIT_APPLY_BACKLOG] = {LIMIT_SCOPE_RAFTD, "apply-backlog",
        "writes wait: too many committed entries are not applied yet", NULL},
    [LIMIT_CATCH_UP] = {LIMIT_SCOPE_RAFTD, "catch-up",
        "writes wait: a member is catching up", NULL},
    [LIMIT_PENDING_PROPOSALS] = {LIMIT_SCOPE_RAFTD, "pending-proposals",
        "refused a write:", "are in progress"},
    [LIMIT_QUEUED_PROPOSALS] = {LIMIT_SCOPE_RAFTD, "queued-proposals",
        "refused a write: too many wait for the leader to take them", NULL},
    [LIMIT_UNCOMMITTED_BYTES] = {LIMIT_SCOPE_RAFTD, "uncommitted-bytes",
        "writes wait: too much of the log is not committed yet", NULL},
    [LIMIT_LEADER_TRANSFERS] = {LIMIT_SCOPE_RAFTD, "leader-transfers",
        "refused a leader transfer:", "are waiting"},
    [LIMIT_INFLIGHT_BYTES] = {LIMIT_SCOPE_SERVER, "inflight-bytes",
        "refused a request: those that wait for raftd or stored exceed", "bytes"},
    [LIMIT_AUTH_QUEUE] = {LIMIT_SCOPE_STORED, "auth-queue",
        "refused a login:", "passwords or tokens wait for a worker"},
    [LIMIT_WAITING_BYTES] = {LIMIT_SCOPE_SERVER, "waiting-bytes",
        "refused a request of the longest queue: those that wait for their turn exceed", "bytes"},
    [LIMIT_AUDIT_LOG] = {LIMIT_SCOPE_SERVER, "audit-log",
        "refused a request: the audit log cannot be written, or is too slow", NULL},
    [LIMIT_PROXY_WATCHES] = {LIMIT_SCOPE_SERVER, "proxy-watches",
        "ended a stream with more than", "watches"},
    [LIMIT_PROXY_KEEP_ALIVES] = {LIMIT_SCOPE_SERVER, "proxy-keep-alives",
        "ended a stream whose keep-alives without a response exceed", "bytes"},
    /* clang-format on */
};

static struct {
    uint64_t count;
    struct log_pace pace;
} hits[LIMIT_COUNT];

void limit_hit(enum limit limit, uint64_t value, const char *peer)
{
    char value_text[128] = "", others_text[64] = "";
    uint64_t others;

    hits[limit].count++;
    if (!log_pace_allows(&hits[limit].pace, clock_monotonic_ms(), &others))
        return;
    if (rows[limit].after != NULL)
        snprintf(value_text, sizeof(value_text), " %" PRIu64 " %s", value, rows[limit].after);
    if (others != 0)
        snprintf(others_text, sizeof(others_text), "; %" PRIu64 " more since the last such line",
                 others);
    log_warn("%s%s (limit %s%s%s%s)", rows[limit].before, value_text, rows[limit].name,
             peer != NULL ? ", client " : "", peer != NULL ? peer : "", others_text);
}

void limit_hit_by_http(void *user, enum http_limit limit, uint64_t value, const char *peer)
{
    limit_hit((enum limit)limit, value, peer);
}

const char *limit_name(enum limit limit)
{
    return rows[limit].name;
}

void limits_put_metrics(struct buf *b, enum limit_scope scope)
{
    static const char *const families[] = {
        [LIMIT_SCOPE_SERVER] = "conclave_limit_hits_total",
        [LIMIT_SCOPE_STORED] = "conclave_stored_limit_hits_total",
        [LIMIT_SCOPE_RAFTD] = "conclave_raftd_limit_hits_total",
    };
    char labels[64];

    metrics_family(b, families[scope], "counter",
                   "Requests, responses and connections that a limit refused, delayed or ended.");
    for (size_t i = 0; i < LIMIT_COUNT; i++) {
        if (rows[i].scope != scope)
            continue;
        snprintf(labels, sizeof(labels), "limit=\"%s\"", rows[i].name);
        metrics_sample(b, families[scope], labels, hits[i].count);
    }
}
