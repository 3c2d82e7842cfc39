/* See grpc_call.h. */
#include "proxyd/upstream/grpc_call.h"

#include <stdlib.h>

#include "lib/api/errors.h"
#include "lib/proto/ticket.h"
#include "lib/server/audit_needs.h"
#include "lib/server/client.h"
#include "lib/server/passive.h"
#include "lib/util/text/digits.h"
#include "lib/util/xmalloc.h"
#include "proxyd/upstream/peek.h"

struct caller caller_copy(const struct caller *from)
{
    return (struct caller){
        .token = from->token != NULL ? xstrdup(from->token) : NULL,
        .forwarded_for = from->forwarded_for != NULL ? xstrdup(from->forwarded_for) : NULL,
        .connection = from->connection,
        .requires_leader = from->requires_leader,
        .console = from->console,
        .is_passive = from->is_passive,
    };
}

void caller_fini(struct caller *caller)
{
    free(caller->token);
    free(caller->forwarded_for);
}

struct http_call *grpc_call_start(struct http_client *client, const struct grpc_call_args *args)
{
    static const struct caller nobody;
    const struct caller *caller = args->caller != NULL ? args->caller : &nobody;
    struct http_header headers[13] = {
        HTTP_HEADER("content-type", "application/grpc"),
        HTTP_HEADER("te", "trailers"),
        /* With this header, members do not take the name in the proxy's certificate for a user. */
        HTTP_HEADER("grpcgateway-accept", "application/grpc"),
        {BYTES_LIT(SERVER_PROXY_FIELD), bytes_str(args->proxy_id)},
        {BYTES_LIT(SERVER_RETRIES_FIELD), bytes_str(args->proxy_id)},
    };
    char digits[DIGITS_MAX];
    size_t count = 5;

    if (caller->token != NULL)
        headers[count++] = (struct http_header){BYTES_LIT("token"), bytes_str(caller->token)};
    if (caller->token != NULL && caller->ticket != NULL)
        headers[count++] = (struct http_header){BYTES_LIT(TICKET_FIELD), bytes_str(caller->ticket)};
    if (caller->forwarded_for != NULL)
        headers[count++] = (struct http_header){BYTES_LIT(SERVER_FORWARDED_FIELD),
                                                bytes_str(caller->forwarded_for)};
    if (caller->connection != 0)
        headers[count++] =
            (struct http_header){BYTES_LIT(SERVER_CONNECTION_FIELD),
                                 bytes_of(digits, digits_put(digits, caller->connection, 16))};
    if (caller->console != NULL)
        headers[count++] =
            (struct http_header){BYTES_LIT(SERVER_CONSOLE_FIELD), bytes_str(caller->console)};
    if (caller->is_passive)
        headers[count++] = HTTP_HEADER(SERVER_PASSIVE_FIELD, "1");
    if (caller->requires_leader)
        headers[count++] = HTTP_HEADER("hasleader", "true");
    if (args->asks_incarnation)
        headers[count++] = HTTP_HEADER(SERVER_INCARNATION_FIELD, "?");
    return http_call_start(client, &(struct http_call_args){
                                       .method = BYTES_LIT("POST"),
                                       .path = bytes_str(args->path),
                                       .headers = headers,
                                       .header_count = count,
                                       .body = &args->frames,
                                       .body_count = 1,
                                       .paced = args->paced,
                                       .body_open = args->stays_open,
                                       .repeatable = args->repeatable,
                                       .skips_hold = args->skips_hold,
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
        return REFUSAL_NOT_SENT;
    return BYTES_LIT("httpproxy: the member was lost");
}

void call_note_user(struct server_request *r, const struct http_call *upstream)
{
    struct bytes name_field = http_call_header(upstream, SERVER_USER_FIELD);
    CLEANUP(freep) char *name = NULL;

    if (r == NULL || name_field.len == 0)
        return;
    name = grpc_message_decode(name_field);
    server_request_set_user(r, bytes_str(name));
}

bool call_came_back(const struct http_call *call)
{
    return http_call_status(call) == 508 && http_call_header(call, SERVER_PROXY_FIELD).data != NULL;
}

bool refusal_is_of_learner(struct bytes text)
{
    return grpc_outcome_of_text(text) == OUT_NOT_SUPPORTED_FOR_LEARNER;
}

/* The body of a plain HTTP response may end with a newline. */
bool refusal_is_of_one_member(struct bytes text)
{
    return grpc_outcome_of_text(text) == OUT_VERIFY_ONLY ||
           peek_starts_with(text, BYTES_LIT(SERVER_AUDIT_REFUSAL));
}

/* A write gets OUT_LEADER_CHANGED only when the former leader declined to append it. A write whose
 * result is unknown gets one of the timeouts. */
bool refusal_is_harmless(struct bytes text)
{
    int outcome = grpc_outcome_of_text(text);

    return outcome == OUT_NOT_SUPPORTED_FOR_LEARNER || outcome == OUT_NO_LEADER ||
           outcome == OUT_LEADER_CHANGED || bytes_eq(text, REFUSAL_NOT_SENT);
}

/* The v2 API has no codes, and the Election service reports a failed step as UNKNOWN. */
bool refusal_is_temporary(int code, struct bytes text)
{
    int outcome = grpc_outcome_of_text(text);

    return code == GRPC_UNAVAILABLE || refusal_is_harmless(text) || outcome == OUT_STOPPED ||
           outcome == OUT_TIMEOUT || outcome == OUT_TIMEOUT_LEADER_FAIL ||
           outcome == OUT_TIMEOUT_CONN_LOST || outcome == OUT_TIMEOUT_WAIT_APPLIED;
}
