/*
 * VALIDATE compares with what stored says now; ENABLE and CANCEL are entries, and stored decides
 * when it executes them. Nothing else follows from a downgrade here: the members' own version is
 * what their packages are.
 */
#include <stdlib.h>
#include <string.h>

#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "gatewayd/v3/relay.h"
#include "lib/etcd/downgrade.h"
#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum { ACTION_VALIDATE, ACTION_ENABLE, ACTION_CANCEL };

struct downgrade {
    char target[DOWNGRADE_TEXT_BYTES];
};

static void free_state(struct grpc_call *call)
{
    free(call->state);
}

static void reply(struct grpc_call *call, const struct proto_store_status *store)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;

    grpc_put_header(&message, backend_status(call->gw->backend), store->revision);
    pb_put_bytes(&message, PB_DOWNGRADE_RESPONSE__VERSION, downgrade_shown(store->cluster_version));
    grpc_reply(call, buf_bytes(&message));
}

/* The status is one small part. */
static void on_status(struct backend_call *backend, int outcome, struct bytes part,
                      uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    const struct downgrade *d = call->state;
    struct proto_store_status store;

    if (outcome == OUT_OK && proto_store_status_decode(part, &store) != 0)
        outcome = OUT_INTERNAL;
    if (outcome == OUT_OK)
        outcome =
            downgrade_check(store.cluster_version, store.downgrade.len != 0, bytes_str(d->target));
    if (outcome != OUT_OK)
        grpc_fail_outcome(call, outcome);
    else
        reply(call, &store);
}

static void validate(struct grpc_call *call)
{
    call->backend.done = on_status;
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_STATUS, true);
}

static int decode(struct bytes message, uint64_t *ret_action, struct bytes *ret_version)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    *ret_action = ACTION_VALIDATE;
    *ret_version = BYTES_EMPTY;
    while (pb_next(&r, &f)) {
        if (f.number == PB_DOWNGRADE_REQUEST__ACTION && f.type == PB_VARINT)
            *ret_action = f.value;
        else if (f.number == PB_DOWNGRADE_REQUEST__VERSION && f.type == PB_LENGTH)
            *ret_version = f.bytes;
    }
    return r.bad ? OUT_MALFORMED : OUT_OK;
}

static void downgrade_request(struct grpc_call *call)
{
    struct downgrade *d = xcalloc(1, sizeof(*d));
    struct bytes version;
    uint64_t action;
    int outcome = decode(call->base.message, &action, &version);

    call->state = d;
    call->free_state = free_state;
    if (outcome == OUT_OK && action > ACTION_CANCEL) {
        server_call_end(&call->base, GRPC_UNKNOWN, "etcdserver: unknown method");
        return;
    }
    if (outcome == OUT_OK && action != ACTION_CANCEL)
        outcome = downgrade_target(version, d->target);
    if (outcome != OUT_OK)
        grpc_fail_outcome(call, outcome);
    else if (action == ACTION_VALIDATE)
        validate(call);
    else
        grpc_forward_proposal_of(call, PROTO_KIND_DOWNGRADE,
                                 action == ACTION_ENABLE ? bytes_str(d->target) : BYTES_EMPTY);
}

const struct v3_handler v3_downgrade = {.run = downgrade_request};
