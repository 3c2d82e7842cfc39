/* Encodes and decodes the contents of raft entries. */
#include "lib/proto/entry.h"

#include "lib/proto/proto_internal.h"

void proto_payload_encode(struct buf *b, const struct proto_payload *m)
{
    wire_put_u8(b, (uint8_t)m->kind);
    wire_put_u64(b, m->origin_member);
    wire_put_u64(b, m->origin_generation);
    wire_put_u64(b, m->request_id);
    wire_put_bytes(b, m->identity);
    buf_append_bytes(b, m->body);
}

int proto_payload_decode(struct bytes body, struct proto_payload *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->kind = (enum proto_kind)get_enum(&r, PROTO_KIND_PUT, PROTO_KIND_MAX);
    ret->origin_member = wire_get_u64(&r);
    ret->origin_generation = wire_get_u64(&r);
    ret->request_id = wire_get_u64(&r);
    ret->identity = wire_get_bytes(&r);
    ret->body = wire_rest(&r);
    return wire_reader_done(&r);
}

void proto_carried_encode(struct buf *b, const struct proto_carried *m)
{
    wire_put_u64(b, m->auth_revision);
    wire_put_u64(b, m->v2_index);
    buf_append_bytes(b, m->user);
}

bool proto_carried_read(const struct proto_payload *payload, struct proto_carried *ret)
{
    struct wire_reader r = wire_reader(payload->identity);

    if (payload->origin_member != PROTO_ORIGIN_ETCD || payload->origin_generation != 0)
        return false;
    ret->auth_revision = wire_get_u64(&r);
    ret->v2_index = wire_get_u64(&r);
    ret->user = wire_rest(&r);
    return wire_reader_done(&r) == 0;
}

void proto_lease_grant_encode(struct buf *b, const struct proto_lease_grant *m)
{
    wire_put_i64(b, m->id);
    wire_put_i64(b, m->ttl);
    wire_put_i64(b, m->ttl_min);
}

int proto_lease_grant_decode(struct bytes body, struct proto_lease_grant *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->id = wire_get_i64(&r);
    ret->ttl = wire_get_i64(&r);
    ret->ttl_min = wire_get_i64(&r);
    return wire_reader_done(&r);
}

void proto_lease_clock_encode(struct buf *b, const struct proto_lease_clock *m)
{
    wire_put_u64(b, m->keeper);
    wire_put_u64(b, m->now_ms);
    wire_put_u64(b, m->granted);
    buf_append_bytes(b, m->deadlines);
}

int proto_lease_clock_decode(struct bytes body, struct proto_lease_clock *ret)
{
    enum { DEADLINE_BYTES = 16 };
    struct wire_reader r = wire_reader(body);

    ret->keeper = wire_get_u64(&r);
    ret->now_ms = wire_get_u64(&r);
    ret->granted = wire_get_u64(&r);
    ret->deadlines = wire_rest(&r);
    if (ret->deadlines.len % DEADLINE_BYTES != 0)
        return -EBADMSG;
    return wire_reader_done(&r);
}

void proto_member_encode(struct buf *b, const struct proto_member *m)
{
    wire_put_u64(b, m->id);
    wire_put_u8(b, m->is_learner);
    wire_put_u8(b, m->removed);
    wire_put_bytes(b, m->name);
    wire_put_bytes(b, m->peer_urls);
    wire_put_bytes(b, m->client_urls);
}

int proto_member_read(struct wire_reader *r, struct proto_member *ret)
{
    ret->id = wire_get_u64(r);
    ret->is_learner = get_bool(r);
    ret->removed = get_bool(r);
    ret->name = wire_get_bytes(r);
    ret->peer_urls = wire_get_bytes(r);
    ret->client_urls = wire_get_bytes(r);
    return r->bad ? -EBADMSG : 0;
}

void proto_conf_change_encode(struct buf *b, const struct proto_conf_change *m)
{
    wire_put_u8(b, (uint8_t)m->op);
    proto_member_encode(b, &m->member);
}

int proto_conf_change_decode(struct bytes body, struct proto_conf_change *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->op = (enum proto_conf_op)get_enum(&r, PROTO_CONF_ADD_VOTER, PROTO_CONF_UPDATE);
    proto_member_read(&r, &ret->member);
    return wire_reader_done(&r);
}
