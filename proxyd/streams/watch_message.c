#include "proxyd/streams/watch_message.h"

#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/util/macros.h"
#include "lib/util/shared_bytes.h"
#include "lib/server/passive.h"
#include "lib/wire/pb.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/peek.h"
#include "proxyd/forward/namespace.h"

int64_t watch_header_revision(struct bytes header)
{
    return (int64_t)pb_find_u64(header, PB_RESPONSE_HEADER__REVISION);
}

uint64_t watch_header_cluster_id(struct bytes header)
{
    return pb_find_u64(header, PB_RESPONSE_HEADER__CLUSTER_ID);
}

void watch_header_put(struct buf *out, struct bytes header, int64_t revision)
{
    struct pb_reader r = pb_reader(header);
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_RESPONSE_HEADER__REVISION)
            pb_put_i64(out, f.number, revision);
        else
            pb_put_field(out, &f);
    }
}

static int64_t revision_of(struct bytes event)
{
    struct pb_reader r = pb_reader(event);
    struct pb_field f;
    int64_t revision = 0;

    while (pb_next(&r, &f))
        if (f.number == PB_EVENT__KV && f.type == PB_LENGTH)
            revision = (int64_t)pb_find_u64(f.bytes, PB_KEY_VALUE__MOD_REVISION);
    return revision;
}

bool watch_response_read(struct bytes message, struct watch_response *ret)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    *ret = (struct watch_response){.message = message};
    while (pb_next(&r, &f)) {
        if (f.number == PB_WATCH_RESPONSE__WATCH_ID) {
            ret->watch_id = (int64_t)f.value;
        } else if (f.number == PB_WATCH_RESPONSE__CANCEL_REASON) {
            ret->cancel_reason = f.bytes;
        } else if (f.number == PB_WATCH_RESPONSE__HEADER) {
            ret->header = f.bytes;
            ret->header_revision = watch_header_revision(f.bytes);
        } else if (f.number == PB_WATCH_RESPONSE__CREATED) {
            ret->created = f.value != 0;
        } else if (f.number == PB_WATCH_RESPONSE__CANCELED) {
            ret->canceled = f.value != 0;
        } else if (f.number == PB_WATCH_RESPONSE__COMPACT_REVISION) {
            ret->compact_revision = (int64_t)f.value;
        } else if (f.number == PB_WATCH_RESPONSE__FRAGMENT) {
            ret->fragment = f.value != 0;
        } else if (f.number == PB_WATCH_RESPONSE__EVENTS) {
            ret->last = revision_of(f.bytes);
            ret->first = ret->first == 0 ? ret->last : ret->first;
        }
    }
    return !r.bad;
}

/* Returns the length, which is at most that of the message. */
static size_t copy_body(uint8_t *to, const struct watch_response *r, int64_t start)
{
    struct pb_reader reader = pb_reader(r->message);
    struct pb_field f;
    size_t len = 0;

    for (const uint8_t *at = reader.pos; pb_next(&reader, &f); at = reader.pos) {
        if (f.number == PB_WATCH_RESPONSE__WATCH_ID ||
            (f.number == PB_WATCH_RESPONSE__EVENTS && r->first < start &&
             revision_of(f.bytes) < start))
            continue;
        memcpy(to + len, at, (size_t)(reader.pos - at));
        len += (size_t)(reader.pos - at);
    }
    return len;
}

void watch_response_put(struct buf *out, const struct watch_response *r, int64_t start)
{
    size_t len = copy_body(buf_reserve(out, r->message.len), r, start);

    out->len += len;
}

struct shared_bytes *watch_response_body(const struct watch_response *r, int64_t start)
{
    struct shared_bytes *body = xmalloc(sizeof(*body) + r->message.len);

    body->refs = 1;
    body->len = copy_body(body->data, r, start);
    return body;
}

bool watch_create_read(struct bytes message, struct watch_create *ret, struct buf *spec)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    *ret = (struct watch_create){0};
    while (pb_next(&r, &f)) {
        if (f.number == PB_WATCH_CREATE_REQUEST__START_REVISION)
            ret->start = (int64_t)f.value;
        else if (f.number == PB_WATCH_CREATE_REQUEST__PROGRESS_NOTIFY)
            ret->progress_notify = f.value != 0;
        else if (f.number == PB_WATCH_CREATE_REQUEST__WATCH_ID)
            ret->watch_id = (int64_t)f.value;
        else
            pb_put_field(spec, &f);
    }
    return !r.bad;
}

static bool translate(const ProtobufCMessageDescriptor *type, const char *prefix,
                      struct bytes *message, struct buf *room)
{
    if (*prefix == '\0')
        return true;
    if (!namespace_translate(namespace_shape_of(type), bytes_str(prefix), *message, room))
        return false;
    *message = buf_bytes(room);
    return true;
}

bool watch_enter_namespace(const char *prefix, struct bytes *message, struct buf *room)
{
    return translate(&etcdserverpb__watch_create_request__descriptor, prefix, message, room);
}

bool watch_leave_namespace(const char *prefix, struct bytes *message, struct buf *room)
{
    return translate(&etcdserverpb__watch_response__descriptor, prefix, message, room);
}

struct bytes watch_spec_key(struct bytes spec)
{
    struct bytes key = peek_field(spec, PB_WATCH_CREATE_REQUEST__KEY);

    return key.len != 0 ? key : BYTES_LIT("\0");
}

static void put_request(struct buf *b, uint32_t field, struct bytes body)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;

    pb_put_message(&message, field, body);
    grpc_frame_put(b, buf_bytes(&message));
}

void watch_create_put(struct buf *b, struct bytes spec, int64_t id, int64_t start, bool is_resumed)
{
    CLEANUP(buf_fini) struct buf create = BUF_INIT;
    CLEANUP(buf_fini) struct buf message = BUF_INIT;

    buf_append_bytes(&create, spec);
    pb_put_i64(&create, PB_WATCH_CREATE_REQUEST__START_REVISION, start);
    pb_put_bool(&create, PB_WATCH_CREATE_REQUEST__PROGRESS_NOTIFY, true);
    pb_put_i64(&create, PB_WATCH_CREATE_REQUEST__WATCH_ID, id);
    pb_put_message(&message, PB_WATCH_REQUEST__CREATE_REQUEST, buf_bytes(&create));
    pb_put_bool(&message, SERVER_PASSIVE_WATCH_FIELD, is_resumed);
    grpc_frame_put(b, buf_bytes(&message));
}

void watch_cancel_put(struct buf *b, int64_t id)
{
    CLEANUP(buf_fini) struct buf cancel = BUF_INIT;

    pb_put_i64(&cancel, PB_WATCH_CANCEL_REQUEST__WATCH_ID, id);
    put_request(b, PB_WATCH_REQUEST__CANCEL_REQUEST, buf_bytes(&cancel));
}

void watch_progress_put(struct buf *b)
{
    put_request(b, PB_WATCH_REQUEST__PROGRESS_REQUEST, BYTES_EMPTY);
}
