/*
 * How long the caller of a gRPC method waits: the header "grpc-timeout", a number and a unit. One
 * that is not understood refuses the call, as grpc-go's server does: without its deadline a write
 * would be done that nobody waits for any more.
 */
#ifndef CONCLAVE_GRPC_GRPC_TIMEOUT_H
#define CONCLAVE_GRPC_GRPC_TIMEOUT_H

#include <stdint.h>
#include "lib/util/bytes.h"

enum { GRPC_TIMEOUT_DIGITS_MAX = 8 }; /* grpc/doc/PROTOCOL-HTTP2.md */

/* NULL, or what is wrong with the text (free()). More nanoseconds than an int64 holds are as many
 * as it holds. */
char *grpc_timeout_decode(struct bytes text, size_t digits_max, uint64_t *ret_ns);

#endif
