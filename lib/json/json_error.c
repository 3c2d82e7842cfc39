#include "lib/json/json_error.h"

#include <stdbool.h>
#include "lib/json/json_string.h"

static const struct {
    int status;
    const char *text; /* Go's http.StatusText; it has none for 499 */
} http[GRPC_CODE_COUNT] = {
    [GRPC_OK] = {200, "OK"},
    [GRPC_CANCELED] = {499, "Client Closed Request"},
    [GRPC_UNKNOWN] = {500, "Internal Server Error"},
    [GRPC_INVALID_ARGUMENT] = {400, "Bad Request"},
    [GRPC_DEADLINE_EXCEEDED] = {504, "Gateway Timeout"},
    [GRPC_NOT_FOUND] = {404, "Not Found"},
    [GRPC_ALREADY_EXISTS] = {409, "Conflict"},
    [GRPC_PERMISSION_DENIED] = {403, "Forbidden"},
    [GRPC_RESOURCE_EXHAUSTED] = {429, "Too Many Requests"},
    [GRPC_FAILED_PRECONDITION] = {400, "Bad Request"},
    [GRPC_ABORTED] = {409, "Conflict"},
    [GRPC_OUT_OF_RANGE] = {400, "Bad Request"},
    [GRPC_UNIMPLEMENTED] = {501, "Not Implemented"},
    [GRPC_INTERNAL] = {500, "Internal Server Error"},
    [GRPC_UNAVAILABLE] = {503, "Service Unavailable"},
    [GRPC_DATA_LOSS] = {500, "Internal Server Error"},
    [GRPC_UNAUTHENTICATED] = {401, "Unauthorized"},
};

int json_http_status(enum grpc_code code)
{
    return http[code].status;
}

static void put_stream_error(struct buf *b, enum grpc_code code, const char *text)
{
    buf_appendf(b, "{\"grpc_code\":%d,\"http_code\":%d,\"message\":", (int)code, http[code].status);
    json_put_string(b, bytes_str(text));
    buf_appendf(b, ",\"http_status\":\"%s\",\"code\":%d}", http[code].text, (int)code);
}

void json_error_put(struct buf *b, enum json_error_place place, enum grpc_code code,
                    const char *text)
{
    buf_appendf(b, "{\"error\":");
    if (place != JSON_ERROR_UNARY)
        put_stream_error(b, code, text);
    else
        json_put_string(b, bytes_str(text));
    if (place != JSON_ERROR_IN_STREAM) {
        buf_appendf(b, ",\"code\":%d,\"message\":", (int)code);
        json_put_string(b, bytes_str(text));
    }
    buf_append_u8(b, '}');
}
