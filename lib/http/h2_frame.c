/* See h2_frame.h. Only a frame other than DATA that is split between two reads is copied. */
#include "lib/http/h2_frame.h"

enum {
    PRIORITY_BYTES = 5,
    SETTINGS_MAX = 32,
    FRAGMENT_COST = 256, /* in bytes, so that empty CONTINUATION frames do not go on for ever */
    KEEP_BYTES = 512,
};

/* ---- output ---- */

void h2_put_frame(struct buf *out, uint8_t type, uint8_t flags, uint32_t id, struct bytes payload)
{
    h2_store_head(buf_reserve(out, H2_HEAD_BYTES), payload.len, type, flags, id);
    out->len += H2_HEAD_BYTES;
    buf_append_bytes(out, payload);
}

void h2_put_number(struct buf *out, uint8_t type, uint32_t id, uint32_t number)
{
    uint8_t payload[4];

    wire_store_be32(payload, number);
    h2_put_frame(out, type, 0, id, bytes_of(payload, sizeof(payload)));
}

void h2_store_setting(uint8_t *to, uint8_t id, uint32_t value)
{
    to[0] = 0;
    to[1] = id;
    wire_store_be32(to + 2, value);
}

void h2_end_headers(struct buf *out, size_t at, uint32_t id, uint8_t flags)
{
    size_t len = out->len - at - H2_HEAD_BYTES;
    struct buf rest = BUF_INIT;

    if (len <= H2_FRAME_BYTES) {
        h2_store_head(out->data + at, len, NGHTTP2_HEADERS, flags | NGHTTP2_FLAG_END_HEADERS, id);
        return;
    }
    h2_store_head(out->data + at, H2_FRAME_BYTES, NGHTTP2_HEADERS, flags, id);
    out->len = at + H2_HEAD_BYTES + H2_FRAME_BYTES;
    buf_append(&rest, out->data + out->len, len - H2_FRAME_BYTES);
    for (size_t done = 0; done < rest.len; done += H2_FRAME_BYTES) {
        size_t n = MIN(rest.len - done, (size_t)H2_FRAME_BYTES);

        h2_put_frame(out, NGHTTP2_CONTINUATION, done + n == rest.len ? NGHTTP2_FLAG_END_HEADERS : 0,
                     id, bytes_of(rest.data + done, n));
    }
    buf_fini(&rest);
}

/* ---- input ---- */

struct sink {
    uint32_t (*on_frame)(void *user, const struct h2_frame *f);
    void *user;
};

static uint32_t check_size(bool fits, bool has_right_stream)
{
    return !fits ? NGHTTP2_FRAME_SIZE_ERROR : has_right_stream ? 0 : NGHTTP2_PROTOCOL_ERROR;
}

static uint32_t check_control_frame(const struct h2_frame *f)
{
    size_t len = f->payload.len;

    switch (f->type) {
    case NGHTTP2_PRIORITY:
        return check_size(len == PRIORITY_BYTES, f->id != 0);
    case NGHTTP2_RST_STREAM:
        return check_size(len == 4, f->id != 0);
    case NGHTTP2_SETTINGS:
        if (len > (size_t)SETTINGS_MAX * H2_SETTING_BYTES)
            return NGHTTP2_ENHANCE_YOUR_CALM;
        return check_size((f->flags & NGHTTP2_FLAG_ACK) != 0 ? len == 0
                                                             : len % H2_SETTING_BYTES == 0,
                          f->id == 0);
    case NGHTTP2_PING:
        return check_size(len == 8, f->id == 0);
    case NGHTTP2_GOAWAY:
        return check_size(len >= 8, f->id == 0);
    case NGHTTP2_WINDOW_UPDATE:
        if (len == 4 && (wire_load_be32(f->payload.data) & H2_WINDOW_MAX) == 0)
            return NGHTTP2_PROTOCOL_ERROR;
        return check_size(len == 4, true);
    case NGHTTP2_PUSH_PROMISE:
    case NGHTTP2_CONTINUATION:
        return NGHTTP2_PROTOCOL_ERROR;
    default:
        return 0; /* RFC 9113 section 5.5 */
    }
}

static uint32_t take_fragment(struct h2_reader *r, const struct h2_frame *f, const struct sink *to)
{
    uint32_t error;

    r->block_cost += f->payload.len + FRAGMENT_COST;
    if (r->block_cost > r->block_bytes_max)
        return NGHTTP2_ENHANCE_YOUR_CALM;
    buf_append_bytes(&r->block, f->payload);
    if ((f->flags & NGHTTP2_FLAG_END_HEADERS) == 0)
        return 0;
    r->block_cost = 0;
    r->current.payload = buf_bytes(&r->block);
    error = to->on_frame(to->user, &r->current);
    buf_fini(&r->block);
    return error;
}

static uint32_t take_headers(struct h2_reader *r, struct h2_frame *f, const struct sink *to)
{
    size_t skip = (f->flags & NGHTTP2_FLAG_PRIORITY) != 0 ? PRIORITY_BYTES : 0, padding = 0;

    if ((f->flags & NGHTTP2_FLAG_PADDED) != 0) {
        padding = f->payload.len != 0 ? f->payload.data[0] : 0;
        skip++;
    }
    if (f->id == 0 || skip + padding > f->payload.len)
        return NGHTTP2_PROTOCOL_ERROR;
    f->payload = bytes_of(f->payload.data + skip, f->payload.len - skip - padding);
    if ((f->flags & NGHTTP2_FLAG_END_HEADERS) != 0)
        return to->on_frame(to->user, f);
    r->current = *f;
    return take_fragment(r, f, to);
}

/* Passes on what the input has of the current DATA frame. */
static uint32_t take_data(struct h2_reader *r, struct bytes *input, const struct sink *to)
{
    size_t n = MIN(r->data_left, input->len);
    struct h2_frame piece = r->current;

    piece.payload = bytes_of(input->data, MIN(n, r->data_left - MIN(r->padding, r->data_left)));
    piece.window_bytes += (uint32_t)n;
    r->current.window_bytes = 0;
    r->data_left -= n;
    *input = bytes_of(input->data + n, input->len - n);
    if (r->data_left != 0)
        piece.flags = 0;
    return to->on_frame(to->user, &piece);
}

static uint32_t begin_data(struct h2_reader *r, const struct h2_frame *f, struct bytes *input,
                           const struct sink *to)
{
    size_t skip = (f->flags & NGHTTP2_FLAG_PADDED) != 0;

    r->padding = skip != 0 && f->payload.len != 0 ? f->payload.data[0] : 0;
    if (f->id == 0 || skip + r->padding > f->payload.len)
        return NGHTTP2_PROTOCOL_ERROR;
    r->current = *f;
    r->current.window_bytes = (uint32_t)skip;
    r->data_left = f->payload.len - skip;
    return take_data(r, input, to);
}

/* `head` has the bytes that bytes_needed asks for, and `input` is what follows them. */
static uint32_t take_frame(struct h2_reader *r, const uint8_t *head, struct bytes *input,
                           const struct sink *to)
{
    struct h2_frame f = {.type = head[3],
                         .flags = head[4],
                         .id = wire_load_be32(head + 5) & H2_ID_MAX,
                         .payload = bytes_of(head + H2_HEAD_BYTES, wire_load_be32(head) >> 8)};
    uint32_t error;

    if (f.payload.len > H2_FRAME_BYTES)
        return NGHTTP2_FRAME_SIZE_ERROR;
    if (!r->has_settings && (f.type != NGHTTP2_SETTINGS || (f.flags & NGHTTP2_FLAG_ACK) != 0))
        return NGHTTP2_PROTOCOL_ERROR;
    r->has_settings = true;
    if (r->block_cost != 0)
        return f.type == NGHTTP2_CONTINUATION && f.id == r->current.id ? take_fragment(r, &f, to)
                                                                       : NGHTTP2_PROTOCOL_ERROR;
    if (f.type == NGHTTP2_HEADERS)
        return take_headers(r, &f, to);
    if (f.type == NGHTTP2_DATA)
        return begin_data(r, &f, input, to);
    error = check_control_frame(&f);
    return error != 0 ? error : to->on_frame(to->user, &f);
}

/* Of the frame that `data` begins with, as far as that is known. */
static inline size_t bytes_needed(struct bytes data)
{
    size_t len = data.len >= H2_HEAD_BYTES ? wire_load_be32(data.data) >> 8 : 0;

    if (len == 0 || len > H2_FRAME_BYTES)
        return H2_HEAD_BYTES;
    if (data.data[3] == NGHTTP2_DATA)
        return H2_HEAD_BYTES + ((data.data[4] & NGHTTP2_FLAG_PADDED) != 0);
    return H2_HEAD_BYTES + len;
}

static uint32_t take_split_frame(struct h2_reader *r, struct bytes *input, const struct sink *to)
{
    size_t n = MIN(bytes_needed(buf_bytes(&r->rest)) - r->rest.len, input->len);
    uint32_t error;

    buf_append(&r->rest, input->data, n);
    *input = bytes_of(input->data + n, input->len - n);
    if (r->rest.len < bytes_needed(buf_bytes(&r->rest)))
        return 0;
    error = take_frame(r, r->rest.data, input, to);
    buf_clear(&r->rest);
    buf_trim(&r->rest, KEEP_BYTES);
    return error;
}

uint32_t h2_read(struct h2_reader *r, struct bytes input,
                 uint32_t (*on_frame)(void *user, const struct h2_frame *f), void *user)
{
    const struct sink to = {on_frame, user};
    uint32_t error = 0;

    while (input.len != 0 && error == 0) {
        const uint8_t *head = input.data;
        size_t n = bytes_needed(input);

        if (r->data_left != 0) {
            error = take_data(r, &input, &to);
        } else if (r->rest.len != 0 || n > input.len) {
            error = take_split_frame(r, &input, &to);
        } else {
            input = bytes_of(head + n, input.len - n);
            error = take_frame(r, head, &input, &to);
        }
    }
    return error;
}

bool h2_reader_is_in_headers(const struct h2_reader *r)
{
    return r->block_cost != 0 || (r->rest.len > 3 && r->rest.data[3] == NGHTTP2_HEADERS);
}

void h2_reader_fini(struct h2_reader *r)
{
    buf_fini(&r->rest);
    buf_fini(&r->block);
}
