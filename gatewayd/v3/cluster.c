/*
 * Cluster service (etcd rpc.proto Cluster). The member list is replicated state, so stored answers
 * it. A change becomes a configuration entry: its request is checked and translated here, whether
 * it may be made is decided by raftd of the leader, and the answer is made by our own stored when
 * it executes the entry.
 */
#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "gatewayd/v3/call.h"
#include "gatewayd/backend/member_change.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/relay.h"
#include "lib/etcd/fields.h"
#include "lib/http/http_path.h"
#include "lib/proto/outcome.h"
#include "lib/proto/removal.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

/* A change's body lives as long as the call. */
static void free_body(struct grpc_call *call)
{
    struct buf *body = call->state;

    buf_fini(body);
    free(body);
}

static struct buf *new_body(struct grpc_call *call)
{
    struct buf *body = xcalloc(1, sizeof(*body));

    call->state = body;
    call->free_state = free_body;
    return body;
}

static void propose_body(struct grpc_call *call, const struct buf *body)
{
    int outcome = member_change_check(&call->gw->conf->server, call->base.request,
                                      backend_auth_state(call->gw->backend)->enabled);

    if (outcome == OUT_OK)
        grpc_forward_proposal_of(call, PROTO_KIND_CONF_CHANGE, buf_bytes(body));
    else
        grpc_fail_outcome(call, outcome);
}

static void propose_change(struct grpc_call *call, const struct proto_conf_change *change)
{
    struct buf *body = new_body(call);

    proto_conf_change_encode(body, change);
    propose_body(call, body);
}

/* The URLs of a request. OUT_MEMBER_BAD_URLS for the first bad one. */
static int read_urls(struct bytes message, uint32_t number, struct url_list *ret)
{
    CLEANUP(freep) char *error = NULL;
    int e = member_urls_read(message, number, ret, &error);

    return e == 0 ? OUT_OK : e == -EBADMSG ? OUT_MALFORMED : OUT_MEMBER_BAD_URLS;
}

static bool decodes(struct bytes message)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (pb_next(&r, &f))
        ;
    return !r.bad;
}

static void member_add(struct grpc_call *call)
{
    bool is_learner = pb_find_u64(call->base.message, PB_MEMBER_ADD_REQUEST__IS_LEARNER) != 0;
    struct url_list urls;
    int outcome = read_urls(call->base.message, PB_MEMBER_ADD_REQUEST__PEER_URLS, &urls);
    struct buf *body;

    if (outcome != OUT_OK) {
        grpc_fail_outcome(call, outcome);
        return;
    }
    body = new_body(call);
    member_addition_encode(body, &urls, is_learner);
    url_list_fini(&urls);
    propose_body(call, body);
}

static_assert(PB_MEMBER_REMOVE_REQUEST__ID == PB_MEMBER_PROMOTE_REQUEST__ID,
              "change_of_id serves both");

static void change_of_id(struct grpc_call *call, enum proto_conf_op op, const char *name)
{
    if (!decodes(call->base.message)) {
        grpc_fail_outcome(call, OUT_MALFORMED);
        return;
    }
    propose_change(
        call, &(struct proto_conf_change){
                  .op = op,
                  .member = {.id = pb_find_u64(call->base.message, PB_MEMBER_REMOVE_REQUEST__ID),
                             .name = bytes_str(name)}});
}

static void member_remove(struct grpc_call *call)
{
    const struct server_request *r = call->base.request;
    bool ignores_absent =
        server_request_is_admin(r) &&
        http_query_has(http_req_path(r->http), PROTO_REMOVAL_IGNORES_ABSENT, NULL);

    change_of_id(call, PROTO_CONF_REMOVE, ignores_absent ? PROTO_REMOVAL_IGNORES_ABSENT : "");
}

static void member_promote(struct grpc_call *call)
{
    change_of_id(call, PROTO_CONF_PROMOTE, "");
}

/* etcd takes any text here, and its members end when they cannot dial it: it is checked as in an
 * addition. */
static void member_update(struct grpc_call *call)
{
    struct url_list urls;
    int outcome = read_urls(call->base.message, PB_MEMBER_UPDATE_REQUEST__PEER_URLS, &urls);

    if (outcome != OUT_OK) {
        grpc_fail_outcome(call, outcome);
        return;
    }
    CLEANUP(freep) char *joined = url_list_join(&urls);

    propose_change(
        call, &(struct proto_conf_change){
                  .op = PROTO_CONF_UPDATE,
                  .member = {.id = pb_find_u64(call->base.message, PB_MEMBER_UPDATE_REQUEST__ID),
                             .peer_urls = bytes_str(joined)}});
    url_list_fini(&urls);
}

static void member_list(struct grpc_call *call)
{
    if (!decodes(call->base.message))
        grpc_fail_outcome(call, OUT_MALFORMED);
    else
        grpc_forward_read(call, PROTO_READ_MEMBERS,
                          pb_find_u64(call->base.message, PB_MEMBER_LIST_REQUEST__LINEARIZABLE) !=
                              0);
}

const struct v3_handler v3_member_add = {.run = member_add};
const struct v3_handler v3_member_remove = {.run = member_remove};
const struct v3_handler v3_member_update = {.run = member_update};
const struct v3_handler v3_member_list = {.run = member_list,
                                          .partial_service = MEMBER_SERVES_RECOVERY};
const struct v3_handler v3_member_promote = {.run = member_promote};
