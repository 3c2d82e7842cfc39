/* Maintenance service (etcd rpc.proto Maintenance), without the methods that have their own file. */
#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/health.h"
#include "gatewayd/v3/relay.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/proto/freeze.h"
#include "lib/proto/outcome.h"
#include "lib/wire/pb.h"

static void alarm_request(struct grpc_call *call)
{
    Etcdserverpb__AlarmRequest *request =
        etcdserverpb__alarm_request__unpack(NULL, call->base.message.len, call->base.message.data);
    bool get, advances_freeze;

    if (request == NULL) {
        grpc_fail_outcome(call, OUT_MALFORMED);
        return;
    }
    get = request->action == ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__GET;
    advances_freeze = request->action == ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__ACTIVATE &&
                      freeze_is_row((uint32_t)request->alarm);
    etcdserverpb__alarm_request__free_unpacked(request, NULL);
    /* A freeze can end the service for good, so only the member's own host may advance one. */
    if (advances_freeze && !server_request_is_admin(call->base.request))
        grpc_fail_outcome(call, OUT_PERMISSION_DENIED);
    else if (get)
        grpc_forward_read(call, PROTO_READ_ALARMS, true);
    else
        grpc_forward_proposal(call, PROTO_KIND_ALARM);
}

/* A large store needs more than a request's time. */
static void await_hash(struct grpc_call *call)
{
    call->backend.patient = true;
    call->backend.is_prompt_until_sent = call->base.deadline_ns == 0;
}

/* The hash of this member itself: local, so that members can be compared. */
static void hash_kv(struct grpc_call *call)
{
    await_hash(call);
    grpc_forward_read(call, PROTO_READ_HASH_KV, false);
}

/* What HashKV says of the current revision, without what only HashKV tells. */
static void on_hash(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    CLEANUP(buf_fini) struct buf reply = BUF_INIT;
    struct pb_reader r = pb_reader(part);
    struct pb_field f;

    while (outcome == OUT_OK && pb_next(&r, &f)) {
        if (f.number == PB_HASH_KV_RESPONSE__HEADER && f.type == PB_LENGTH)
            pb_put_message(&reply, PB_HASH_RESPONSE__HEADER, f.bytes);
        else if (f.number == PB_HASH_KV_RESPONSE__HASH && f.type == PB_VARINT)
            pb_put_u64(&reply, PB_HASH_RESPONSE__HASH, f.value);
    }
    if (outcome == OUT_OK && r.bad)
        outcome = OUT_INTERNAL;
    if (outcome != OUT_OK)
        grpc_fail_outcome(call, outcome);
    else
        grpc_reply(call, buf_bytes(&reply));
}

static void hash(struct grpc_call *call)
{
    call->backend.done = on_hash;
    await_hash(call);
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_HASH_KV, false);
}

static void defragment_over(struct grpc_call *call)
{
    grpc_health_defragment_ends(call->gw);
}

static void defragment(struct grpc_call *call)
{
    /* once, though the request may be run again after a change of auth */
    if (call->gw->stop_on_defragment && call->free_state == NULL) {
        call->free_state = defragment_over;
        grpc_health_defragment_begins(call->gw);
    }
    call->backend.patient = true; /* as long as LevelDB needs */
    grpc_forward_read(call, PROTO_READ_DEFRAGMENT, false);
}

static void on_moved(struct backend_call *backend, int outcome, struct bytes part,
                     uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);

    if (outcome != OUT_OK)
        grpc_fail_outcome(call, outcome);
    else
        grpc_reply(call, BYTES_EMPTY);
}

static void move_leader(struct grpc_call *call)
{
    Etcdserverpb__MoveLeaderRequest *request = etcdserverpb__move_leader_request__unpack(
        NULL, call->base.message.len, call->base.message.data);
    uint64_t target;

    if (request == NULL) {
        grpc_fail_outcome(call, OUT_MALFORMED);
        return;
    }
    target = request->targetid;
    etcdserverpb__move_leader_request__free_unpacked(request, NULL);
    call->backend.done = on_moved;
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_raft_call(call->gw->backend, &call->backend, PROTO_RAFT_MOVE_LEADER, target);
}

const struct v3_handler v3_alarm = {.run = alarm_request};
const struct v3_handler v3_defragment = {.run = defragment};
const struct v3_handler v3_hash = {.run = hash};
const struct v3_handler v3_hash_kv = {.run = hash_kv};
const struct v3_handler v3_move_leader = {.run = move_leader};
