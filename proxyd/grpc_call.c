/* See grpc_call.h. */
#include "proxyd/grpc_call.h"

#include <stdlib.h>

#include "lib/util/xmalloc.h"
#include "proxyd/peek.h"

#define NOT_SENT BYTES_LIT("httpproxy: the member did not take the request")

struct caller caller_copy(const struct caller *from)
{
    return (struct caller){
        .token = from->token != NULL ? xstrdup(from->token) : NULL,
        .authorization = from->authorization != NULL ? xstrdup(from->authorization) : NULL,
        .requires_leader = from->requires_leader,
    };
}

void caller_fini(struct caller *caller)
{
    free(caller->token);
    free(caller->authorization);
}

struct http_call *grpc_call_start(struct http_client *client, const struct grpc_call_args *args)
{
    static const struct caller nobody;
    const struct caller *caller = args->caller != NULL ? args->caller : &nobody;
    struct http_header headers[7] = {
        HTTP_HEADER("content-type", "application/grpc"),
        HTTP_HEADER("te", "trailers"),
        /* With this header, members do not take the name in the proxy's certificate for a user. */
        HTTP_HEADER("grpcgateway-accept", "application/grpc"),
        {BYTES_LIT("x-conclave-proxy"), bytes_str(args->proxy_id)},
    };
    size_t count = 4;

    if (caller->token != NULL)
        headers[count++] = (struct http_header){BYTES_LIT("token"), bytes_str(caller->token)};
    if (caller->authorization != NULL)
        headers[count++] =
            (struct http_header){BYTES_LIT("authorization"), bytes_str(caller->authorization)};
    if (caller->requires_leader)
        headers[count++] = HTTP_HEADER("hasleader", "true");
    return http_call_start(client, &(struct http_call_args){
                                       .method = BYTES_LIT("POST"),
                                       .path = bytes_str(args->path),
                                       .headers = headers,
                                       .header_count = count,
                                       .body = &args->frames,
                                       .body_count = 1,
                                       .body_open = args->stays_open,
                                       .repeatable = args->repeatable,
                                       .handler = args->handler,
                                       .user = args->user,
                                   });
}

static struct bytes field(const struct http_call *call, const char *name)
{
    struct bytes value = http_call_trailer(call, name);

    return value.data != NULL ? value : http_call_header(call, name);
}

int grpc_status_of_call(const struct http_call *call, int error)
{
    int code = grpc_code_parse(field(call, "grpc-status"));

    return error == 0 && code >= 0 ? code : GRPC_UNAVAILABLE;
}

struct bytes grpc_message_of_call(const struct http_call *call)
{
    if (field(call, "grpc-status").data != NULL)
        return field(call, "grpc-message");
    if (http_call_reset_code(call) == HTTP_RESET_REFUSED_STREAM)
        return NOT_SENT;
    return BYTES_LIT("httpproxy: the member was lost");
}

bool refusal_is_of_learner(struct bytes text)
{
    return bytes_eq(text, BYTES_LIT("etcdserver: rpc not supported for learner"));
}

/* A write gets "leader changed" only when the former leader declined to append it. A write whose
 * fate is open gets one of the "request timed out" texts. */
bool refusal_is_harmless(struct bytes text)
{
    return refusal_is_of_learner(text) || bytes_eq(text, NOT_SENT) ||
           bytes_eq(text, BYTES_LIT("etcdserver: no leader")) ||
           bytes_eq(text, BYTES_LIT("etcdserver: leader changed"));
}

/* The Election service reports the failure of one of its steps as UNKNOWN, so the text decides. */
bool refusal_is_temporary(int code, struct bytes text)
{
    return code == GRPC_UNAVAILABLE || refusal_is_harmless(text) ||
           bytes_eq(text, BYTES_LIT("etcdserver: server stopped")) ||
           peek_starts_with(text, BYTES_LIT("etcdserver: request timed out"));
}
