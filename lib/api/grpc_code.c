/* Names of gRPC's status codes, and the encoding of grpc-status and grpc-message. */
#include "lib/api/grpc_code.h"

#include <ctype.h>
#include <stdlib.h>
#include "lib/util/xmalloc.h"

static const struct {
    const char *digits, *name;
} codes[GRPC_CODE_COUNT] = {
    [GRPC_OK] = {"0", "OK"},
    [GRPC_CANCELED] = {"1", "Canceled"},
    [GRPC_UNKNOWN] = {"2", "Unknown"},
    [GRPC_INVALID_ARGUMENT] = {"3", "InvalidArgument"},
    [GRPC_DEADLINE_EXCEEDED] = {"4", "DeadlineExceeded"},
    [GRPC_NOT_FOUND] = {"5", "NotFound"},
    [GRPC_ALREADY_EXISTS] = {"6", "AlreadyExists"},
    [GRPC_PERMISSION_DENIED] = {"7", "PermissionDenied"},
    [GRPC_RESOURCE_EXHAUSTED] = {"8", "ResourceExhausted"},
    [GRPC_FAILED_PRECONDITION] = {"9", "FailedPrecondition"},
    [GRPC_ABORTED] = {"10", "Aborted"},
    [GRPC_OUT_OF_RANGE] = {"11", "OutOfRange"},
    [GRPC_UNIMPLEMENTED] = {"12", "Unimplemented"},
    [GRPC_INTERNAL] = {"13", "Internal"},
    [GRPC_UNAVAILABLE] = {"14", "Unavailable"},
    [GRPC_DATA_LOSS] = {"15", "DataLoss"},
    [GRPC_UNAUTHENTICATED] = {"16", "Unauthenticated"},
};

static int known_code(int code)
{
    return code >= 0 && code < GRPC_CODE_COUNT ? code : GRPC_UNKNOWN;
}

const char *grpc_code_name(int code)
{
    return codes[known_code(code)].name;
}

struct bytes grpc_code_digits(int code)
{
    return bytes_str(codes[known_code(code)].digits);
}

int grpc_code_parse(struct bytes text)
{
    int code = 0;

    if (text.len == 0 || text.len > 2)
        return -1;
    for (size_t i = 0; i < text.len; i++) {
        if (text.data[i] < '0' || text.data[i] > '9')
            return -1;
        code = code * 10 + (text.data[i] - '0');
    }
    return code;
}

void grpc_message_encode(struct buf *b, struct bytes text)
{
    static const char hex[] = "0123456789ABCDEF";

    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];

        if (c >= 0x20 && c <= 0x7e && c != '%') {
            buf_append_u8(b, c);
            continue;
        }
        buf_append_u8(b, '%');
        buf_append_u8(b, (uint8_t)hex[c >> 4]);
        buf_append_u8(b, (uint8_t)hex[c & 15]);
    }
}

char *grpc_message_decode(struct bytes text)
{
    char *out = xmalloc(text.len + 1);
    size_t len = 0;

    for (size_t i = 0; i < text.len; i++) {
        const uint8_t *p = text.data + i;

        if (p[0] == '%' && i + 2 < text.len && isxdigit(p[1]) && isxdigit(p[2])) {
            const char hex[] = {(char)p[1], (char)p[2], '\0'};

            out[len++] = (char)strtoul(hex, NULL, 16);
            i += 2;
        } else {
            out[len++] = (char)p[0];
        }
    }
    out[len] = '\0';
    return out;
}
