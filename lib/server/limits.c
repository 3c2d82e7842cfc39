/* The table of limits, with their counters and log lines. */
#include "lib/server/limits.h"

#include <inttypes.h>
#include <stdio.h>
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/metrics/metrics.h"
#include "lib/util/clock.h"

/* The log line is `before`, the limit's value, and `after`; only `before` if `after` is NULL. The
 * comment above a row is its text in docs/reference/limits.md, which `make docs` generates.
 * docgen/README.md explains the placeholders in braces. */
static const struct {
    enum limit_scope scope;
    const char *name, *before, *after;
} rows[LIMIT_COUNT] = {
    /* clang-format off */
    /* At most `max-connections` ({"max-connections"}) client connections are open. The server
     * closes further connections. */
    [HTTP_LIMIT_CONNECTIONS] = {LIMIT_SCOPE_SERVER, "connections",
        "clients cannot connect: too many clients, with", "connections open"},
    /* When the process is close to its limit on open files (`RLIMIT_NOFILE`), new connections wait
     * until a file descriptor is free. */
    [HTTP_LIMIT_DESCRIPTORS] = {LIMIT_SCOPE_SERVER, "descriptors",
        "clients cannot connect: Too many open files, with", "connections open"},
    /* One HTTP/2 connection has at most `max-concurrent-streams` open streams (unlimited by
     * default). The client must wait for a free stream. */
    [HTTP_LIMIT_STREAMS] = {LIMIT_SCOPE_SERVER, "streams",
        "refused a stream: its connection has", "open"},
    /* At most {http_server.c: requests_max} requests are open on all connections together. Further
     * streams get `REFUSED_STREAM`. */
    [HTTP_LIMIT_REQUESTS] = {LIMIT_SCOPE_SERVER, "requests",
        "refused a request:", "are open"},
    /* The headers of a request may have {http_server.c: header_bytes_max bytes}. A request with
     * larger headers gets status 431. */
    [HTTP_LIMIT_HEADER_BYTES] = {LIMIT_SCOPE_SERVER, "header-bytes",
        "refused a request: its headers exceed", "bytes"},
    /* A request may have `max-request-bytes` ({"max-request-bytes" bytes}). A larger request gets
     * `InvalidArgument`, `ResourceExhausted` or status 413. A proxy leaves this check to the
     * members. */
    [HTTP_LIMIT_BODY_BYTES] = {LIMIT_SCOPE_SERVER, "request-bytes",
        "refused a request of more than", "bytes"},
    /* The server holds at most {http_server.c: buffered_bytes_max bytes} of request bodies. Further
     * requests get `REFUSED_STREAM` or status 503, and are not applied. */
    [HTTP_LIMIT_BUFFERED_BYTES] = {LIMIT_SCOPE_SERVER, "buffered-bytes",
        "refused a request: the bodies of all open requests exceed", "bytes"},
    /* Once the server has admitted {http_server.c: buffered_bytes_max / 4 bytes} of
     * request bodies, it does not read further large bodies. They wait in the client until there is
     * room. */
    [HTTP_LIMIT_BODY_WAIT] = {LIMIT_SCOPE_SERVER, "buffered-bytes-wait",
        "delayed a request: the bodies of admitted requests exceed", "bytes"},
    /* If a client has stopped reading from a connection, and
     * {http_server.c: queued_bytes_max bytes} wait to be sent on it, new streams of that connection
     * get `REFUSED_STREAM`. */
    [HTTP_LIMIT_QUEUED_BYTES] = {LIMIT_SCOPE_SERVER, "connection-backlog",
        "refused a request: its connection accepts no data, and more than", "bytes are unread"},
    /* A client must complete the TLS handshake and send the headers of a request within
     * {http_server.c: header_ms_max ms}. Otherwise the server closes the connection. If hundreds of TLS
     * clients connect together, they get {http_server.c: idle_ms_max ms}. */
    [HTTP_LIMIT_HEADER_TIME] = {LIMIT_SCOPE_SERVER, "header-timeout",
        "closed a connection: no complete request headers within", "ms"},
    /* Once the server has admitted a request body, the body must arrive within
     * {http_server.c: body_ms_max ms}. The time is shorter while other bodies wait for room.
     * Otherwise the server cancels the request. */
    [HTTP_LIMIT_BODY_TIME] = {LIMIT_SCOPE_SERVER, "body-timeout",
        "canceled a request: no complete body within", "ms"},
    /* If a client cancels {http_server.c: resets_per_s_max} streams per second for
     * {RESET_PERIOD_S s}, the server closes the connection with `too_many_resets`. */
    [HTTP_LIMIT_RESETS] = {LIMIT_SCOPE_SERVER, "reset-rate",
        "closed a connection that canceled more than", "streams per second"},
    /* A client may ping once per `grpc-keepalive-min-time` ({"grpc-keepalive-min-time" s}), or once
     * in {PING_IDLE_MS ms} if it has no open stream. The server tolerates {ping_strikes_max} pings
     * that come too early. At the next one, it closes the connection with `too_many_pings`. */
    [HTTP_LIMIT_PINGS] = {LIMIT_SCOPE_SERVER, "ping-rate",
        "closed a connection that pinged without an open stream, or more often than every", "ms"},
    /* A client must respond to the server's ping within `grpc-keepalive-timeout`
     * ({"grpc-keepalive-timeout" s}). Otherwise the server closes the connection. */
    [HTTP_LIMIT_KEEPALIVE] = {LIMIT_SCOPE_SERVER, "keepalive-timeout",
        "closed a connection: no response to a ping within", "ms"},
    /* Responses that clients have not read yet may take `response-budget-bytes`
     * ({"response-budget-bytes" bytes}) of memory. Above this budget, the server cancels responses
     * that were not read for {BUDGET_STALL_MS ms}, the largest first. */
    [LIMIT_RESPONSE_BUDGET] = {LIMIT_SCOPE_SERVER, "response-budget",
        "canceled a response that is not being read: unread responses exceed", "bytes"},
    /* While `response-budget-bytes` is used up, a response of more than {BUDGET_SMALL_BYTES bytes}
     * waits for room. At a member, it waits for at most {ANSWER_STALL_MS ms}. If the response
     * belongs to a write, the write has already been applied. */
    [LIMIT_RESPONSE_BUDGET_WAIT] = {LIMIT_SCOPE_SERVER, "response-budget-wait",
        "delayed a large response: unread responses exceed", "bytes"},
    /* When unread responses take twice `response-budget-bytes`, a proxy drops each response to a
     * write that has {WRITE_RESPONSE_BYTES_MIN bytes} or more. The client gets `Unavailable`, but
     * the write has been applied. */
    [LIMIT_WRITE_RESPONSE] = {LIMIT_SCOPE_SERVER, "write-response",
        "dropped the large response of an applied write: unread responses exceed", "bytes"},
    /* A large read that is still being sent can prevent the removal of compacted history. If its
     * client reads too slowly, the member cancels the read after `read-stall-timeout`
     * ({"read-stall-timeout" s}). */
    [LIMIT_READ_STALL] = {LIMIT_SCOPE_SERVER, "read-stall",
        "canceled a large read that its client reads too slowly", NULL},
    /* If a client reads none of its pending events for `watch-stall-timeout`
     * ({"watch-stall-timeout" s}), the server cancels its watches. The cancellation names the
     * revision from which the client can resume. */
    [LIMIT_WATCH_STALL] = {LIMIT_SCOPE_SERVER, "watch-stall",
        "canceled a watch whose client reads no events", NULL},
    /* The server closes a stream that sends {v3/identity.c: QUEUE_BYTES_MAX bytes} while its
     * credentials are being checked. It also closes a watch stream on which
     * {WATCH_ORDER_BYTES_MAX bytes} of cancel and progress requests wait for earlier watches to be
     * created. */
    [LIMIT_STREAM_QUEUE] = {LIMIT_SCOPE_SERVER, "stream-queue",
        "ended a stream that sent more than", "bytes of requests that had to wait"},
    /* A transaction may have `max-txn-ops` ({"max-txn-ops"}) operations. A member refuses a larger
     * transaction with `too many operations in txn request`. */
    [LIMIT_TXN_OPS] = {LIMIT_SCOPE_SERVER, "txn-ops",
        "refused a txn of more than", "operations"},
    /* Each gatewayd of a member serves at most {PROTO_WATCHERS_MAX} watches, and
     * {PROTO_WATCHERS_RESERVE} more for clients that have fewer than {FEW_WATCHERS}. Clients that
     * wait for a lock or in an election count as watches. Further requests get `too many
     * requests`. */
    [LIMIT_WATCHERS] = {LIMIT_SCOPE_SERVER, "watchers",
        "refused a watch:", "are open"},
    /* At a member, one stream may have {RENEWALS_WAITING_MAX} lease keep-alives that wait for a
     * response. Beyond that, the stream fails with `too many requests`. */
    [LIMIT_KEEP_ALIVE_QUEUE] = {LIMIT_SCOPE_SERVER, "keep-alive-queue",
        "ended a keep-alive stream with", "unanswered requests"},
    /* At most {WAITING_READS_MAX} reads of one gatewayd, or
     * {serve/reads.c: WAITING_BYTES_MAX bytes} of them, wait in stored. At most {QUERIES_MAX}
     * requests for the times of revisions wait. Further requests get `too many requests`. */
    [LIMIT_WAITING_READS] = {LIMIT_SCOPE_STORED, "waiting-reads",
        "refused a read: too many wait for the leader or for gatewayd", NULL},
    /* If gatewayd has not yet read {STORED_BACKLOG_BYTES_MAX bytes} of responses from stored,
     * stored drops further large responses. A write whose response is dropped has been applied. */
    [LIMIT_RESULT_BACKLOG] = {LIMIT_SCOPE_STORED, "result-backlog",
        "dropped a large response: the responses that gatewayd has not read exceed", "bytes"},
    /* A member sends at most {EXPORTS_MAX} snapshots to clients at a time. Further downloads get
     * `too many requests`. */
    [LIMIT_SNAPSHOT_DOWNLOADS] = {LIMIT_SCOPE_STORED, "snapshot-downloads",
        "refused a snapshot download:", "are in progress"},
    /* At most {lease_calls.c: CALLS_MAX} lease keep-alives and TTL requests wait for the leader.
     * Further requests get `too many requests`. */
    [LIMIT_LEASE_REQUESTS] = {LIMIT_SCOPE_STORED, "lease-requests",
        "refused a lease request:", "wait for the leader"},
    /* At most {lease_list.c: WAITING_MAX} requests for the list of leases wait. Further requests
     * get `too many requests`. */
    [LIMIT_LEASE_LISTINGS] = {LIMIT_SCOPE_STORED, "lease-listings",
        "refused a listing of leases:", "are waiting"},
    /* At most {upkeep/space.c: WAITING_MAX} writes wait for a compaction to free space within the
     * quota. Further writes get `too many requests`. */
    [LIMIT_QUOTA_WAITERS] = {LIMIT_SCOPE_STORED, "quota-waiters",
        "refused a write:", "wait for a compaction to make room"},
    /* At most {upkeep/defragment.c: WAITING_MAX} requests wait for a defragmentation. Further
     * requests get `too many requests`. */
    [LIMIT_DEFRAGMENT_WAITERS] = {LIMIT_SCOPE_STORED, "defragment-waiters",
        "refused a defragmentation:", "are waiting"},
    /* When {APPLY_GAP_MAX} committed entries have not been applied yet, further writes wait. */
    [LIMIT_APPLY_BACKLOG] = {LIMIT_SCOPE_RAFTD, "apply-backlog",
        "writes wait: too many committed entries are not applied yet", NULL},
    /* While a member is catching up, the leader may limit the rate of writes so that the member
     * gains on them. Writes beyond that rate wait. */
    [LIMIT_CATCH_UP] = {LIMIT_SCOPE_RAFTD, "catch-up",
        "writes wait: a member is catching up", NULL},
    /* A member has at most {proposals.c: PENDING_MAX} writes in flight. Further writes get `too
     * many requests`. */
    [LIMIT_PENDING_PROPOSALS] = {LIMIT_SCOPE_RAFTD, "pending-proposals",
        "refused a write:", "are in progress"},
    /* At most {proposals.c: QUEUED_BYTES_MAX bytes} of writes wait for the leader to accept them,
     * or {proposals.c: QUEUED_MAX} writes while there is no leader. Further writes get `too many
     * requests`. In an overload, so does a write that has waited for half of the request
     * timeout. */
    [LIMIT_QUEUED_PROPOSALS] = {LIMIT_SCOPE_RAFTD, "queued-proposals",
        "refused a write: too many wait for the leader to accept them", NULL},
    /* When {raft.c: uncommitted_bytes_max bytes} of entries in the Raft log are not committed yet,
     * further writes wait. */
    [LIMIT_UNCOMMITTED_BYTES] = {LIMIT_SCOPE_RAFTD, "uncommitted-bytes",
        "writes wait: too much of the log is not committed yet", NULL},
    /* At most {MOVES_MAX} `move-leader` requests wait. Further requests get `too many requests`. */
    [LIMIT_LEADER_TRANSFERS] = {LIMIT_SCOPE_RAFTD, "leader-transfers",
        "refused a leader transfer:", "are waiting"},
    /* At a member, at most {gatewayd.c: INFLIGHT_BYTES_MAX bytes} of requests wait for a response
     * from raftd or stored. Further requests get `too many requests`. */
    [LIMIT_INFLIGHT_BYTES] = {LIMIT_SCOPE_SERVER, "inflight-bytes",
        "refused a request: the requests in flight to raftd and stored exceed", "bytes"},
    /* At most {AUTH_JOBS_WAITING_MAX} passwords, as many JWTs and {token_service.c: WAITERS_MAX}
     * simple tokens wait to be verified. Further requests get `too many requests`. */
    [LIMIT_AUTH_QUEUE] = {LIMIT_SCOPE_STORED, "auth-queue",
        "refused a login:", "passwords or tokens wait for a worker"},
    /* At most {server/schedule.c: WAITING_BYTES_MAX bytes} of requests wait in the fair queues.
     * Beyond that, the newest request of the longest queue gets `too many requests` or status
     * 429. */
    [LIMIT_WAITING_BYTES] = {LIMIT_SCOPE_SERVER, "waiting-bytes",
        "refused a request of the longest queue: queued requests exceed", "bytes"},
    /* If the audit log cannot be written, stalls for {audit.c: STALL_MS ms} or falls
     * {audit.c: BACKLOG_BYTES_MAX bytes} behind, the server refuses the requests that it would have
     * to record. They get `too many requests` with the code `ResourceExhausted`, or status 429. */
    [LIMIT_AUDIT_LOG] = {LIMIT_SCOPE_SERVER, "audit-log",
        "refused a request: the audit log cannot be written, or is too slow", NULL},
    /* At a proxy, one stream may have {watch_stream.c: REQUESTS_MAX} watches and waiting requests.
     * Beyond that, the proxy closes the stream. */
    [LIMIT_PROXY_WATCHES] = {LIMIT_SCOPE_SERVER, "proxy-watches",
        "ended a stream with more than", "watches"},
    /* At a proxy, one stream may have {UNANSWERED_BYTES_MAX bytes} of lease keep-alives that wait
     * for a response. Beyond that, the proxy closes the stream. */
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
                   "Times that each limit has refused, delayed or canceled something.");
    for (size_t i = 0; i < LIMIT_COUNT; i++) {
        if (rows[i].scope != scope)
            continue;
        snprintf(labels, sizeof(labels), "limit=\"%s\"", rows[i].name);
        metrics_sample(b, families[scope], labels, hits[i].count);
    }
}
