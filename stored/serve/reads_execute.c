/* Checks the caller's rights and answers a read by its kind. Each kind has a case in execute(). */
#include "stored/serve/reads_internal.h"

#include <errno.h>
#include <string.h>

#include "lib/etcd/fields.h"
#include "lib/etcd/kv_check.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/outcome.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "lib/wire/pb.h"
#include "stored/auth/auth_service.h"
#include "stored/auth/auth_snapshot.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/apply/kv_freeze.h"
#include "stored/kv/apply/kv_v2.h"
#include "stored/kv/apply/store_members.h"
#include "stored/lease/lease_service.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/serve/lease_history.h"
#include "stored/serve/status.h"
#include "stored/serve/usage.h"
#include "stored/times/times.h"
#include "stored/transfer/transfer.h"
#include "stored/turn/turn.h"
#include "stored/upkeep/defragment.h"
#include "stored/upkeep/orphans.h"
#include "stored/upkeep/space.h"
#include "stored/serve/v2_service.h"

enum {
    BUSY_TURN_NS = 1000000,
    BUSY_NOW_BYTES = 4 << 10,
};

/* The largest response that is produced at once. When a turn has grown long, all but the smallest
 * join the responses in parts, so that the requests behind them need not wait. */
static size_t now_bytes(const struct stored_reads *reads)
{
    return loop_clock_ns() - loop_now_ns(reads->args.loop) < BUSY_TURN_NS ? STORED_PART_BYTES
                                                                          : BUSY_NOW_BYTES;
}

static uint64_t count_active(const struct stored_reads *reads)
{
    uint64_t count = 0;

    LIST_FOREACH(it, &reads->active)
        count++;
    return count;
}

static uint64_t count_without_credit(const struct stored_reads *reads)
{
    uint64_t count = 0;

    LIST_FOREACH(it, &reads->active)
        count += !stored_read_may_send(LIST_ENTRY(it, struct stored_read, node));
    return count;
}

static int decode_hash_kv(struct bytes message, int64_t *ret_revision)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;
    int64_t revision = 0;

    while (pb_next(&r, &f)) {
        if (f.number == PB_HASH_KV_REQUEST__REVISION && f.type == PB_VARINT)
            revision = (int64_t)f.value;
    }
    if (r.bad)
        return OUT_MALFORMED;
    *ret_revision = revision;
    return OUT_OK;
}

/* Returns as execute() does. */
static int read_txn(struct reads_lane *lane, uint64_t id, const struct proto_read *m,
                    const struct kv_header *header)
{
    struct kv_answer answer = {.header = header,
                               .message = lane->reads->args.scratch,
                               .max_bytes = now_bytes(lane->reads)};
    int r = kv_txn_read(kv_of(lane->reads), m->body, &answer);

    if (answer.rest == NULL)
        return r;
    stored_read_start_response(lane, id, m->client, answer.rest);
    return -EINPROGRESS;
}

/* Returns an outcome, with the answer in the scratch buffer; -EINPROGRESS if the answer follows
 * later; or another negative errno if the engine failed. */
static int execute(struct reads_lane *lane, uint64_t id, const struct proto_read *m)
{
    struct stored_reads *reads = lane->reads;
    struct bytes body = m->body;
    struct kv_header header = stored_raftd_header(reads->args.raftd);
    struct buf *out = reads->args.scratch;
    struct kv_range_request range_request;
    struct kv_range *range = NULL;
    struct kv_hash *hash = NULL;
    struct stored_export *export;
    struct stored_read *read;
    struct v2_list *list;
    struct kv_state state;
    int64_t revision;
    int r;

    buf_clear(out);
    r = kv_freeze_admit_read(kv_of(reads), m->kind);
    if (r == OUT_OK)
        r = kv_auth_admit_read(kv_of(reads), m->kind, m->identity, body);
    if (r != OUT_OK)
        return r;
    switch (m->kind) {
    case PROTO_READ_RANGE:
        r = kv_decode_range(body, &range_request);
        range_request.skips_count = range_request.limit > 0 && range_request.revision > 0 &&
                                    pb_find_u64(body, KV_RANGE_FIELD_SKIP_COUNT) != 0;
        if (r == OUT_OK)
            r = kv_check_range(&range_request);
        if (r != OUT_OK)
            return r;
        r = kv_range_now(kv_of(reads), &range_request, &header,
                         range_request.range_end.len > 0 ? now_bytes(reads) : STORED_PART_BYTES,
                         out);
        if (r != -E2BIG)
            return r;
        buf_clear(out);
        r = kv_range_new(kv_of(reads), &range_request, &header, &range);
        if (r != 0)
            return r;
        read = stored_read_start_parts(lane, id, m->client, range, NULL, NULL);
        kv_get_state(kv_of(reads), &state);
        read->held_revision = range_request.revision > 0 ? range_request.revision : state.revision;
        return -EINPROGRESS;
    case PROTO_READ_TXN:
        return read_txn(lane, id, m, &header);
    case PROTO_READ_MEMBERS:
        kv_member_list(kv_of(reads), &header, out);
        return 0;
    case PROTO_READ_MEMBER_TABLE:
        store_members_encode(kv_members(kv_of(reads)), out);
        return 0;
    case PROTO_READ_ALARMS:
        kv_alarm_list(kv_of(reads), body, &header, out);
        if (kv_freeze_is_asked(body))
            kv_freeze_put_rows(kv_of(reads), out);
        return 0;
    case PROTO_READ_HASH_KV:
        r = decode_hash_kv(body, &revision);
        if (r == 0 && pb_find_u64(body, PROTO_HASH_KV_FIELD_UNCACHED) != 0)
            r = kv_hash_new(kv_of(reads), revision, &header, &hash);
        else if (r == 0)
            r = kv_hash_new_cached(kv_of(reads), revision, &header, &hash);
        if (r != 0)
            return r;
        stored_read_start_parts(lane, id, m->client, NULL, hash, NULL);
        return -EINPROGRESS;
    case PROTO_READ_SNAPSHOT:
        /* It has v2 keys and password hashes. With v3 auth, the caller is root by now. */
        if (!auth_snapshot_is_permitted(kv_of(reads), stored_state_cluster_id(reads->args.state),
                                        m->identity, body))
            return kv_v2_is_root(kv_of(reads), m->identity) == OUT_AUTH_OLD_REVISION
                       ? OUT_AUTH_OLD_REVISION
                       : OUT_AUTH_FAILED;
        export = stored_export_new(reads->args.transfer,
                                   auth_snapshot_scope(body) != SNAPSHOT_WITHOUT_V2);
        if (export == NULL)
            return OUT_TOO_MANY_REQUESTS;
        stored_read_start_parts(lane, id, m->client, NULL, NULL, export);
        return -EINPROGRESS;
    case PROTO_READ_STATUS:
        stored_status_encode(reads->args.status, out);
        return 0;
    case PROTO_READ_METRICS:
        stored_status_metrics(reads->args.status, count_active(reads),
                              stored_auth_jwt_key(reads->args.auth), out);
        stored_auth_metrics(reads->args.auth, out);
        stored_turn_metrics(reads->args.turn, out);
        metrics_u64(out, "conclave_stored_responses_without_credit", "gauge",
                    "Large responses that wait until gatewayd or their client takes more.",
                    count_without_credit(reads));
        metrics_u64(out, "conclave_stored_slow_reads_canceled_total", "counter",
                    "Reads that were canceled because they held old data for too long.",
                    reads->stalled_total);
        return 0;
    case PROTO_READ_DEFRAGMENT:
        return stored_defragment_request(reads->args.defragment, lane->gw, id);
    case PROTO_READ_ADMIT:
        return stored_space_admit(reads->args.space, lane->gw, id, body);
    case PROTO_READ_ADMIT_GRANT:
        return stored_orphans_admit(reads->args.orphans, lane->gw, id, body);
    case PROTO_READ_SPACE_BY_PREFIX:
        return stored_usage_request(reads->args.usage, lane->gw, id, out);
    case PROTO_READ_TIMES:
        return stored_times_request(reads->args.times, lane->gw, id, body);
    case PROTO_READ_AUTH_IDENTITY:
    case PROTO_READ_AUTH_LOGIN:
    case PROTO_READ_AUTH_HASH:
        return stored_auth_read(reads->args.auth, lane->gw, id, m->kind, body);
    case PROTO_READ_AUTH_NEED:
        if (body.len == 1 && body.data[0] == PROTO_AUTH_NEED_V2_ROOT)
            return kv_v2_is_root(kv_of(reads), m->identity);
        return 0; /* The check above is the whole answer. */
    case PROTO_READ_AUTH_STATUS:
    case PROTO_READ_USER_GET:
    case PROTO_READ_USER_LIST:
    case PROTO_READ_ROLE_GET:
    case PROTO_READ_ROLE_LIST:
        return kv_auth_read(kv_of(reads), m->kind, m->identity, body, &header, out);
    case PROTO_READ_V2_GET:
        r = stored_v2_get(reads->args.v2, m->identity, body, out, &list);
        if (r == -EINPROGRESS) {
            read = stored_read_start_parts(lane, id, m->client, NULL, NULL, NULL);
            read->list = list;
            read->credit.sent = out->len;
            stored_gateway_send_part(lane->gw, id, UINT64_MAX, buf_bytes(out));
        }
        return r;
    case PROTO_READ_V2_STATS:
        stored_v2_stats(reads->args.v2, out);
        return 0;
    case PROTO_READ_V2_AUTH:
        return stored_v2_auth_get(reads->args.v2, m->identity, body, out);
    case PROTO_READ_V2_HASH:
        r = kv_v2_is_root(kv_of(reads), m->identity);
        return r != OUT_OK
                   ? r
                   : stored_auth_read(reads->args.auth, lane->gw, id, PROTO_READ_AUTH_HASH, body);
    case PROTO_READ_LEASE_HISTORY:
        lease_history_respond(kv_of(reads), &header,
                              stored_raftd_role(reads->args.raftd)->leader_process, body, out);
        return 0;
    case PROTO_READ_LEASES:
        return stored_leases_list(reads->args.leases, lane->gw, id, m->identity);
    default:
        break;
    }
    return OUT_UNIMPLEMENTED;
}

bool stored_read_serve(struct reads_lane *lane, uint64_t id, const struct proto_read *m)
{
    struct stored_reads *reads = lane->reads;
    int r = execute(lane, id, m);

    stored_read_forget_secret(m);
    if (r == -EINPROGRESS)
        return false;
    if (r < 0) {
        log_error("cannot serve a read: %s", strerror(-r));
        stored_gateway_send_result(lane->gw, id, OUT_INTERNAL, BYTES_EMPTY);
        stored_turn_fatal(reads->args.turn, "the engine cannot be read");
        return true;
    }
    stored_gateway_send_result(lane->gw, id, r,
                               r == OUT_OK ? buf_bytes(reads->args.scratch) : BYTES_EMPTY);
    if (reads->args.scratch->cap > STORED_RESULT_PART_BYTES) {
        buf_clear(reads->args.scratch);
        buf_trim(reads->args.scratch, STORED_RESULT_PART_BYTES);
    }
    return true;
}
