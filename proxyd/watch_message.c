#include "proxyd/watch_message.h"

#include "lib/etcd/fields.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"
#include "proxyd/grpc_call.h"
#include "proxyd/namespace.h"

int64_t watch_header_revision(struct bytes header)
{
    return (int64_t)pb_find_u64(header, PB_RESPONSE_HEADER__REVISION);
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

bool watch_response_read(struct bytes message, struct watch_response *ret, struct buf *rest)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    *ret = (struct watch_response){0};
    while (pb_next(&r, &f)) {
        if (f.number == PB_WATCH_RESPONSE__WATCH_ID) {
            ret->watch_id = (int64_t)f.value;
            continue;
        }
        pb_put_field(rest, &f);
        if (f.number == PB_WATCH_RESPONSE__HEADER) {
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

void watch_response_from(struct bytes response, int64_t start, struct buf *out)
{
    struct pb_reader r = pb_reader(response);
    struct pb_field f;

    while (pb_next(&r, &f))
        if (f.number != PB_WATCH_RESPONSE__EVENTS || revision_of(f.bytes) >= start)
            pb_put_field(out, &f);
}

bool watch_create_read(struct bytes message, struct watch_create *ret, struct buf *rest)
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
            pb_put_field(rest, &f);
    }
    return !r.bad;
}

static bool translate(bool is_response, const char *prefix, struct bytes *message, struct buf *room)
{
    const struct namespace_method *m;

    if (*prefix == '\0')
        return true;
    m = namespace_method_find(BYTES_LIT("/etcdserverpb.Watch/Watch"));
    if (!namespace_translate(is_response ? m->response : m->request, bytes_str(prefix), *message,
                             room))
        return false;
    *message = buf_bytes(room);
    return true;
}

bool watch_enter_namespace(const char *prefix, struct bytes *message, struct buf *room)
{
    return translate(false, prefix, message, room);
}

bool watch_leave_namespace(const char *prefix, struct bytes *message, struct buf *room)
{
    return translate(true, prefix, message, room);
}

void watch_wish_range(struct bytes rest, struct buf *out)
{
    struct pb_reader r = pb_reader(rest);
    struct bytes key = BYTES_EMPTY, end = BYTES_EMPTY;
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_WATCH_CREATE_REQUEST__KEY)
            key = f.bytes;
        else if (f.number == PB_WATCH_CREATE_REQUEST__RANGE_END)
            end = f.bytes;
    }
    pb_put_bytes(out, PB_RANGE_REQUEST__KEY,
                 key.len != 0 ? key : BYTES_LIT("\0")); /* none: the first one */
    pb_put_bytes(out, PB_RANGE_REQUEST__RANGE_END, end);
}

static void put_request(struct buf *b, uint32_t field, struct bytes body)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;

    pb_put_message(&message, field, body);
    grpc_frame_put(b, buf_bytes(&message));
}

void watch_create_put(struct buf *b, struct bytes rest, int64_t start)
{
    CLEANUP(buf_fini) struct buf create = BUF_INIT;

    buf_append_bytes(&create, rest);
    pb_put_i64(&create, PB_WATCH_CREATE_REQUEST__START_REVISION, start);
    pb_put_bool(&create, PB_WATCH_CREATE_REQUEST__PROGRESS_NOTIFY, true);
    put_request(b, PB_WATCH_REQUEST__CREATE_REQUEST, buf_bytes(&create));
}

void watch_progress_put(struct buf *b)
{
    put_request(b, PB_WATCH_REQUEST__PROGRESS_REQUEST, BYTES_EMPTY);
}
