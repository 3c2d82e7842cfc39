/*
 * The frames of HTTP/2 (RFC 9113 sections 4 and 6), for server and client. Both frame by themselves,
 * because a session of nghttp2 takes a third of a daemon's time for a small request. Types, flags
 * and error codes have nghttp2's names.
 */
#ifndef CONCLAVE_HTTP_H2_FRAME_H
#define CONCLAVE_HTTP_H2_FRAME_H

#include <nghttp2/nghttp2.h>
#include "lib/util/buf.h"
#include "lib/wire/wire.h"

enum {
    H2_HEAD_BYTES = 9,
    H2_FRAME_BYTES = 16384, /* of a payload; we never announce more than this default */
    H2_SETTING_BYTES = 6,
    H2_ID_MAX = 0x7fffffff,
    H2_WINDOW_MAX = 0x7fffffff,
};

/* Without padding and priority. HEADERS has its whole block, and DATA may come in several pieces. */
struct h2_frame {
    uint8_t type, flags;
    uint32_t id;
    struct bytes payload;
    uint32_t window_bytes; /* DATA: what flow control counts for this piece */
};

/* Zero at first, except for block_bytes_max. It keeps no byte of a body, so it needs no wiping. */
struct h2_reader {
    size_t block_bytes_max;
    bool has_settings;
    struct buf rest;         /* the beginning of a frame */
    struct buf block;        /* of headers, until its last CONTINUATION */
    size_t block_cost;       /* 0: there is none */
    struct h2_frame current; /* whose block or data is arriving */
    size_t data_left, padding;
};

/* Passes on each frame that has the size and the stream that its type requires. Both functions
 * return 0, or the error code that ends the connection. */
uint32_t h2_read(struct h2_reader *r, struct bytes input,
                 uint32_t (*on_frame)(void *user, const struct h2_frame *f), void *user);
bool h2_reader_is_in_headers(const struct h2_reader *r);
void h2_reader_fini(struct h2_reader *r);

static inline void h2_store_head(uint8_t *to, size_t len, uint8_t type, uint8_t flags, uint32_t id)
{
    wire_store_be32(to, (uint32_t)len << 8 | type);
    to[4] = flags;
    wire_store_be32(to + 5, id);
}
void h2_put_frame(struct buf *out, uint8_t type, uint8_t flags, uint32_t id, struct bytes payload);
void h2_put_number(struct buf *out, uint8_t type, uint32_t id, uint32_t number);
void h2_store_setting(uint8_t *to, uint8_t id, uint32_t value);
/* A header block is appended to `out` between these two. The first returns `at`. */
static inline size_t h2_begin_headers(struct buf *out)
{
    buf_reserve(out, H2_HEAD_BYTES);
    out->len += H2_HEAD_BYTES;
    return out->len - H2_HEAD_BYTES;
}
void h2_end_headers(struct buf *out, size_t at, uint32_t id, uint8_t flags);

#endif
