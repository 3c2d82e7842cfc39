/*
 * See probe.h. The methods are tried in turn. A watch of an empty range comes first: etcd and Conclave
 * refuse it with a response that has a header, with or without authentication and a leader. A learner
 * serves no watches, but Status. A port for HTTP alone serves neither over gRPC.
 */
#include "proxyd/upstream/probe.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/api/methods.h"
#include "lib/etcd/fields.h"
#include "lib/server/request.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/peek.h"

enum step { STEP_WATCH, STEP_STATUS, STEP_JSON_WATCH, STEP_COUNT };
enum { RESPONSE_BYTES_MAX = 65536 };

struct probe {
    struct probe_args args;
    struct http_client *client;
    struct http_call *call;
    enum step step;
    struct buf response;
    char *error; /* of the first method that exists and failed */
};

static bool start_step(struct probe *p);

void probe_forget(struct probe *p)
{
    if (p == NULL)
        return;
    if (p->call != NULL)
        http_call_cancel(p->call);
    buf_fini(&p->response);
    free(p->error);
    free(p);
}

static void finish(struct probe *p, const struct probe_result *result)
{
    char *error = TAKE(p->error); /* the result may point to it */
    struct probe_args args = p->args;

    probe_forget(p);
    args.done(args.user, result);
    free(error);
}

static void finish_with_identity(struct probe *p, const struct http_call *call,
                                 struct probe_result *result)
{
    if (incarnation_is_pending(call))
        result->error = "it is starting";
    result->identity.incarnation = incarnation_of_response(call);
    finish(p, result);
}

static void next_step(struct probe *p)
{
    if (p->call != NULL)
        http_call_cancel(TAKE(p->call));
    buf_clear(&p->response);
    if (++p->step == STEP_COUNT)
        finish(p, &(struct probe_result){.error = p->error});
    else if (!start_step(p))
        finish(p, &(struct probe_result){.error = "it closes the connection"});
}

/* Returns false while the first message is incomplete. */
static bool read_identity(const struct probe *p, struct identity *ret)
{
    struct bytes response = buf_bytes(&p->response), message, header;

    if (p->step == STEP_JSON_WATCH) {
        *ret = (struct identity){
            .cluster_id = peek_number(peek_after(response, "\"cluster_id\":\"")),
            .member_id = peek_number(peek_after(response, "\"member_id\":\"")),
            .revision = peek_number(peek_after(response, "\"revision\":\"")),
        };
        return memchr(response.data, '\n', response.len) != NULL;
    }
    if (!grpc_frame_next(&response, &message))
        return false;
    header = peek_field(message, PB_STATUS_RESPONSE__HEADER); /* a watch's has the same number */
    *ret = (struct identity){
        .cluster_id = pb_find_u64(header, PB_RESPONSE_HEADER__CLUSTER_ID),
        .member_id = pb_find_u64(header, PB_RESPONSE_HEADER__MEMBER_ID),
        .revision = pb_find_u64(header, PB_RESPONSE_HEADER__REVISION),
        .leader_id = p->step == STEP_STATUS ? pb_find_u64(message, PB_STATUS_RESPONSE__LEADER) : 0,
    };
    return true;
}

static void on_data(void *user, struct http_call *call, struct bytes data)
{
    struct probe *p = user;
    struct probe_result result = {0};

    if (http_call_status(call) != 200 || p->response.len > RESPONSE_BYTES_MAX)
        return;
    buf_append_bytes(&p->response, data);
    if (p->step == STEP_STATUS || !read_identity(p, &result.identity))
        return; /* Status ends by itself, and a reset would count as a canceled call */
    if (result.identity.cluster_id != 0)
        finish_with_identity(p, call, &result);
    else
        next_step(p);
}

/* NULL if the server does not implement the method. */
static char *error_of(const struct http_call *call, int error)
{
    struct bytes text = grpc_message_of_call(call);
    int status = http_call_status(call), code = grpc_status_of_call(call, 0);

    if (error != 0)
        return xstrdup("it did not respond");
    if (status == 404 || status == 405 || status == 415 || status == 501)
        return NULL;
    if (status != 200)
        return xasprintf("HTTP status %d", status);
    if (code == GRPC_OK || code == GRPC_UNIMPLEMENTED)
        return NULL;
    return xasprintf("%.*s", (int)MIN(text.len, (size_t)200), (const char *)text.data);
}

static void on_closed(void *user, struct http_call *call, int error)
{
    struct probe *p = user;
    struct probe_result result = {0};

    if (error == -ECANCELED)
        return; /* it is forgotten, or at its next step */
    p->call = NULL;
    if (call_came_back(call)) {
        finish(p, &(struct probe_result){.error = "it is this proxy", .is_loop = true});
        return;
    }
    if (p->step == STEP_STATUS && read_identity(p, &result.identity)) {
        finish_with_identity(p, call, &result);
        return;
    }
    if (p->args.status_only) {
        finish(p,
               &(struct probe_result){
                   .error = "Status failed",
                   .is_refused = error == 0 && (http_call_status(call) != 200 ||
                                                grpc_status_of_call(call, 0) != GRPC_UNAVAILABLE)});
        return;
    }
    /* A server for gRPC alone may reset a JSON request, or give it any gRPC status. */
    if (p->error == NULL && (p->step != STEP_JSON_WATCH || http_call_status(call) > 200))
        p->error = error_of(call, error);
    next_step(p);
}

static bool start_step(struct probe *p)
{
    static const struct http_call_handler handler = {.on_data = on_data, .on_closed = on_closed};
    /* create_request { key: "b", range_end: "a" } */
    static const struct bytes watch = BYTES_LIT("\0\0\0\0\x08\x0a\x06\x0a\x01"
                                                "b\x12\x01"
                                                "a");
    static const struct bytes json =
        BYTES_LIT("{\"create_request\":{\"key\":\"Yg==\",\"range_end\":\"YQ==\"}}");
    const struct http_header headers[] = {
        {BYTES_LIT(SERVER_PROXY_FIELD), bytes_str(p->args.proxy_id)},
        HTTP_HEADER(SERVER_INCARNATION_FIELD, "?"),
    };
    bool is_watch = p->step == STEP_WATCH;

    if (p->step == STEP_JSON_WATCH)
        p->call = http_call_start(p->client, &(struct http_call_args){
                                                 .method = BYTES_LIT("POST"),
                                                 .path = BYTES_LIT("/v3/watch"),
                                                 .headers = headers,
                                                 .header_count = ARRAY_LEN(headers),
                                                 .body = &json,
                                                 .body_count = 1,
                                                 .skips_hold = true,
                                                 .handler = &handler,
                                                 .user = p,
                                             });
    else
        p->call = grpc_call_start(
            p->client, &(struct grpc_call_args){
                           .proxy_id = p->args.proxy_id,
                           .path = is_watch ? etcd_method_watch.path : etcd_method_status.path,
                           .frames = is_watch ? watch : GRPC_EMPTY_FRAME,
                           .stays_open = is_watch,
                           .asks_incarnation = true,
                           .skips_hold = true,
                           .handler = &handler,
                           .user = p,
                       });
    return p->call != NULL;
}

struct probe *probe_start(struct http_client *client, const struct probe_args *args)
{
    struct probe *p = xmalloc(sizeof(*p));

    *p = (struct probe){
        .args = *args, .client = client, .step = args->status_only ? STEP_STATUS : STEP_WATCH};
    if (start_step(p))
        return p;
    free(p);
    return NULL;
}
