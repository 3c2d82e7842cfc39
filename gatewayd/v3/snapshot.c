/*
 * Maintenance.Snapshot (etcd rpc.proto): the database file of this member in messages of 32 KiB,
 * then one with its SHA-256. stored makes the file and the hash; here it is cut into messages. A
 * client that reads slowly holds one window of it here and one in stored.
 *
 * While only v2 authentication is enabled, stored refuses with OUT_AUTH_FAILED unless the caller has
 * the snapshot token. The request is then repeated once as the v2 user whom the caller names.
 *
 * etcd's snapshots have no v2 data, so after a migration it refuses likewise unless the caller could
 * read that data through the v2 API of the same listener. That ends in a last request for a file
 * without it, or in an error if the caller wants only a whole one.
 */
#include <stdlib.h>
#include "config.h"
#include "gatewayd/backend/auth_header.h"
#include "gatewayd/backend/guard.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/identity.h"
#include "lib/etcd/fields.h"
#include "lib/log/log.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/util/cluster/snapshot_token.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"

enum {
    CHUNK_BYTES = 32 << 10, /* etcd v3rpc/maintenance.go snapshotSendBufferSize */
    HASH_BYTES = 32,
    REVISION_BYTES = 8, /* which stored sends before the file */
};

/* One message with its prefix. */
static void put_chunk(struct buf *b, struct bytes header, struct bytes blob,
                      uint64_t remaining_bytes)
{
    static const struct bytes version = BYTES_LIT(ETCD_CLUSTER_VERSION); /* as in /version */
    size_t len = pb_size_bytes(PB_SNAPSHOT_RESPONSE__HEADER, header.len) +
                 pb_size_u64(PB_SNAPSHOT_RESPONSE__REMAINING_BYTES, remaining_bytes) +
                 pb_size_bytes(PB_SNAPSHOT_RESPONSE__BLOB, blob.len) +
                 pb_size_bytes(PB_SNAPSHOT_RESPONSE__VERSION, version.len);

    grpc_put_prefix(buf_reserve(b, GRPC_PREFIX_BYTES), len);
    b->len += GRPC_PREFIX_BYTES;
    pb_put_bytes(b, PB_SNAPSHOT_RESPONSE__HEADER, header);
    pb_put_u64(b, PB_SNAPSHOT_RESPONSE__REMAINING_BYTES, remaining_bytes);
    pb_put_bytes(b, PB_SNAPSHOT_RESPONSE__BLOB, blob);
    pb_put_bytes(b, PB_SNAPSHOT_RESPONSE__VERSION, version);
}

/* Takes the file's revision from the first part. etcd sends no header, so only conclavectl gets one,
 * which needs the revision before a compaction removes it (ctl/backup/backup_compare.c). */
static void take_header(const struct grpc_call *call, struct bytes *part, struct buf *header)
{
    struct wire_reader r = wire_reader(*part);
    int64_t revision = wire_get_i64(&r);

    *part = wire_rest(&r);
    if (pb_find_bytes(call->base.message, SNAPSHOT_FIELD_WHOLE).len > 0)
        pb_put_i64(header, PB_RESPONSE_HEADER__REVISION, revision);
}

/* What is left of the file after `at` bytes of file and hash. */
static uint64_t remaining(uint64_t total_bytes, uint64_t at)
{
    uint64_t file_bytes = total_bytes - HASH_BYTES;

    return file_bytes - MIN(at, file_bytes);
}

static void fail(struct grpc_call *call, int outcome)
{
    CLEANUP(buf_fini) struct buf basic = BUF_INIT;
    bool has_password = auth_read_basic(call->base.token, &basic);

    buf_wipe(&basic);
    if (outcome == OUT_AUTH_FAILED && has_password)
        server_call_end(
            &call->base, GRPC_PERMISSION_DENIED,
            "etcdserver: permission denied: v2 authentication protects this snapshot; the v2 "
            "user name or password is wrong, or the user lacks the role root");
    else if (outcome == OUT_AUTH_FAILED)
        server_call_end(
            &call->base, GRPC_PERMISSION_DENIED,
            "etcdserver: permission denied: v2 authentication protects this snapshot; give "
            "conclavectl a v2 user with the role root in --user or ETCDCTL_USER (etcdctl "
            "cannot send one)");
    else
        grpc_fail_outcome(call, outcome);
}

static void on_part(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    CLEANUP(buf_fini) struct buf messages = BUF_INIT;
    CLEANUP(buf_fini) struct buf header = BUF_INIT;
    uint64_t at = backend->received_bytes - part.len;
    bool lacks_v2 = buf_bytes(call->state).data[0] == SNAPSHOT_WITHOUT_V2;
    size_t count = 0;

    if (outcome == OUT_OK && total_bytes <= REVISION_BYTES + HASH_BYTES)
        outcome = OUT_INTERNAL;
    if (outcome != OUT_OK) {
        fail(call, outcome);
        return;
    }
    if (lacks_v2 && at == 0)
        log_warn("a snapshot for %s: " SNAPSHOT_LACKS_V2_TEXT,
                 http_req_peer(call->base.request->http));
    total_bytes -= REVISION_BYTES;
    if (at == 0)
        take_header(call, &part, &header);
    else
        at -= REVISION_BYTES;
    for (; part.len > 0; count++) {
        /* the hash is a message of its own, wherever stored ends its parts */
        uint64_t left = remaining(total_bytes, at);
        size_t len = (size_t)MIN(part.len, left > 0 ? MIN(left, CHUNK_BYTES) : HASH_BYTES);

        put_chunk(&messages, buf_bytes(&header), bytes_of(part.data, len),
                  remaining(total_bytes, at + len));
        buf_clear(&header);
        part = bytes_of(part.data + len, part.len - len);
        at += len;
    }
    if (count > 0)
        server_call_write(&call->base, buf_bytes(&messages), count);
    if (at == total_bytes)
        server_call_end(&call->base, GRPC_OK, "");
    else if (server_call_queued(&call->base) == 0)
        backend_consumed(call->gw->backend, &call->backend);
}

static void on_refused(struct grpc_call *call, int outcome)
{
    const struct proto_auth_state *auth = backend_auth_state(call->gw->backend);
    struct buf *body = call->state;
    bool needs_v2_root =
        body->data[0] == SNAPSHOT_WHOLE_IF_READER && auth->v2_enabled && !auth->enabled;

    /* stored announces a migrated store before it sends a later result, so that is current. */
    if (!auth_outcome_is_denial(outcome) || body->data[0] == SNAPSHOT_WHOLE || needs_v2_root ||
        !auth->v2_migrated) {
        fail(call, outcome);
        return;
    }
    if (pb_find_bytes(call->base.message, SNAPSHOT_FIELD_WHOLE).len > 0 ||
        server_request_is_from_console(call->base.request)) {
        server_call_end(&call->base, GRPC_FAILED_PRECONDITION, SNAPSHOT_LACKS_V2_TEXT);
        return;
    }
    body->data[0] = SNAPSHOT_WITHOUT_V2;
    call->backend.done = on_part;
    call->backend.body = buf_bytes(body);
    backend_read(call->gw->backend, &call->backend, PROTO_READ_SNAPSHOT, false);
}

static void on_v2_user(struct grpc_call *call, int outcome);

static void on_second_attempt(struct backend_call *backend, int outcome, struct bytes part,
                              uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);

    if (outcome == OUT_AUTH_OLD_REVISION) /* of the v2 users */
        grpc_auth_resolve_v2(call, on_v2_user);
    else if (outcome == OUT_AUTH_FAILED)
        on_refused(call, outcome);
    else
        on_part(backend, outcome, part, total_bytes);
}

static void on_v2_user(struct grpc_call *call, int outcome)
{
    if (outcome != OUT_OK) {
        on_refused(call, outcome);
        return;
    }
    call->backend.done = on_second_attempt;
    call->backend.body = buf_bytes(call->state);
    backend_read(call->gw->backend, &call->backend, PROTO_READ_SNAPSHOT, false);
}

static void on_read_index(struct backend_call *backend, int outcome, struct bytes part,
                          uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);

    backend_cancel(call->gw->backend, backend);
    backend->patient = true;
    if (outcome != OUT_OK)
        grpc_fail_outcome(call, outcome);
    else
        grpc_auth_resolve_v2(call, on_v2_user);
}

static void on_first_attempt(struct backend_call *backend, int outcome, struct bytes part,
                             uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    const struct proto_auth_state *auth = backend_auth_state(call->gw->backend);

    if (outcome != OUT_AUTH_FAILED || !auth->v2_enabled || auth->enabled) {
        on_second_attempt(backend, outcome, part, total_bytes);
    } else if (server_request_is_admin(call->base.request)) {
        grpc_auth_resolve_v2(call, on_v2_user);
    } else { /* This member may have missed a change of the v2 users. */
        backend->done = on_read_index;
        backend->patient = false;
        token_gate_ask(call->gw->token_gate, backend);
    }
}

static void free_body(struct grpc_call *call)
{
    buf_fini(call->state);
    free(call->state);
}

static enum snapshot_scope scope_of(const struct grpc_call *call)
{
    if (server_request_is_admin(call->base.request))
        return SNAPSHOT_WHOLE;
    return guard_listener_has_v2(call->gw, call->base.request->http) ? SNAPSHOT_WHOLE_IF_READER
                                                                     : SNAPSHOT_WHOLE_IF_OWNER;
}

static void grpc_snapshot(struct grpc_call *call)
{
    struct bytes token = pb_find_bytes(call->base.message, SNAPSHOT_FIELD_WHOLE);
    struct buf *body = xcalloc(1, sizeof(*body));

    call->state = body;
    call->free_state = free_body;
    buf_append_u8(body, scope_of(call));
    if (!bytes_has_prefix(token, BYTES_LIT(SNAPSHOT_TOKEN_PREFIX)))
        token = call->base.token;
    if (bytes_has_prefix(token, BYTES_LIT(SNAPSHOT_TOKEN_PREFIX)))
        buf_append_bytes(body, token);
    call->backend.body = buf_bytes(body);
    call->backend.done = on_first_attempt;
    call->backend.deadline_ns = call->base.deadline_ns;
    call->backend.patient = true; /* as long as the client waits, as etcd */
    backend_read(call->gw->backend, &call->backend, PROTO_READ_SNAPSHOT, false);
}

const struct v3_handler v3_snapshot = {.run = grpc_snapshot};
