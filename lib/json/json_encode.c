/*
 * From wire to JSON, field by field as the descriptor has them. On the wire they come in that order,
 * so reading goes on where the last field ended; a message where they do not is read from its
 * beginning for each. Of a field that is not repeated the last one counts.
 */
#include "lib/json/json_encode.h"

#include <errno.h>
#include "lib/json/json_codec.h"
#include "lib/json/json_string.h"
#include "lib/util/text/base64.h"
#include "lib/util/text/digits.h"
#include "lib/wire/pb.h"

/* ---- scalars ---- */

static void put_number(struct buf *out, bool negative, uint64_t v)
{
    if (negative)
        buf_append_u8(out, '-');
    digits_append(out, v, 10);
}

static void put_signed(struct buf *out, int64_t v)
{
    put_number(out, v < 0, v < 0 ? -(uint64_t)v : (uint64_t)v);
}

static void put_enum(struct buf *out, const ProtobufCEnumDescriptor *type, int32_t v)
{
    const ProtobufCEnumValue *name = protobuf_c_enum_descriptor_get_value(type, v);

    if (name != NULL)
        json_put_string(out, bytes_str(name->name));
    else
        put_signed(out, v);
}

static void put_varint(struct buf *out, const ProtobufCFieldDescriptor *f, uint64_t v)
{
    switch (f->type) {
    case PROTOBUF_C_TYPE_BOOL:
        buf_append_bytes(out, v != 0 ? BYTES_LIT("true") : BYTES_LIT("false"));
        return;
    case PROTOBUF_C_TYPE_ENUM:
        put_enum(out, f->descriptor, (int32_t)v);
        return;
    case PROTOBUF_C_TYPE_INT32:
        put_signed(out, (int32_t)v);
        return;
    case PROTOBUF_C_TYPE_UINT32:
        put_number(out, false, (uint32_t)v);
        return;
    default:
        buf_append_u8(out, '"');
        if (f->type == PROTOBUF_C_TYPE_INT64)
            put_signed(out, (int64_t)v);
        else
            put_number(out, false, v);
        buf_append_u8(out, '"');
        return;
    }
}

/* ---- fields ---- */

enum pb_wire_type json_wire_type(const ProtobufCFieldDescriptor *f)
{
    return f->type == PROTOBUF_C_TYPE_MESSAGE || f->type == PROTOBUF_C_TYPE_STRING ||
                   f->type == PROTOBUF_C_TYPE_BYTES
               ? PB_LENGTH
               : PB_VARINT; /* etcd's messages have no other */
}

static int put_object(struct buf *out, struct bytes message, const ProtobufCMessageDescriptor *type,
                      unsigned int depth);

int json_put_value(struct buf *out, const ProtobufCFieldDescriptor *f, const struct pb_field *value,
                   unsigned int depth)
{
    switch (f->type) {
    case PROTOBUF_C_TYPE_MESSAGE:
        return put_object(out, value->bytes, f->descriptor, depth + 1);
    case PROTOBUF_C_TYPE_STRING:
        json_put_string(out, value->bytes);
        return 0;
    case PROTOBUF_C_TYPE_BYTES:
        buf_append_u8(out, '"');
        base64_encode(out, value->bytes);
        buf_append_u8(out, '"');
        return 0;
    default:
        put_varint(out, f, value->value);
        return 0;
    }
}

static void put_name(struct buf *out, const ProtobufCFieldDescriptor *f)
{
    if (out->data[out->len - 1] != '{')
        buf_append_u8(out, ',');
    buf_append_u8(out, '"');
    buf_append_bytes(out, bytes_str(f->name));
    buf_append(out, "\":", 2);
}

bool json_is_default(const ProtobufCFieldDescriptor *f, const struct pb_field *value)
{
    if ((f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0 || f->type == PROTOBUF_C_TYPE_MESSAGE)
        return false; /* it is there, which says something */
    return value->value == 0;
}

/* Every field as it should be, 0; and whether their numbers ascend. */
static int check_fields(struct bytes message, bool *ret_ascending)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field field;
    uint32_t last = 0;

    *ret_ascending = true;
    while (pb_next(&r, &field)) {
        *ret_ascending = *ret_ascending && field.number >= last;
        last = field.number;
    }
    return r.bad ? -EBADMSG : 0;
}

/* The next field of f's number. False: there is none; then r is before what follows in order. */
static bool next_of(struct pb_reader *r, const ProtobufCFieldDescriptor *f, bool ascending,
                    struct pb_field *ret)
{
    struct pb_reader before = *r;

    while (pb_next(r, ret)) {
        if (ret->number == f->id)
            return true;
        if (ascending && ret->number > f->id) {
            *r = before;
            return false;
        }
        before = *r;
    }
    return false;
}

static int put_list(struct buf *out, const ProtobufCFieldDescriptor *f, bool ascending,
                    struct pb_reader *r, unsigned int depth)
{
    struct pb_field value;
    bool any = false;
    int e = 0;

    while (e == 0 && next_of(r, f, ascending, &value)) {
        if (value.type != json_wire_type(f)) /* none of our lists is packed */
            return -EBADMSG;
        if (!any)
            put_name(out, f);
        buf_append_u8(out, any ? ',' : '[');
        any = true;
        e = json_put_value(out, f, &value, depth);
    }
    if (any)
        buf_append_u8(out, ']');
    return e;
}

/* Of several fields of one oneof the last one counts. */
static bool is_overruled(struct bytes message, const ProtobufCMessageDescriptor *type,
                         const ProtobufCFieldDescriptor *f)
{
    struct pb_reader r = pb_reader(message);
    const ProtobufCFieldDescriptor *last = f;
    struct pb_field field;

    if ((f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) == 0)
        return false;
    while (pb_next(&r, &field)) {
        const ProtobufCFieldDescriptor *other =
            protobuf_c_message_descriptor_get_field(type, field.number);

        if (other != NULL && (other->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0 &&
            other->quantifier_offset == f->quantifier_offset)
            last = other;
    }
    return last != f;
}

static int put_single(struct buf *out, struct bytes message, const ProtobufCMessageDescriptor *type,
                      const ProtobufCFieldDescriptor *f, bool ascending, struct pb_reader *r,
                      unsigned int depth)
{
    struct pb_field value, last;
    bool any = false;

    while (next_of(r, f, ascending, &value)) {
        last = value;
        any = true;
    }
    if (!any)
        return 0;
    if (last.type != json_wire_type(f))
        return -EBADMSG;
    if (json_is_default(f, &last) || is_overruled(message, type, f))
        return 0;
    put_name(out, f);
    return json_put_value(out, f, &last, depth);
}

static int put_object(struct buf *out, struct bytes message, const ProtobufCMessageDescriptor *type,
                      unsigned int depth)
{
    struct pb_reader r = pb_reader(message);
    bool ascending;
    int e = depth > JSON_ENCODE_DEPTH_MAX ? -EBADMSG : check_fields(message, &ascending);

    buf_append_u8(out, '{');
    for (unsigned int i = 0; e == 0 && i < type->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &type->fields[i];

        if (!ascending)
            r = pb_reader(message);
        e = f->label == PROTOBUF_C_LABEL_REPEATED
                ? put_list(out, f, ascending, &r, depth)
                : put_single(out, message, type, f, ascending, &r, depth);
    }
    buf_append_u8(out, '}');
    return e;
}

int json_from_pb(struct bytes message, const ProtobufCMessageDescriptor *type, struct buf *out)
{
    return put_object(out, message, type, 0);
}
