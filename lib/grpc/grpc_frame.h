/*
 * Message framing of gRPC (grpc/doc/PROTOCOL-HTTP2.md, "Length-Prefixed-Message"). A frame is a
 * prefix of five bytes and a message. The first byte says whether the message is compressed, the
 * other four hold its length, big-endian. The functions are inline because every request passes
 * through them.
 *
 * Writers never compress. Readers check neither the flag nor a size limit: a caller that reads from
 * a stranger checks both as soon as the prefix has arrived, and does not wait for the message.
 */
#ifndef CONCLAVE_GRPC_GRPC_FRAME_H
#define CONCLAVE_GRPC_GRPC_FRAME_H

#include <assert.h>
#include <stdbool.h>
#include "lib/util/buf.h"
#include "lib/wire/wire.h"

enum { GRPC_PREFIX_BYTES = 5 };

static inline void grpc_put_prefix(uint8_t prefix[GRPC_PREFIX_BYTES], size_t message_len)
{
    prefix[0] = 0;
    wire_store_be32(prefix + 1, (uint32_t)message_len);
}

/* Opens a frame whose length is not known yet. The caller appends the message to b and passes the
 * result to grpc_frame_end. */
static inline size_t grpc_frame_begin(struct buf *b)
{
    size_t begin = b->len;

    buf_reserve(b, GRPC_PREFIX_BYTES);
    b->len += GRPC_PREFIX_BYTES;
    return begin;
}

static inline void grpc_frame_end(struct buf *b, size_t begin)
{
    size_t len = b->len - begin - GRPC_PREFIX_BYTES;

    assert(b->len >= begin + GRPC_PREFIX_BYTES);
    assert(len <= UINT32_MAX);
    grpc_put_prefix(b->data + begin, len);
}

/* Appends a whole frame. */
static inline void grpc_frame_put(struct buf *b, struct bytes message)
{
    size_t begin = grpc_frame_begin(b);

    buf_append_bytes(b, message);
    grpc_frame_end(b, begin);
}

static inline bool grpc_frame_is_compressed(const uint8_t prefix[GRPC_PREFIX_BYTES])
{
    return prefix[0] != 0;
}

/* The length of the message behind the prefix. */
static inline size_t grpc_frame_len(const uint8_t prefix[GRPC_PREFIX_BYTES])
{
    return wire_load_be32(prefix + 1);
}

/* Takes the first frame off *data and lends its message. Returns false and changes nothing while
 * that frame is incomplete. */
static inline bool grpc_frame_next(struct bytes *data, struct bytes *ret_message)
{
    size_t len;

    if (data->len < GRPC_PREFIX_BYTES)
        return false;
    len = grpc_frame_len(data->data);
    if (data->len - GRPC_PREFIX_BYTES < len)
        return false;
    *ret_message = bytes_of(data->data + GRPC_PREFIX_BYTES, len);
    data->data += GRPC_PREFIX_BYTES + len;
    data->len -= GRPC_PREFIX_BYTES + len;
    return true;
}

/* Calls on_message for each message that `data` completes. `rest` starts empty and carries an
 * incomplete frame to the next call; on_message must leave it alone. */
static inline void grpc_frames_feed(struct buf *rest, struct bytes data,
                                    void (*on_message)(void *user, struct bytes message),
                                    void *user)
{
    bool buffered = rest->len != 0; /* usually not, and then no message is copied */
    struct bytes message;

    if (buffered) {
        buf_append_bytes(rest, data);
        data = buf_bytes(rest);
    }
    while (grpc_frame_next(&data, &message))
        on_message(user, message);
    if (buffered)
        buf_consume(rest, rest->len - data.len);
    else
        buf_append_bytes(rest, data);
}

#endif
