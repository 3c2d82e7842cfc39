/* Encodes and decodes the messages of reports. */
#include "lib/proto/report.h"

#include <errno.h>
#include "lib/proto/proto_internal.h"

void proto_report_encode(struct buf *b, const struct proto_report *m)
{
    wire_put_u64(b, m->member);
    wire_put_u64(b, m->generation);
    wire_put_u64(b, m->request_id);
    wire_put_u8(b, m->gateway);
    wire_put_u8(b, m->kind);
    wire_put_u8(b, m->part);
    wire_put_u8(b, m->part_count);
    wire_put_u8(b, m->failed);
    wire_put_bytes(b, m->body);
}

int proto_report_decode(struct bytes body, size_t body_bytes_max, struct proto_report *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->member = wire_get_u64(&r);
    ret->generation = wire_get_u64(&r);
    ret->request_id = wire_get_u64(&r);
    ret->gateway = wire_get_u8(&r);
    ret->kind = wire_get_u8(&r);
    ret->part = wire_get_u8(&r);
    ret->part_count = (uint8_t)get_enum(&r, 1, PROTO_REPORT_PARTS_MAX);
    ret->failed = get_bool(&r);
    ret->body = wire_get_bytes(&r);
    if (ret->part >= ret->part_count || ret->body.len > body_bytes_max)
        return -EBADMSG;
    return wire_reader_done(&r);
}

void proto_report_member_encode(struct buf *b, const struct proto_report_member *m)
{
    wire_put_u64(b, m->id);
    wire_put_u8(b, (uint8_t)m->reach);
    wire_put_bytes(b, m->name);
}

bool proto_report_member_next(struct wire_reader *r, struct proto_report_member *ret)
{
    ret->id = wire_get_u64(r);
    ret->reach = (enum proto_report_reach)get_enum(r, PROTO_REPORT_ASKED, PROTO_REPORT_UNREACHABLE);
    ret->name = wire_get_bytes(r);
    return !r->bad;
}
