/*
 * From JSON to wire in one walk. The syntax has been checked by json_scan, so commas and colons say
 * nothing more and are skipped like white space.
 *
 * Lengths stand before what they measure and have as many bytes as they need. One byte is left for
 * each; those that need more are remembered, and what follows is moved once, in the end, however
 * deep messages are in messages.
 */
#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/json/json_codec.h"
#include "lib/json/json_numbers.h"
#include "lib/json/json_scan.h"
#include "lib/json/json_string.h"
#include "lib/util/text/base64.h"
#include "lib/util/text/utf8.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum {
    DEPTH_MAX = 100,    /* messages within messages, as protobuf's own limit */
    FIELDS_MAX = 64,    /* of a type: the bits of `seen` */
    SHORT_LENGTH = 128, /* below it a length has one byte */
};

struct length {
    size_t at;    /* in out, of the byte that is left for it */
    size_t value; /* while it is open: r->extra at its beginning */
};

struct reading {
    struct bytes text;
    const uint8_t *at;
    const uint8_t *value; /* begins there, for errors */
    struct buf *out;
    struct length *lengths; /* open, or not below SHORT_LENGTH; by their place */
    size_t length_count, length_cap;
    size_t extra;       /* bytes that these lack in out */
    struct buf scratch; /* a string that has escapes, without them */
    char *error;
};

/* ---- errors ---- */

static int refuse(struct reading *r, const char *what)
{
    r->error = json_error_at(r->text, (size_t)(r->value - r->text.data), "", what);
    return -EINVAL;
}

static int refuse_value(struct reading *r, const ProtobufCFieldDescriptor *f, const char *kind)
{
    CLEANUP(freep) char *what = xasprintf("invalid value for %s field %s", kind, f->name);

    return refuse(r, what);
}

/* ---- text ---- */

/* The first character of what comes next. */
static uint8_t token(struct reading *r)
{
    while (*r->at == ' ' || *r->at == '\n' || *r->at == '\r' || *r->at == '\t' || *r->at == ',' ||
           *r->at == ':')
        r->at++;
    return *r->at;
}

static struct bytes take_raw_string(struct reading *r)
{
    const uint8_t *start = ++r->at;

    while (*r->at != '"') {
        while (*r->at != '"' && *r->at != '\\')
            r->at++;
        if (*r->at == '\\')
            r->at += 2;
    }
    return bytes_of(start, (size_t)(r->at++ - start));
}

/* Behind a number or a word. */
static bool is_end(uint8_t c)
{
    return c == ',' || c == ']' || c == '}' || c <= ' ';
}

static void skip_value(struct reading *r)
{
    size_t depth = 0;

    do {
        uint8_t c = token(r);

        if (c == '"') {
            take_raw_string(r);
            continue;
        }
        r->at++;
        if (c == '{' || c == '[')
            depth++;
        else if (c == '}' || c == ']')
            depth--;
        else
            while (!is_end(*r->at))
                r->at++;
    } while (depth > 0);
}

/* A string that has no password, without escapes; valid until the next one. */
static struct bytes take_string(struct reading *r)
{
    struct bytes raw = take_raw_string(r);

    if (raw.len == 0 || memchr(raw.data, '\\', raw.len) == NULL)
        return raw;
    buf_clear(&r->scratch);
    json_unescape(&r->scratch, raw);
    return buf_bytes(&r->scratch);
}

/* ---- lengths ---- */

static size_t begin_length(struct reading *r)
{
    if (r->length_count == r->length_cap) {
        r->length_cap = MAX(r->length_cap * 2, (size_t)16);
        r->lengths = xrealloc(r->lengths, r->length_cap * sizeof(*r->lengths));
    }
    r->lengths[r->length_count] = (struct length){r->out->len, r->extra};
    buf_append_u8(r->out, 0);
    return r->length_count++;
}

static void end_length(struct reading *r, size_t i)
{
    struct length *l = &r->lengths[i];
    size_t len = r->out->len - l->at - 1 + r->extra - l->value;

    if (len < SHORT_LENGTH) { /* then all within it were, and have gone */
        assert(i == r->length_count - 1);
        r->out->data[l->at] = (uint8_t)len;
        r->length_count--;
        return;
    }
    l->value = len;
    r->extra += pb_varint_size(len) - 1;
}

/* From the end on, everything moves as far as the lengths before it lack bytes. */
static void put_long_lengths(struct reading *r)
{
    struct buf *out = r->out;
    size_t from = out->len, to = from + r->extra;

    buf_reserve(out, r->extra);
    out->len = to;
    for (size_t i = r->length_count; i-- > 0;) {
        const struct length *l = &r->lengths[i];
        size_t n = from - l->at - 1, v = l->value, size = pb_varint_size(v);
        uint8_t *p;

        to -= n;
        memmove(out->data + to, out->data + l->at + 1, n);
        to -= size;
        from = l->at;
        for (p = out->data + to; v >= 0x80; v >>= 7)
            *p++ = (uint8_t)(v | 0x80);
        *p = (uint8_t)v;
    }
    assert(from == to);
}

/* ---- values ---- */

static bool is_integer(ProtobufCType type)
{
    return type == PROTOBUF_C_TYPE_INT32 || type == PROTOBUF_C_TYPE_INT64 ||
           type == PROTOBUF_C_TYPE_UINT32 || type == PROTOBUF_C_TYPE_UINT64 ||
           type == PROTOBUF_C_TYPE_ENUM;
}

static const char *name_of(ProtobufCType type)
{
    static const char *const names[] = {
        [PROTOBUF_C_TYPE_INT32] = "int32",     [PROTOBUF_C_TYPE_INT64] = "int64",
        [PROTOBUF_C_TYPE_UINT32] = "uint32",   [PROTOBUF_C_TYPE_UINT64] = "uint64",
        [PROTOBUF_C_TYPE_BOOL] = "bool",       [PROTOBUF_C_TYPE_ENUM] = "enum",
        [PROTOBUF_C_TYPE_STRING] = "string",   [PROTOBUF_C_TYPE_BYTES] = "bytes",
        [PROTOBUF_C_TYPE_MESSAGE] = "message",
    };

    return (size_t)type < ARRAY_LEN(names) && names[type] != NULL ? names[type] : "unsupported";
}

static bool find_enum_value(const ProtobufCEnumDescriptor *type, struct bytes name, uint64_t *ret)
{
    for (unsigned int i = 0; i < type->n_value_names; i++) {
        if (bytes_eq(bytes_str(type->values_by_name[i].name), name)) {
            *ret = (uint64_t)(int64_t)type->values[type->values_by_name[i].index].value;
            return true;
        }
    }
    return false;
}

static int read_integer(struct reading *r, const ProtobufCFieldDescriptor *f)
{
    uint8_t c = token(r);
    const uint8_t *start = r->at;
    struct bytes text;
    uint64_t v;

    if (c == '"') {
        text = take_string(r);
    } else if (c == '-' || (c >= '0' && c <= '9')) {
        skip_value(r);
        text = bytes_of(start, (size_t)(r->at - start));
    } else {
        return refuse_value(r, f, name_of(f->type));
    }
    if (!json_parse_integer(text, f->type, &v) &&
        (f->type != PROTOBUF_C_TYPE_ENUM || c != '"' || !find_enum_value(f->descriptor, text, &v)))
        return refuse_value(r, f, name_of(f->type));
    pb_put_tag(r->out, f->id, PB_VARINT);
    pb_put_varint(r->out, v);
    return 0;
}

/* Straight into r->out, as it may be a password. */
static int read_string(struct reading *r, const ProtobufCFieldDescriptor *f)
{
    size_t start = r->out->len;

    json_unescape(r->out, take_raw_string(r));
    if (utf8_valid(bytes_of(r->out->data + start, r->out->len - start)))
        return 0;
    return refuse_value(r, f, "string"); /* protojson too */
}

/* Line breaks as `base64` makes them are escaped in JSON, so the text is in r->scratch then. */
static int read_bytes(struct reading *r, const ProtobufCFieldDescriptor *f)
{
    struct bytes text = take_string(r);

    if (text.data == r->scratch.data) {
        size_t n = 0;

        for (size_t i = 0; i < text.len; i++)
            if (text.data[i] != '\n' && text.data[i] != '\r')
                r->scratch.data[n++] = text.data[i];
        text.len = n;
    }
    return base64_decode(r->out, text) == 0 ? 0 : refuse_value(r, f, "bytes");
}

static int read_object(struct reading *r, const ProtobufCMessageDescriptor *type,
                       unsigned int depth);

static int read_value(struct reading *r, const ProtobufCFieldDescriptor *f, unsigned int depth)
{
    uint8_t c = token(r);
    size_t length;
    int e;

    r->value = r->at;
    if (is_integer(f->type))
        return read_integer(r, f);
    if (f->type == PROTOBUF_C_TYPE_BOOL && (c == 't' || c == 'f')) {
        skip_value(r);
        pb_put_tag(r->out, f->id, PB_VARINT);
        pb_put_varint(r->out, c == 't');
        return 0;
    }
    if ((f->type != PROTOBUF_C_TYPE_MESSAGE || c != '{') &&
        ((f->type != PROTOBUF_C_TYPE_STRING && f->type != PROTOBUF_C_TYPE_BYTES) || c != '"'))
        return refuse_value(r, f, name_of(f->type));
    pb_put_tag(r->out, f->id, PB_LENGTH);
    length = begin_length(r);
    e = c == '{'                            ? read_object(r, f->descriptor, depth + 1)
        : f->type == PROTOBUF_C_TYPE_STRING ? read_string(r, f)
                                            : read_bytes(r, f);
    if (e == 0)
        end_length(r, length);
    return e;
}

static int read_list(struct reading *r, const ProtobufCFieldDescriptor *f, unsigned int depth)
{
    int e = 0;

    r->value = r->at;
    if (*r->at != '[')
        return refuse_value(r, f, "repeated");
    r->at++;
    while (e == 0 && token(r) != ']')
        e = read_value(r, f, depth);
    r->at++;
    return e;
}

/* ---- members ---- */

/* range_end is also rangeEnd. */
static bool is_name_of(const char *proto, struct bytes key)
{
    size_t i = 0;
    bool upper = false;

    if (bytes_eq(bytes_str(proto), key))
        return true;
    for (; *proto != '\0'; proto++) {
        char c = *proto;

        if (c == '_') {
            upper = true;
            continue;
        }
        if (upper && c >= 'a' && c <= 'z')
            c = (char)(c - 'a' + 'A');
        upper = false;
        if (i == key.len || key.data[i++] != (uint8_t)c)
            return false;
    }
    return i == key.len;
}

static const ProtobufCFieldDescriptor *find_field(const ProtobufCMessageDescriptor *type,
                                                  struct bytes key)
{
    for (unsigned int i = 0; i < type->n_fields && key.len > 0; i++)
        if (key.data[0] == (uint8_t)type->fields[i].name[0] &&
            is_name_of(type->fields[i].name, key))
            return &type->fields[i];
    return NULL;
}

/* Fields of one oneof share the place that says which of them is set. */
static bool excludes(const ProtobufCFieldDescriptor *a, const ProtobufCFieldDescriptor *b)
{
    return (a->flags & b->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0 &&
           a->quantifier_offset == b->quantifier_offset;
}

static int check_first(struct reading *r, const ProtobufCMessageDescriptor *type, uint64_t seen,
                       const ProtobufCFieldDescriptor *f)
{
    CLEANUP(freep) char *what = NULL;

    for (unsigned int i = 0; i < type->n_fields && seen >> i != 0; i++) {
        const ProtobufCFieldDescriptor *other = &type->fields[i];

        if ((seen >> i & 1) == 0 || (other != f && !excludes(other, f)))
            continue;
        what = other == f ? xasprintf("duplicate field %s", f->name)
                          : xasprintf("%s and %s exclude each other", other->name, f->name);
        return refuse(r, what);
    }
    return 0;
}

static int read_object(struct reading *r, const ProtobufCMessageDescriptor *type,
                       unsigned int depth)
{
    uint64_t seen = 0;

    assert(type->n_fields <= FIELDS_MAX);
    if (depth > DEPTH_MAX) {
        r->error = xstrdup("proto: exceeded max recursion depth");
        return -EINVAL;
    }
    r->at++;
    while (token(r) != '}') {
        const ProtobufCFieldDescriptor *f;
        int e;

        r->value = r->at;
        f = find_field(type, take_string(r));
        if (token(r) == 'n' || f == NULL) {
            skip_value(r);
            continue;
        }
        e = check_first(r, type, seen, f);
        if (e == 0)
            e = f->label == PROTOBUF_C_LABEL_REPEATED ? read_list(r, f, depth)
                                                      : read_value(r, f, depth);
        if (e != 0)
            return e;
        seen |= UINT64_C(1) << (f - type->fields);
    }
    r->at++;
    return 0;
}

int json_object_to_pb(struct bytes object, const ProtobufCMessageDescriptor *type, struct buf *out,
                      char **ret_error)
{
    struct reading r = {.text = object, .at = object.data, .value = object.data, .out = out};
    int e;

    buf_reserve(out, object.len); /* wire is shorter: strings do not move, and leave no copy */
    e = read_object(&r, type, 0);
    if (e == 0)
        put_long_lengths(&r);
    else
        *ret_error = r.error;
    free(r.lengths);
    buf_fini(&r.scratch);
    return e;
}

int json_to_pb(struct bytes text, const ProtobufCMessageDescriptor *type, struct buf *out,
               size_t *ret_used, char **ret_error)
{
    struct json_scan scan = {0};
    int e = json_scan(&scan, text, ret_error);

    *ret_used = e == 0 ? scan.at : scan.start;
    if (e != 0)
        return e;
    return json_object_to_pb(bytes_of(text.data + scan.start, scan.at - scan.start), type, out,
                             ret_error);
}
