/* Encodes and decodes the messages between gatewayd and stored. */
#include "lib/proto/gatewayd_stored.h"

#include "lib/proto/proto_internal.h"

void proto_read_encode(struct buf *b, const struct proto_read *m)
{
    wire_put_u8(b, (uint8_t)m->kind);
    wire_put_u8(b, m->linearizable);
    wire_put_u32(b, m->client);
    wire_put_bytes(b, m->identity);
    buf_append_bytes(b, m->body);
}

int proto_read_decode(struct bytes body, struct proto_read *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->kind = (enum proto_read_kind)get_enum(&r, PROTO_READ_RANGE, PROTO_READ_MAX);
    ret->linearizable = get_bool(&r);
    ret->client = wire_get_u32(&r);
    ret->identity = wire_get_bytes(&r);
    ret->body = wire_rest(&r);
    return wire_reader_done(&r);
}

void proto_result_encode(struct buf *b, const struct proto_result *m)
{
    wire_put_u16(b, m->outcome);
    wire_put_u64(b, m->total_bytes);
    buf_append_bytes(b, m->part);
}

int proto_result_decode(struct bytes body, struct proto_result *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->outcome = wire_get_u16(&r);
    ret->total_bytes = wire_get_u64(&r);
    ret->part = wire_rest(&r);
    return wire_reader_done(&r);
}

void proto_store_status_encode(struct buf *b, const struct proto_store_status *m)
{
    wire_put_i64(b, m->revision);
    wire_put_i64(b, m->compact_revision);
    wire_put_u64(b, m->applied_index);
    wire_put_u64(b, m->durable_index);
    wire_put_u64(b, m->db_bytes);
    wire_put_u64(b, m->db_bytes_in_use);
    wire_put_u64(b, m->quota_bytes);
    wire_put_u64(b, m->key_count);
    wire_put_u64(b, m->lease_count);
    wire_put_u64(b, m->chain_hash);
    wire_put_u64(b, m->put_total);
    wire_put_u64(b, m->delete_total);
    wire_put_u64(b, m->txn_total);
    wire_put_u64(b, m->range_total);
    wire_put_u64(b, m->write_batch_count);
    wire_put_u64(b, m->write_batch_ns_sum);
    wire_put_u64(b, m->cache_bytes);
    wire_put_u64(b, m->index_bytes);
    wire_put_bytes(b, m->cluster_version);
    wire_put_bytes(b, m->downgrade);
    wire_put_bytes(b, m->alarms);
    wire_put_u64(b, m->history_bytes);
    wire_put_u8(b, m->compacts_early);
}

int proto_store_status_decode(struct bytes body, struct proto_store_status *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->revision = wire_get_i64(&r);
    ret->compact_revision = wire_get_i64(&r);
    ret->applied_index = wire_get_u64(&r);
    ret->durable_index = wire_get_u64(&r);
    ret->db_bytes = wire_get_u64(&r);
    ret->db_bytes_in_use = wire_get_u64(&r);
    ret->quota_bytes = wire_get_u64(&r);
    ret->key_count = wire_get_u64(&r);
    ret->lease_count = wire_get_u64(&r);
    ret->chain_hash = wire_get_u64(&r);
    ret->put_total = wire_get_u64(&r);
    ret->delete_total = wire_get_u64(&r);
    ret->txn_total = wire_get_u64(&r);
    ret->range_total = wire_get_u64(&r);
    ret->write_batch_count = wire_get_u64(&r);
    ret->write_batch_ns_sum = wire_get_u64(&r);
    ret->cache_bytes = wire_get_u64(&r);
    ret->index_bytes = wire_get_u64(&r);
    ret->cluster_version = wire_get_bytes(&r);
    ret->downgrade = wire_get_bytes(&r);
    ret->alarms = wire_get_bytes(&r);
    ret->history_bytes = wire_get_u64(&r);
    ret->compacts_early = get_bool(&r);
    return wire_reader_done(&r);
}

void proto_auth_state_encode(struct buf *b, const struct proto_auth_state *m)
{
    wire_put_u8(b, m->enabled);
    wire_put_u8(b, m->v2_enabled);
    wire_put_u8(b, m->v2_in_use);
    wire_put_u8(b, m->v2_migrated);
    wire_put_u8(b, m->json_off);
    wire_put_u8(b, m->is_empty);
    wire_put_u8(b, m->v2_guests_read);
    wire_put_u8(b, m->v2_guests_write);
    wire_put_u64(b, m->revision);
}

int proto_auth_state_decode(struct bytes body, struct proto_auth_state *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->enabled = get_bool(&r);
    ret->v2_enabled = get_bool(&r);
    ret->v2_in_use = get_bool(&r);
    ret->v2_migrated = get_bool(&r);
    ret->json_off = get_bool(&r);
    ret->is_empty = get_bool(&r);
    ret->v2_guests_read = get_bool(&r);
    ret->v2_guests_write = get_bool(&r);
    ret->revision = wire_get_u64(&r);
    return wire_reader_done(&r);
}

void proto_auth_claim_encode(struct buf *b, const struct proto_auth_claim *m)
{
    wire_put_u8(b, (uint8_t)m->type);
    buf_append_bytes(b, m->value);
}

int proto_auth_claim_decode(struct bytes body, struct proto_auth_claim *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->type = (enum proto_auth_claim_type)get_enum(&r, PROTO_AUTH_CLAIM_TOKEN,
                                                     PROTO_AUTH_CLAIM_NEW_TICKET);
    ret->value = wire_rest(&r);
    return wire_reader_done(&r);
}

void proto_auth_identity_encode(struct buf *b, const struct proto_auth_identity *m)
{
    wire_put_u32(b, m->valid_ms);
    buf_append_bytes(b, m->stamp);
}

int proto_auth_identity_decode(struct bytes body, struct proto_auth_identity *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->valid_ms = wire_get_u32(&r);
    ret->stamp = wire_rest(&r);
    return wire_reader_done(&r);
}

void proto_auth_login_encode(struct buf *b, const struct proto_auth_login *m)
{
    wire_put_bytes(b, m->stamp);
    wire_put_bytes(b, m->token);
    buf_append_bytes(b, m->response);
}

int proto_auth_login_decode(struct bytes body, struct proto_auth_login *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->stamp = wire_get_bytes(&r);
    ret->token = wire_get_bytes(&r);
    ret->response = wire_rest(&r);
    return wire_reader_done(&r);
}

void proto_lease_end_encode(struct buf *b, const struct proto_lease_end *m)
{
    wire_put_i64(b, m->lease);
    wire_put_i64(b, m->revision);
    wire_put_u8(b, m->is_expiry);
    wire_put_u64(b, m->key_count);
    wire_put_bytes(b, m->keys);
    wire_put_bytes(b, m->omitted_from);
    wire_put_bytes(b, m->omitted_to);
}

int proto_lease_end_decode(struct bytes body, struct proto_lease_end *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->lease = wire_get_i64(&r);
    ret->revision = wire_get_i64(&r);
    ret->is_expiry = get_bool(&r);
    ret->key_count = wire_get_u64(&r);
    ret->keys = wire_get_bytes(&r);
    ret->omitted_from = wire_get_bytes(&r);
    ret->omitted_to = wire_get_bytes(&r);
    return wire_reader_done(&r);
}

void proto_space_encode(struct buf *b, const struct proto_space *m)
{
    wire_put_u64(b, m->used_bytes);
    wire_put_u64(b, m->quota_bytes);
    wire_put_u8(b, m->admits_all_grants);
}

int proto_space_decode(struct bytes body, struct proto_space *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->used_bytes = wire_get_u64(&r);
    ret->quota_bytes = wire_get_u64(&r);
    ret->admits_all_grants = get_bool(&r);
    return wire_reader_done(&r);
}

struct bytes proto_stamp_user(struct bytes stamp)
{
    struct wire_reader r = wire_reader(stamp);

    (void)wire_get_u8(&r);  /* which API */
    (void)wire_get_u64(&r); /* the auth revision */
    return wire_get_bytes(&r);
}
