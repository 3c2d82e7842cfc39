/*
 * Who asks. While auth of API 2 is on, "Authorization: Basic" is shown to stored, which looks at the
 * password once and vouches for the user with a stamp; that is kept (auth_cache.h) and goes with every
 * request, so none but the first costs a password hash. Without the header the name in the client's
 * certificate counts, but not the name in a proxy's; or it is a guest.
 */
#include "gatewayd/backend/auth_header.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v2/v2.h"
#include "lib/http/http_server.h"
#include "lib/proto/outcome.h"
#include "lib/proto/v2_auth.h"
#include "lib/server/request.h"
#include "lib/util/macros.h"

static void refuse(struct v2_call *call)
{
    if (call->headers == V2_HEADERS_OF_KEYS) {
        v2_refuse(call->gw, call->req, V2_NOT_PERMITTED, "Insufficient credentials");
        return;
    }
    call->headers = V2_HEADERS_NONE;
    v2_refuse_message(call, 401, "Insufficient credentials");
}

bool v2_is_about_identity(struct v2_call *call, int outcome)
{
    switch (outcome) {
    case OUT_AUTH_OLD_REVISION: /* stored has announced the change, so the next stamp is newer. */
        v2_identify(call, call->identified);
        return true;
    case OUT_AUTH_FAILED:
    case OUT_PERMISSION_DENIED:
        break;
    default:
        return false;
    }
    refuse(call);
    return true;
}

void v2_set_stamp(struct v2_call *call, struct auth_stamp *stamp)
{
    auth_stamp_unref(call->stamp);
    call->stamp = stamp;
    call->backend.identity = bytes_of(stamp->data, stamp->len);
    server_request_set_user(server_request_of(call->req), proto_stamp_user(call->backend.identity));
}

static void take_stamp(struct v2_call *call, struct auth_stamp *stamp)
{
    v2_set_stamp(call, stamp);
    call->identified(call);
}

static void on_stamp(struct auth_waiter *w, int outcome, struct auth_stamp *stamp)
{
    struct v2_call *call = CONTAINER_OF(w, struct v2_call, waiter);

    if (stamp != NULL)
        take_stamp(call, stamp);
    else if (!v2_is_about_identity(call, outcome))
        v2_refuse_outcome(call->gw, call->req, outcome);
}

/* Its value has no data for a guest, and may be in `basic`. Returns false if the header is malformed. */
static bool read_claim(const struct server_request *r, struct buf *basic,
                       struct proto_auth_claim *ret)
{
    struct bytes header = http_req_header(r->http, "authorization");
    const char *name = server_request_connection_user(r);

    *ret = (struct proto_auth_claim){PROTO_AUTH_CLAIM_V2_COMMON_NAME,
                                     name != NULL ? bytes_str(name) : BYTES_EMPTY};
    if (header.len == 0)
        return true;
    if (!auth_read_basic(header, basic))
        return false;
    *ret = (struct proto_auth_claim){PROTO_AUTH_CLAIM_V2_PASSWORD, buf_bytes(basic)};
    return true;
}

void v2_recall_user(struct gatewayd *gw, struct server_request *r)
{
    CLEANUP(buf_fini) struct buf basic = BUF_INIT;
    struct proto_auth_claim claim;
    const struct auth_stamp *stamp;

    if (read_claim(r, &basic, &claim) && (stamp = auth_cache_peek(gw->auth_cache, &claim)) != NULL)
        server_request_set_user(r, proto_stamp_user(bytes_of(stamp->data, stamp->len)));
    buf_wipe(&basic);
}

void v2_identify(struct v2_call *call, void (*next)(struct v2_call *call))
{
    CLEANUP(buf_fini) struct buf basic = BUF_INIT;
    struct proto_auth_claim claim;
    struct auth_stamp *stamp;

    call->identified = next;
    call->backend.identity = BYTES_EMPTY;
    if (backend_v2_auth_is_off(call->gw->backend)) {
        next(call);
        return;
    }
    if (!read_claim(server_request_of(call->req), &basic, &claim)) {
        refuse(call);
        return;
    }
    if (claim.value.data == NULL) {
        next(call);
        return;
    }
    call->waiter.done = on_stamp;
    stamp =
        auth_cache_find(call->gw->auth_cache, &claim, server_request_of(call->req), &call->waiter);
    buf_wipe(&basic);
    if (stamp != NULL)
        take_stamp(call, stamp);
    else /* A hash is slow, and stored has its own queue for them. */
        server_request_step_aside(server_request_of(call->req));
}

/* ---- root ---- */

static void on_root(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    struct v2_call *call = CONTAINER_OF(backend, struct v2_call, backend);

    backend_cancel(call->gw->backend, backend); /* there is nothing more to know */
    if (outcome == OUT_OK)
        call->permitted(call);
    else if (!v2_is_about_identity(call, outcome))
        v2_refuse_message(call, 500, v2_outcome_text(outcome));
}

static void ask_root(struct v2_call *call)
{
    static const uint8_t question = PROTO_V2_AUTH_IS_ROOT;

    if (backend_v2_auth_is_off(call->gw->backend)) {
        call->permitted(call);
        return;
    }
    call->backend.done = on_root;
    call->backend.body = bytes_of(&question, 1);
    backend_read(call->gw->backend, &call->backend, PROTO_READ_V2_AUTH, false);
}

void v2_need_root(struct v2_call *call, void (*next)(struct v2_call *call))
{
    call->permitted = next;
    v2_identify(call, ask_root);
}
