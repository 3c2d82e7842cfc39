/*
 * Messages that a client compressed (gRPC's "compressed flag"). gzip is understood, as in etcd 3.5;
 * answers are never compressed, which the protocol leaves to the server.
 */
#ifndef CONCLAVE_GRPC_GRPC_COMPRESSION_H
#define CONCLAVE_GRPC_GRPC_COMPRESSION_H

#include "lib/api/grpc_code.h"
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

/* encoding: a request's header "grpc-encoding". NULL: messages may come so; else what is wrong
 * (free()). */
char *grpc_encoding_check(struct bytes encoding);

/*
 * Replaces the content of *ret by the message as it was, of at most max bytes. encoding: the
 * request's header "grpc-encoding". NULL: done; else what is wrong, to be freed, and its code.
 * Leaves no copy of the message elsewhere in memory.
 */
char *grpc_uncompress(struct bytes encoding, struct bytes message, size_t max, struct buf *ret,
                      enum grpc_code *ret_code);

#endif
