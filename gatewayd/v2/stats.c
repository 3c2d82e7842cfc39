/* /v2/stats: what etcd's v2stats tells, from raftd's figures (lib/proto/append_stats.h) and stored. */
#include <inttypes.h>
#include <time.h>

#include "gatewayd/gatewayd.h"
#include "gatewayd/v2/v2.h"
#include "lib/proto/append_stats.h"
#include "lib/proto/outcome.h"
#include "lib/util/clock.h"
#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"
#include "lib/wire/wire.h"

static void ask_raftd(struct v2_call *call, backend_done done)
{
    call->headers = V2_HEADERS_NONE;
    call->backend.done = done;
    call->backend.body = BYTES_EMPTY;
    backend_append_stats(call->gw->backend, &call->backend);
}

static bool read_stats(struct v2_call *call, int outcome, struct bytes part,
                       struct proto_append_stats *ret)
{
    if (outcome == OUT_OK && proto_append_stats_decode(part, ret) == 0)
        return true;
    v2_refuse_message(call, 500, v2_outcome_text(outcome != OUT_OK ? outcome : OUT_INTERNAL));
    return false;
}

/* ---- self ---- */

static void put_time(struct buf *b, const char *name, int64_t unix_ns)
{
    buf_appendf(b, "\"%s\":\"", name);
    go_text_time(b, unix_ns);
    buf_append_u8(b, '"');
}

static void put_leader(struct buf *b, uint64_t leader_id, int64_t since_ns)
{
    buf_appendf(b, ",\"leaderInfo\":{\"leader\":\"");
    if (leader_id != 0)
        buf_appendf(b, "%" PRIx64, leader_id);
    buf_appendf(b, "\",\"uptime\":\"");
    go_text_duration(b, since_ns != 0 ? MAX(clock_unix_ns() - since_ns, (int64_t)0) : 0);
    buf_appendf(b, "\",");
    put_time(b, "startTime", since_ns);
    buf_append_u8(b, '}');
}

/* Rates are those of the newest requests; there is none of a single one. */
static void put_flow(struct buf *b, const char *name, const struct proto_append_flow *f, bool rates)
{
    double seconds = (double)f->within_ns / 1e9;

    buf_appendf(b, ",\"%sAppendRequestCnt\":%" PRIu64, name, f->total);
    if (!rates || f->within_ns == 0)
        return;
    buf_appendf(b, ",\"%sPkgRate\":%.6g", name, (double)f->requests / seconds);
    buf_appendf(b, ",\"%sBandwidthRate\":%.6g", name, (double)f->bytes / seconds);
}

static void on_self(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    static const char *const states[] = {[PROTO_RAFT_FOLLOWER] = "StateFollower",
                                         [PROTO_RAFT_PRE_CANDIDATE] = "StatePreCandidate",
                                         [PROTO_RAFT_CANDIDATE] = "StateCandidate",
                                         [PROTO_RAFT_LEADER] = "StateLeader"};
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);
    const struct proto_raft_status *raft = backend_status(call->gw->backend);
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct proto_append_stats m;

    if (!read_stats(call, outcome, part, &m))
        return;
    buf_appendf(&body, "{\"name\":");
    go_text_json(&body, bytes_str(call->gw->member_name));
    buf_appendf(&body, ",\"id\":\"%" PRIx64 "\",\"state\":\"%s\",", raft->member_id,
                states[raft->state]);
    put_time(&body, "startTime", m.started_ns);
    put_leader(&body, raft->leader_id, m.leader_since_ns);
    put_flow(&body, "recv", &m.received, raft->state != PROTO_RAFT_LEADER);
    put_flow(&body, "send", &m.sent, raft->state == PROTO_RAFT_LEADER);
    buf_append_u8(&body, '}');
    v2_respond_json(call, 200, &body);
}

void v2_stats_self_serve(struct v2_call *call)
{
    ask_raftd(call, on_self);
}

/* ---- leader ---- */

/* Milliseconds; the least of none is what Go's code begins with. */
static void put_latency(struct buf *b, const struct proto_append_follower *f)
{
    buf_appendf(b, "\"latency\":{\"current\":%.10g,\"average\":%.10g,\"standardDeviation\":%.10g,",
                (double)f->current_ns / 1e6, (double)f->average_ns / 1e6,
                (double)f->deviation_ns / 1e6);
    if (f->timed == 0)
        buf_appendf(b, "\"minimum\":9223372036854775808,");
    else
        buf_appendf(b, "\"minimum\":%.10g,", (double)f->minimum_ns / 1e6);
    buf_appendf(b, "\"maximum\":%.10g}", (double)f->maximum_ns / 1e6);
}

static void put_follower(struct buf *b, const struct proto_append_follower *f)
{
    buf_appendf(b, "\"%" PRIx64 "\":{", f->member_id);
    put_latency(b, f);
    buf_appendf(b, ",\"counts\":{\"fail\":%" PRIu64 ",\"success\":%" PRIu64 "}}", f->failed,
                f->succeeded);
}

static void on_leader(struct backend_call *backend, int outcome, struct bytes part,
                      uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);
    const struct proto_raft_status *raft = backend_status(call->gw->backend);
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct proto_append_follower f;
    struct proto_append_stats m;
    struct wire_reader r;

    if (!read_stats(call, outcome, part, &m))
        return;
    if (raft->state != PROTO_RAFT_LEADER) {
        v2_refuse_message(call, 403, "not current leader");
        return;
    }
    r = wire_reader(m.followers);
    buf_appendf(&body, "{\"leader\":\"%" PRIx64 "\",\"followers\":{", raft->member_id);
    for (const char *comma = ""; r.pos < r.end && proto_append_follower_read(&r, &f) == 0;
         comma = ",") {
        buf_appendf(&body, "%s", comma);
        put_follower(&body, &f);
    }
    buf_appendf(&body, "}}");
    v2_respond_json(call, 200, &body);
}

void v2_stats_leader_serve(struct v2_call *call)
{
    ask_raftd(call, on_leader);
}

/* ---- store ---- */

void v2_stats_store_serve(struct v2_call *call)
{
    call->headers = V2_HEADERS_NONE;
    v2_forward_read(call, PROTO_READ_V2_STATS, false);
}
