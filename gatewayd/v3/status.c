/*
 * Maintenance.Status, put together from what raftd and stored say of themselves; both are asked at
 * once. It responds in every state and in time. Without stored it has only raftd's part, which
 * /metrics shows to anybody, so that needs no decision about permissions.
 */
#include "gatewayd/v3/status.h"

#include <inttypes.h>
#include <stdlib.h>
#include "config.h"
#include "gatewayd/availability.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/backend/probe.h"
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/identity.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/etcd/status_space.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"

/* call->backend asks stored, this asks raftd; the reply waits for both. */
struct status_state {
    struct backend_call raft_call;
    struct grpc_call *call;
    struct proto_raft_status raft;
    struct buf store_bytes; /* what a proto_store_status points into */
    unsigned int waiting;
    int outcome;
};

static const char *alarm_name(uint32_t type)
{
    switch (type) {
    case ETCDSERVERPB__ALARM_TYPE__NOSPACE:
        return "NOSPACE";
    case ETCDSERVERPB__ALARM_TYPE__CORRUPT:
        return "CORRUPT";
    }
    return "UNKNOWN";
}

static void put_errors(struct buf *b, const struct proto_raft_status *raft, struct bytes alarms)
{
    struct wire_reader r = wire_reader(alarms);

    if (raft->leader_id == 0)
        pb_put_bytes(b, PB_STATUS_RESPONSE__ERRORS, BYTES_LIT("etcdserver: no leader"));
    while (r.pos < r.end && !r.bad) {
        uint64_t member = wire_get_u64(&r);
        uint32_t type = wire_get_u32(&r);
        CLEANUP(freep) char *text =
            xasprintf("memberID:%" PRIu64 " alarm:%s ", member, alarm_name(type));

        pb_put_bytes(b, PB_STATUS_RESPONSE__ERRORS, bytes_str(text));
    }
}

static void put_space(struct buf *reply, const struct proto_store_status *store)
{
    CLEANUP(buf_fini) struct buf space = BUF_INIT;

    pb_put_u64(&space, STATUS_SPACE_HISTORY_BYTES, store->history_bytes);
    pb_put_bool(&space, STATUS_SPACE_COMPACTS, store->compacts_early);
    pb_put_message(reply, STATUS_FIELD_SPACE, buf_bytes(&space));
}

/* `missing` says what the response lacks, or is NULL. */
static void status_reply(struct grpc_call *call, const struct proto_raft_status *raft,
                         const struct proto_store_status *store, const char *missing)
{
    CLEANUP(buf_fini) struct buf downgrade = BUF_INIT;
    CLEANUP(buf_fini) struct buf reply = BUF_INIT;

    grpc_put_header(&reply, raft, store->revision);
    pb_put_bytes(&reply, PB_STATUS_RESPONSE__VERSION, BYTES_LIT(ETCD_API_VERSION));
    pb_put_u64(&reply, PB_STATUS_RESPONSE__DB_SIZE, store->db_bytes);
    pb_put_u64(&reply, PB_STATUS_RESPONSE__LEADER, raft->leader_id);
    pb_put_u64(&reply, PB_STATUS_RESPONSE__RAFT_INDEX, raft->commit_index);
    pb_put_u64(&reply, PB_STATUS_RESPONSE__RAFT_TERM, raft->term);
    pb_put_u64(&reply, PB_STATUS_RESPONSE__RAFT_APPLIED_INDEX, store->applied_index);
    put_errors(&reply, raft, store->alarms);
    if (missing != NULL || raft->member_state == MEMBER_STALLED ||
        !member_rules(raft->member_state)->takes_connections) {
        CLEANUP(freep) char *text =
            xasprintf("the member's state is %s%s%s", member_rules(raft->member_state)->name,
                      missing != NULL ? "; " : "", missing != NULL ? missing : "");

        pb_put_bytes(&reply, PB_STATUS_RESPONSE__ERRORS, bytes_str(text));
    }
    /* It is never 0 in etcd, so scripts rely on a field that JSON would omit for an empty store. */
    if (store->revision != 0)
        pb_put_u64(&reply, PB_STATUS_RESPONSE__DB_SIZE_IN_USE,
                   MAX(store->db_bytes_in_use, (uint64_t)1));
    pb_put_bool(&reply, PB_STATUS_RESPONSE__IS_LEARNER, raft->is_learner);
    pb_put_bytes(&reply, PB_STATUS_RESPONSE__STORAGE_VERSION, store->cluster_version);
    pb_put_u64(&reply, PB_STATUS_RESPONSE__DB_SIZE_QUOTA, store->quota_bytes);
    if (store->downgrade.len != 0) {
        pb_put_bool(&downgrade, PB_DOWNGRADE_INFO__ENABLED, true);
        pb_put_bytes(&downgrade, PB_DOWNGRADE_INFO__TARGET_VERSION, store->downgrade);
    }
    pb_put_message(&reply, PB_STATUS_RESPONSE__DOWNGRADE_INFO, buf_bytes(&downgrade));
    if (pb_find_u64(call->base.message, STATUS_FIELD_SPACE) != 0)
        put_space(&reply, store);
    grpc_reply(call, buf_bytes(&reply));
}

static void status_part_done(struct status_state *state, int outcome)
{
    struct grpc_call *call = state->call;
    struct proto_store_status store;

    if (outcome != OUT_OK)
        state->outcome = outcome;
    if (--state->waiting > 0)
        return;
    if (state->outcome == OUT_OK &&
        proto_store_status_decode(buf_bytes(&state->store_bytes), &store) != 0)
        state->outcome = OUT_INTERNAL;
    if (state->outcome != OUT_OK) {
        grpc_fail_outcome(call, state->outcome);
    } else if (grpc_auth_is_outdated(call)) {
        TAKE(call->free_state)(call);
        call->state = NULL;
        grpc_auth_run(call);
    } else {
        status_reply(call, &state->raft, &store, NULL);
    }
}

static void on_raft_part(struct backend_call *backend, int outcome, struct bytes part,
                         uint64_t total_bytes)
{
    struct status_state *state = CONTAINER_OF(backend, struct status_state, raft_call);

    if (outcome == OUT_OK && proto_raft_status_decode(part, &state->raft) != 0)
        outcome = OUT_INTERNAL;
    /* In a crash loop, raftd reports good health during each of its short lives. */
    if (backend_status(state->call->gw->backend)->member_state == MEMBER_FAILED)
        state->raft.member_state = MEMBER_FAILED;
    status_part_done(state, outcome);
}

static void on_store_part(struct backend_call *backend, int outcome, struct bytes part,
                          uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    struct status_state *state = call->state;

    buf_append_bytes(&state->store_bytes, part);
    if (outcome != OUT_OK || state->store_bytes.len == total_bytes)
        status_part_done(state, outcome);
}

static void free_status_state(struct grpc_call *call)
{
    struct status_state *state = call->state;

    backend_cancel(call->gw->backend, &state->raft_call);
    buf_fini(&state->store_bytes);
    free(state);
}

static void status(struct grpc_call *call)
{
    struct status_state *state = xcalloc(1, sizeof(*state));

    call->state = state;
    call->free_state = free_status_state;
    state->call = call;
    state->waiting = 2;
    state->raft_call.done = on_raft_part;
    state->raft_call.deadline_ns = call->base.deadline_ns;
    call->backend.done = on_store_part;
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_raft_status(call->gw->backend, &state->raft_call);
    backend_read(call->gw->backend, &call->backend, PROTO_READ_STATUS, false);
}

/* ---- without a daemon's part ---- */

static void on_late(void *user)
{
    struct grpc_call *call = user;
    const struct proto_raft_status *raft = backend_status(call->gw->backend);
    const struct status_state *state = call->state;
    struct proto_store_status store;

    if (raft->member_id == 0)
        grpc_fail_outcome(call, OUT_NO_LEADER);
    else if (state != NULL &&
             proto_store_status_decode(buf_bytes(&state->store_bytes), &store) == 0)
        status_reply(call, raft, &store, "raftd does not respond");
    else
        status_reply(call, raft, &(struct proto_store_status){.applied_index = raft->applied_index},
                     "the keyspace is not available, so its revision and size are unknown");
}

void grpc_status_begin(struct grpc_call *call)
{
    enum member_state state = backend_status(call->gw->backend)->member_state;

    availability_refresh(call->gw->availability);
    /* A proxy would take the missing revision for that of a restored cluster. */
    if (!server_request_is_from_proxy(call->base.request)) {
        call->status_timer = loop_timer_new(call->gw->loop, "status", on_late, call);
        /* The connection may have been held for the other half. */
        loop_timer_start(call->status_timer,
                         member_rules(state)->takes_connections ? PROBE_WAIT_MS : PROBE_WAIT_MS / 2,
                         0);
    }
    if (call->status_timer == NULL || !member_is_under_repair(state))
        grpc_auth_run(call);
}

const struct v3_handler v3_status = {.run = status};
