/*
 * The status that ends a gRPC call: its codes (grpc/doc/statuscodes.md), their names, and the form
 * of the headers grpc-status and grpc-message (grpc/doc/PROTOCOL-HTTP2.md).
 */
#ifndef CONCLAVE_GRPC_GRPC_CODE_H
#define CONCLAVE_GRPC_GRPC_CODE_H

#include "lib/util/buf.h"
#include "lib/util/bytes.h"

enum grpc_code {
    GRPC_OK = 0,
    GRPC_CANCELED = 1,
    GRPC_UNKNOWN = 2,
    GRPC_INVALID_ARGUMENT = 3,
    GRPC_DEADLINE_EXCEEDED = 4,
    GRPC_NOT_FOUND = 5,
    GRPC_ALREADY_EXISTS = 6,
    GRPC_PERMISSION_DENIED = 7,
    GRPC_RESOURCE_EXHAUSTED = 8,
    GRPC_FAILED_PRECONDITION = 9,
    GRPC_ABORTED = 10,
    GRPC_OUT_OF_RANGE = 11,
    GRPC_UNIMPLEMENTED = 12,
    GRPC_INTERNAL = 13,
    GRPC_UNAVAILABLE = 14,
    GRPC_DATA_LOSS = 15,
    GRPC_UNAUTHENTICATED = 16,
    GRPC_CODE_COUNT
};

/* "OK", "Canceled", ... as grpc-go and its metrics spell them. Any other number is "Unknown". */
const char *grpc_code_name(int code);

/* The value of grpc-status, in static memory. Any other number is written as GRPC_UNKNOWN. */
struct bytes grpc_code_digits(int code);

/* Reads the value of grpc-status: one or two digits, or else -1. A server may send a number that
 * enum grpc_code lacks. */
int grpc_code_parse(struct bytes text);

/* Appends `text` percent-encoded, as the value of grpc-message. */
void grpc_message_encode(struct buf *b, struct bytes text);

/* Undoes grpc_message_encode; a broken escape stays as it is. The caller frees the result. */
char *grpc_message_decode(struct bytes text);

#endif
