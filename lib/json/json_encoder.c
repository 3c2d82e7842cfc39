/*
 * See json_encoder.h. After a field's tag and length, the encoder enters a large message, converts
 * large bytes to base64 as they come, and collects everything else for json_encode.c.
 */
#include "lib/json/json_encoder.h"

#include <assert.h>
#include <errno.h>
#include "lib/json/json_encode.h"
#include "lib/util/text/base64.h"
#include "lib/util/macros.h"

enum {
    COLLECTED_BYTES_MAX = 4096,
    VARINT_BYTES_MAX = 10,
    FIELDS_MAX = 64, /* of one message type: the bits of level.seen */
};

enum state { IN_HEAD, IN_COLLECTED, IN_BASE64, IN_UNKNOWN };

struct level {
    const ProtobufCMessageDescriptor *type;
    const ProtobufCFieldDescriptor *open_list;
    uint64_t end;
    uint64_t seen; /* by index in type->fields */
    bool has_names, has_oneof;
};

static unsigned int depth(const struct json_encoder *e)
{
    return (unsigned int)(e->levels.len / sizeof(struct level)) - 1;
}

static struct level *innermost(const struct json_encoder *e)
{
    return (struct level *)(void *)e->levels.data + depth(e);
}

static void enter(struct json_encoder *e, const ProtobufCMessageDescriptor *type, uint64_t end,
                  struct buf *out)
{
    assert(type->n_fields <= FIELDS_MAX);
    buf_append(&e->levels, &(struct level){.type = type, .end = end}, sizeof(struct level));
    buf_append_u8(out, '{');
}

/* Closes the messages that end with this field. */
static void end_field(struct json_encoder *e, struct buf *out)
{
    buf_clear(&e->pending);
    e->state = IN_HEAD;
    while (e->levels.len != 0 && innermost(e)->end == e->at) {
        buf_append_bytes(out, innermost(e)->open_list != NULL ? BYTES_LIT("]}") : BYTES_LIT("}"));
        e->levels.len -= sizeof(struct level);
    }
}

/* Writes what precedes a value. Returns 1 if the value is to follow, 0 or -EBADMSG. */
static int begin_value(struct level *l, const ProtobufCFieldDescriptor *f,
                       const struct pb_field *value, struct buf *out)
{
    uint64_t bit = UINT64_C(1) << (f - l->type->fields);
    bool is_list = f->label == PROTOBUF_C_LABEL_REPEATED;
    bool is_oneof = (f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0;

    if (value->type != json_wire_type(f))
        return -EBADMSG;
    if (f == l->open_list) {
        buf_append_u8(out, ',');
        return 1;
    }
    if ((l->seen & bit) != 0 || (is_oneof && l->has_oneof))
        return -EBADMSG;
    if (!is_list && json_is_default(f, value))
        return 0;
    l->seen |= bit;
    l->has_oneof = l->has_oneof || is_oneof;
    if (l->open_list != NULL)
        buf_append_u8(out, ']');
    buf_append_bytes(out, l->has_names ? BYTES_LIT(",\"") : BYTES_LIT("\""));
    buf_append_bytes(out, bytes_str(f->name));
    buf_append_bytes(out, is_list ? BYTES_LIT("\":[") : BYTES_LIT("\":"));
    l->has_names = true;
    l->open_list = is_list ? f : NULL;
    return 1;
}

/* The head of a field is all of it, except for the bytes of one that has a length. Returns its
 * size, 0 if more is needed, or -EBADMSG. */
static int head_size(struct bytes in)
{
    size_t at = 0;

    for (int part = 0; part < 2; part++) {
        size_t start = at;

        if (part == 1 && ((in.data[0] & 7) == PB_FIXED64 || (in.data[0] & 7) == PB_FIXED32)) {
            at += (in.data[0] & 7) == PB_FIXED64 ? 8 : 4;
            return at <= in.len ? (int)at : 0;
        }
        do {
            if (at - start == VARINT_BYTES_MAX)
                return -EBADMSG;
            if (at == in.len)
                return 0;
        } while (in.data[at++] >= 0x80);
    }
    return (int)at;
}

/* A length is read as a number, because pb_next would want its bytes too. */
static bool decode_head(struct buf *head, struct pb_field *ret)
{
    bool has_length = (head->data[0] & 7) == PB_LENGTH;
    struct pb_reader r = pb_reader(buf_bytes(head));

    if (has_length)
        head->data[0] &= (uint8_t)~7;
    if (!pb_next(&r, ret))
        return false;
    if (has_length)
        ret->type = PB_LENGTH;
    return true;
}

static int begin_field(struct json_encoder *e, struct buf *out)
{
    struct level *l = innermost(e);
    const ProtobufCFieldDescriptor *f;
    struct pb_field head;
    uint64_t len;
    int r;

    if (!decode_head(&e->pending, &head) || e->at > l->end)
        return -EBADMSG;
    len = head.type == PB_LENGTH ? head.value : 0;
    if (len > l->end - e->at)
        return -EBADMSG;
    buf_clear(&e->pending);
    e->field_end = e->at + len;
    e->field = f = protobuf_c_message_descriptor_get_field(l->type, head.number);
    r = f != NULL ? begin_value(l, f, &head, out) : 0;
    if (r < 0)
        return r;
    if (len == 0) {
        r = r == 1 ? json_put_value(out, f, &head, depth(e)) : 0;
        end_field(e, out);
        return r;
    }
    if (f == NULL) {
        e->state = IN_UNKNOWN;
    } else if (len <= COLLECTED_BYTES_MAX || f->type == PROTOBUF_C_TYPE_STRING) {
        e->state = IN_COLLECTED;
    } else if (f->type == PROTOBUF_C_TYPE_BYTES) {
        e->state = IN_BASE64;
        buf_append_u8(out, '"');
    } else if (depth(e) < JSON_ENCODE_DEPTH_MAX) {
        enter(e, f->descriptor, e->field_end, out);
    } else {
        return -EBADMSG;
    }
    return 0;
}

/* Three bytes make four characters, so up to two wait for the next piece. */
static void put_base64(struct json_encoder *e, struct bytes part, struct buf *out)
{
    size_t fill = MIN((3 - e->pending.len) % 3, part.len), whole = (part.len - fill) / 3 * 3;

    buf_append(&e->pending, part.data, fill);
    if (e->pending.len == 3) {
        base64_encode(out, buf_bytes(&e->pending));
        buf_clear(&e->pending);
    }
    base64_encode(out, bytes_of(part.data + fill, whole));
    buf_append(&e->pending, part.data + fill + whole, part.len - fill - whole);
    if (e->at == e->field_end) {
        base64_encode(out, buf_bytes(&e->pending));
        buf_append_u8(out, '"');
    }
}

static int put_collected(struct json_encoder *e, struct bytes part, struct buf *out)
{
    if (e->at != e->field_end || e->pending.len != 0) {
        buf_append_bytes(&e->pending, part);
        part = buf_bytes(&e->pending);
    }
    if (e->at != e->field_end)
        return 0;
    return json_put_value(out, e->field, &(struct pb_field){.bytes = part}, depth(e));
}

static int take(struct json_encoder *e, struct bytes part, struct buf *out)
{
    int r = 0;

    e->at += part.len;
    if (e->state == IN_HEAD) {
        buf_append_bytes(&e->pending, part);
        r = head_size(buf_bytes(&e->pending));
        if (r == 0 && e->at == innermost(e)->end)
            return -EBADMSG;
        return r > 0 ? begin_field(e, out) : r;
    }
    if (e->state == IN_BASE64)
        put_base64(e, part, out);
    else if (e->state == IN_COLLECTED)
        r = put_collected(e, part, out);
    if (e->at == e->field_end)
        end_field(e, out);
    return r;
}

int json_encoder_feed(struct json_encoder *e, struct bytes piece, struct buf *out)
{
    int r = 0;

    while (r == 0 && piece.len != 0) {
        size_t len =
            e->state == IN_HEAD ? 1 : (size_t)MIN((uint64_t)piece.len, e->field_end - e->at);

        assert(e->levels.len != 0);
        r = take(e, bytes_of(piece.data, len), out);
        piece = bytes_of(piece.data + len, piece.len - len);
    }
    return r;
}

void json_encoder_begin(struct json_encoder *e, const ProtobufCMessageDescriptor *type,
                        uint64_t len, struct buf *out)
{
    buf_clear(&e->levels);
    e->at = 0;
    enter(e, type, len, out);
    end_field(e, out);
}

void json_encoder_fini(struct json_encoder *e)
{
    buf_fini(&e->levels);
    buf_fini(&e->pending);
}
