/*
 * Clients in a namespace: members know their keys behind a prefix, and they neither see nor reach any other.
 *
 * Messages of the gRPC services are written anew on their way, by tables of the fields that are keys. Methods
 * without METHOD_NAMESPACE are refused: what is new is not let through by mistake. Ranges follow the rules
 * of etcd's package client/v3/namespace.
 */
#ifndef CONCLAVE_PROXYD_NAMESPACE_H
#define CONCLAVE_PROXYD_NAMESPACE_H

#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct shape; /* which fields of a message are keys */

/* NULL: the message has no keys. */
const struct shape *namespace_shape_of(const ProtobufCMessageDescriptor *type);

/* Appends the message, as members know it or as the client does. False: malformed, or nested too deep; or the
 * member told of a key that is none of this namespace. *out is of no use then. */
bool namespace_translate(const struct shape *shape, struct bytes prefix, struct bytes message,
                         struct buf *out);

/* The same for a response that arrives in pieces, of which it keeps one key or value. All zero at first. */
struct namespace_stream {
    struct buf pending, levels;
    size_t taken;
};
/* *out is valid only when the stream is whole, and a malformed one may just never become that. */
bool namespace_feed(struct namespace_stream *s, const struct shape *shape, struct bytes prefix,
                    struct bytes data, struct buf *out);
bool namespace_stream_is_whole(const struct namespace_stream *s, size_t len);
void namespace_stream_fini(struct namespace_stream *s); /* makes it new */

#endif
