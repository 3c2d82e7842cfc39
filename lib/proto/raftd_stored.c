/* Encodes and decodes the messages between raftd and stored. */
#include "lib/proto/raftd_stored.h"

#include "lib/proto/proto_internal.h"

void proto_propose_own_encode(struct buf *b, const struct proto_propose_own *m)
{
    wire_put_u64(b, m->term);
    wire_put_u8(b, (uint8_t)m->kind);
    buf_append_bytes(b, m->body);
}

int proto_propose_own_decode(struct bytes body, struct proto_propose_own *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->term = wire_get_u64(&r);
    ret->kind = (enum proto_kind)get_enum(&r, PROTO_KIND_PUT, PROTO_KIND_MAX);
    ret->body = wire_rest(&r);
    return wire_reader_done(&r);
}

void proto_forwarded_encode(struct buf *b, const struct proto_forwarded *m)
{
    wire_put_u64(b, m->member_id);
    buf_append_bytes(b, m->body);
}

int proto_forwarded_decode(struct bytes body, struct proto_forwarded *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->member_id = wire_get_u64(&r);
    ret->body = wire_rest(&r);
    return wire_reader_done(&r);
}

void proto_forward_reply_encode(struct buf *b, const struct proto_forward_reply *m)
{
    wire_put_u64(b, m->member_id);
    wire_put_u16(b, m->outcome);
    buf_append_bytes(b, m->body);
}

int proto_forward_reply_decode(struct bytes body, struct proto_forward_reply *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->member_id = wire_get_u64(&r);
    ret->outcome = wire_get_u16(&r);
    ret->body = wire_rest(&r);
    return wire_reader_done(&r);
}

void proto_forward_result_encode(struct buf *b, const struct proto_forward_result *m)
{
    wire_put_u16(b, m->outcome);
    buf_append_bytes(b, m->body);
}

int proto_forward_result_decode(struct bytes body, struct proto_forward_result *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->outcome = wire_get_u16(&r);
    ret->body = wire_rest(&r);
    return wire_reader_done(&r);
}

void proto_entry_encode(struct buf *b, const struct proto_entry *m)
{
    wire_put_u64(b, m->index);
    wire_put_u64(b, m->term);
    wire_put_u8(b, (uint8_t)m->type);
    wire_put_bytes(b, m->data);
}

int proto_entry_read(struct wire_reader *r, struct proto_entry *ret)
{
    ret->index = wire_get_u64(r);
    ret->term = wire_get_u64(r);
    ret->type = (enum proto_entry_type)get_enum(r, PROTO_ENTRY_NORMAL, PROTO_ENTRY_CONF);
    ret->data = wire_get_bytes(r);
    return r->bad ? -EBADMSG : 0;
}

void proto_barrier_index_encode(struct buf *b, const struct proto_barrier_index *m)
{
    wire_put_u16(b, m->outcome);
    wire_put_u64(b, m->index);
    wire_put_u64(b, m->term);
    wire_put_u64(b, m->auth_index);
}

int proto_barrier_index_decode(struct bytes body, struct proto_barrier_index *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->outcome = wire_get_u16(&r);
    ret->index = wire_get_u64(&r);
    ret->term = wire_get_u64(&r);
    ret->auth_index = wire_get_u64(&r);
    return wire_reader_done(&r);
}

void proto_applied_encode(struct buf *b, const struct proto_applied *m)
{
    wire_put_u64(b, m->applied_index);
    wire_put_u64(b, m->durable_index);
    wire_put_u64(b, m->chain_hash);
    wire_put_u64(b, m->keyspace_bytes);
}

int proto_applied_decode(struct bytes body, struct proto_applied *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->applied_index = wire_get_u64(&r);
    ret->durable_index = wire_get_u64(&r);
    ret->chain_hash = wire_get_u64(&r);
    ret->keyspace_bytes = wire_get_u64(&r);
    return wire_reader_done(&r);
}

void proto_fingerprint_encode(struct buf *b, const struct proto_fingerprint *m)
{
    wire_put_u64(b, m->index);
    wire_put_u64(b, m->chain_hash);
    wire_put_u64(b, m->granted);
    wire_put_u64(b, m->digest);
    wire_put_u64(b, m->v2_index);
}

int proto_fingerprint_decode(struct bytes body, struct proto_fingerprint *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->index = wire_get_u64(&r);
    ret->chain_hash = wire_get_u64(&r);
    ret->granted = wire_get_u64(&r);
    ret->digest = wire_get_u64(&r);
    ret->v2_index = wire_get_u64(&r);
    return wire_reader_done(&r);
}

void proto_contents_encode(struct buf *b, const struct proto_contents *m)
{
    wire_put_u64(b, m->index);
    wire_put_u64(b, m->hash);
}

int proto_contents_decode(struct bytes body, struct proto_contents *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->index = wire_get_u64(&r);
    ret->hash = wire_get_u64(&r);
    return wire_reader_done(&r);
}

void proto_snap_meta_encode(struct buf *b, const struct proto_snap_meta *m)
{
    wire_put_u64(b, m->index);
    wire_put_u64(b, m->term);
    wire_put_u64(b, m->chain_hash);
    wire_put_u64(b, m->cluster_id);
    wire_put_bytes(b, m->conf_state);
}

int proto_snap_meta_decode(struct bytes body, struct proto_snap_meta *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->index = wire_get_u64(&r);
    ret->term = wire_get_u64(&r);
    ret->chain_hash = wire_get_u64(&r);
    ret->cluster_id = wire_get_u64(&r);
    ret->conf_state = wire_get_bytes(&r);
    return wire_reader_done(&r);
}

void proto_snap_chunk_encode(struct buf *b, const struct proto_snap_chunk *m)
{
    wire_put_u64(b, m->offset);
    wire_put_u8(b, m->last);
    buf_append_bytes(b, m->data);
}

int proto_snap_chunk_decode(struct bytes body, struct proto_snap_chunk *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->offset = wire_get_u64(&r);
    ret->last = get_bool(&r);
    ret->data = wire_rest(&r);
    return wire_reader_done(&r);
}
