/* Encoding of what the keyspace writes and answers. */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "lib/proto/cluster_version.h"
#include "lib/etcd/fields.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"

/* 2 has a second byte of flags; it is written only where that says something. */
enum { BATCH_RECORD_VERSION = 1, BATCH_RECORD_VERSION_V2 = 2 };
enum {
    FLAG_BASE = 1,
    FLAG_MEMBERS = 2,
    FLAG_ALARMS = 4,
    FLAG_VERSION = 8,
    FLAG_LEASES = 16,
    FLAG_LEASE_OPS = 32,
    FLAG_AUTH = 64,
    FLAG_AUTH_OPS = 128
};
enum { MORE_V2 = 1, MORE_V2_OPS = 2, MORE_V2_AT = 4, MORE_CLUSTER_VERSION = 8, MORE_FLAGS = 15 };

size_t kv_record_size(const struct kv_record *r)
{
    return pb_size_bytes(PB_KEY_VALUE__KEY, r->key.len) +
           pb_size_u64(PB_KEY_VALUE__CREATE_REVISION, (uint64_t)r->create_revision) +
           pb_size_u64(PB_KEY_VALUE__MOD_REVISION, (uint64_t)r->mod_revision) +
           pb_size_u64(PB_KEY_VALUE__VERSION, (uint64_t)r->version) +
           pb_size_bytes(PB_KEY_VALUE__VALUE, r->value.len) +
           pb_size_u64(PB_KEY_VALUE__LEASE, (uint64_t)r->lease) + r->is_delete;
}

static uint8_t *put_number(uint8_t *p, unsigned int field, int64_t v)
{
    if (v == 0)
        return p;
    *p++ = (uint8_t)(field << 3 | PB_VARINT);
    return pb_store_varint(p, (uint64_t)v);
}

static uint8_t *put_run(uint8_t *p, unsigned int field, struct bytes v)
{
    if (v.len == 0)
        return p;
    *p++ = (uint8_t)(field << 3 | PB_LENGTH);
    p = pb_store_varint(p, v.len);
    memcpy(p, v.data, v.len);
    return p + v.len;
}

void kv_record_encode(const struct kv_record *r, uint8_t *out)
{
    uint8_t *p = out;

    if (r->is_delete)
        *p++ = 0;
    p = put_run(p, PB_KEY_VALUE__KEY, r->key);
    p = put_number(p, PB_KEY_VALUE__CREATE_REVISION, r->create_revision);
    p = put_number(p, PB_KEY_VALUE__MOD_REVISION, r->mod_revision);
    p = put_number(p, PB_KEY_VALUE__VERSION, r->version);
    p = put_run(p, PB_KEY_VALUE__VALUE, r->value);
    p = put_number(p, PB_KEY_VALUE__LEASE, r->lease);
    assert((size_t)(p - out) == kv_record_size(r));
}

int kv_record_decode(struct bytes data, struct kv_record *ret)
{
    struct pb_reader r;
    struct pb_field f;

    *ret = (struct kv_record){0};
    if (data.len > 0 && data.data[0] == 0) {
        ret->is_delete = true;
        data.data++;
        data.len--;
    }
    r = pb_reader(data);
    while (pb_next(&r, &f)) {
        switch (f.number) {
        case PB_KEY_VALUE__KEY:
            ret->key = f.bytes;
            break;
        case PB_KEY_VALUE__CREATE_REVISION:
            ret->create_revision = (int64_t)f.value;
            break;
        case PB_KEY_VALUE__MOD_REVISION:
            ret->mod_revision = (int64_t)f.value;
            break;
        case PB_KEY_VALUE__VERSION:
            ret->version = (int64_t)f.value;
            break;
        case PB_KEY_VALUE__VALUE:
            ret->value = f.bytes;
            break;
        case PB_KEY_VALUE__LEASE:
            ret->lease = (int64_t)f.value;
            break;
        default:
            return -EBADMSG;
        }
    }
    return r.bad || ret->key.len == 0 ? -EBADMSG : 0;
}

bool kv_record_is_sane(const struct kv_record *r, int64_t main)
{
    if (r->is_delete)
        return true; /* it says the key alone */
    return r->mod_revision == main && r->create_revision >= 1 && r->create_revision <= main &&
           r->version >= 1 && r->version <= main;
}

int kv_report_corruption(struct kv_engine *engine, const char *fmt, ...)
{
    char text[200];
    va_list args;

    va_start(args, fmt);
    vsnprintf(text, sizeof(text), fmt, args);
    va_end(args);
    engine->ops->corrupt(engine, text);
    return -EIO;
}

int kv_check_stored(struct kv_engine *engine, int result, int64_t main, uint32_t sub,
                    struct bytes record)
{
    struct kv_record r;

    if (result == 0 ? kv_record_decode(record, &r) == 0 && r.mod_revision == main
                    : result != -ENOENT)
        return result;
    return kv_report_corruption(engine, "the record of revision %" PRId64 ".%" PRIu32 " is %s",
                                main, sub, result == 0 ? "invalid" : "missing");
}

size_t kv_pb_begin(struct buf *b, uint32_t field)
{
    pb_put_tag(b, field, PB_LENGTH);
    buf_append_u8(b, 0); /* most messages are shorter than 128 bytes */
    return b->len;
}

void kv_pb_end(struct buf *b, size_t at)
{
    size_t len = b->len - at, extra = pb_varint_size(len) - 1;

    if (extra > 0) {
        buf_reserve(b, extra);
        memmove(b->data + at + extra, b->data + at, len);
        b->len += extra;
    }
    pb_store_varint(b->data + at - 1, len);
}

void kv_put_header(struct buf *b, const struct kv_header *header, int64_t revision)
{
    size_t at = kv_pb_begin(b, PB_RANGE_RESPONSE__HEADER); /* the same in every response */

    if (header != NULL) {
        pb_put_u64(b, PB_RESPONSE_HEADER__CLUSTER_ID, header->cluster_id);
        pb_put_u64(b, PB_RESPONSE_HEADER__MEMBER_ID, header->member_id);
    }
    pb_put_i64(b, PB_RESPONSE_HEADER__REVISION, revision);
    if (header != NULL)
        pb_put_u64(b, PB_RESPONSE_HEADER__RAFT_TERM, header->raft_term);
    kv_pb_end(b, at);
}

void kv_batch_record_encode(struct buf *b, const struct kv_batch_record *r)
{
    uint8_t more = (uint8_t)((r->has_v2 ? MORE_V2 : 0) | (r->has_v2_ops ? MORE_V2_OPS : 0) |
                             (r->v2_at.part != 0 ? MORE_V2_AT : 0) |
                             (r->cluster_version != 0 ? MORE_CLUSTER_VERSION : 0));

    wire_put_u8(b, more != 0 ? BATCH_RECORD_VERSION_V2 : BATCH_RECORD_VERSION);
    wire_put_u8(
        b, (uint8_t)((r->is_base ? FLAG_BASE : 0) | (r->has_members ? FLAG_MEMBERS : 0) |
                     (r->has_alarms ? FLAG_ALARMS : 0) | (r->has_version ? FLAG_VERSION : 0) |
                     (r->has_leases ? FLAG_LEASES : 0) | (r->has_lease_ops ? FLAG_LEASE_OPS : 0) |
                     (r->has_auth ? FLAG_AUTH : 0) | (r->has_auth_ops ? FLAG_AUTH_OPS : 0)));
    if (more != 0)
        wire_put_u8(b, more);
    wire_put_u64(b, r->prev_index);
    wire_put_u64(b, r->prev_hash);
    wire_put_u64(b, r->hash);
    wire_put_u64(b, r->term);
    wire_put_i64(b, r->revision);
    wire_put_i64(b, r->compact_revision);
    if (r->has_members)
        wire_put_bytes(b, r->members);
    if (r->has_alarms)
        wire_put_bytes(b, r->alarms);
    if (r->has_version)
        wire_put_bytes(b, r->version);
    if (r->has_leases)
        wire_put_bytes(b, r->leases);
    if (r->has_lease_ops)
        wire_put_bytes(b, r->lease_ops);
    if (r->has_auth)
        wire_put_bytes(b, r->auth);
    if (r->has_auth_ops)
        wire_put_bytes(b, r->auth_ops);
    if (r->has_v2)
        wire_put_bytes(b, r->v2);
    if (r->has_v2_ops)
        wire_put_bytes(b, r->v2_ops);
    if (r->v2_at.part != 0) {
        wire_put_u64(b, r->v2_at.index);
        wire_put_u32(b, r->v2_at.part);
    }
    if (r->cluster_version != 0)
        wire_put_u8(b, r->cluster_version);
}

int kv_batch_record_decode(struct bytes data, struct kv_batch_record *ret)
{
    struct wire_reader r = wire_reader(data);
    uint8_t version = wire_get_u8(&r), flags = wire_get_u8(&r), more = 0;

    *ret = (struct kv_batch_record){0};
    if (version == BATCH_RECORD_VERSION_V2)
        more = wire_get_u8(&r);
    else if (version != BATCH_RECORD_VERSION)
        return -EBADMSG;
    if ((more & ~MORE_FLAGS) != 0)
        return -EBADMSG;
    ret->has_v2 = (more & MORE_V2) != 0;
    ret->has_v2_ops = (more & MORE_V2_OPS) != 0;
    ret->is_base = (flags & FLAG_BASE) != 0;
    ret->has_members = (flags & FLAG_MEMBERS) != 0;
    ret->has_alarms = (flags & FLAG_ALARMS) != 0;
    ret->has_version = (flags & FLAG_VERSION) != 0;
    ret->has_leases = (flags & FLAG_LEASES) != 0;
    ret->has_lease_ops = (flags & FLAG_LEASE_OPS) != 0;
    ret->has_auth = (flags & FLAG_AUTH) != 0;
    ret->has_auth_ops = (flags & FLAG_AUTH_OPS) != 0;
    ret->prev_index = wire_get_u64(&r);
    ret->prev_hash = wire_get_u64(&r);
    ret->hash = wire_get_u64(&r);
    ret->term = wire_get_u64(&r);
    ret->revision = wire_get_i64(&r);
    ret->compact_revision = wire_get_i64(&r);
    if (ret->has_members)
        ret->members = wire_get_bytes(&r);
    if (ret->has_alarms)
        ret->alarms = wire_get_bytes(&r);
    if (ret->has_version)
        ret->version = wire_get_bytes(&r);
    if (ret->has_leases)
        ret->leases = wire_get_bytes(&r);
    if (ret->has_lease_ops)
        ret->lease_ops = wire_get_bytes(&r);
    if (ret->has_auth)
        ret->auth = wire_get_bytes(&r);
    if (ret->has_auth_ops)
        ret->auth_ops = wire_get_bytes(&r);
    if (ret->has_v2)
        ret->v2 = wire_get_bytes(&r);
    if (ret->has_v2_ops)
        ret->v2_ops = wire_get_bytes(&r);
    if ((more & MORE_V2_AT) != 0) {
        ret->v2_at.index = wire_get_u64(&r);
        ret->v2_at.part = wire_get_u32(&r);
        r.bad = r.bad || !ret->has_v2 || ret->v2_at.part == 0;
    }
    if ((more & MORE_CLUSTER_VERSION) != 0) {
        ret->cluster_version = wire_get_u8(&r);
        r.bad = r.bad || ret->cluster_version == 0 || ret->cluster_version > CLUSTER_VERSION_MAX;
    }
    return wire_reader_done(&r);
}

bool kv_batch_record_is_sane(const struct kv_batch_record *r)
{
    return r->revision >= 1 && r->revision < INT64_MAX && r->compact_revision >= -1 &&
           r->compact_revision <= r->revision;
}

int kv_load_tables(struct kv *kv, const struct kv_batch_record *r)
{
    int result = 0;

    if (r->has_members)
        result = store_members_decode(&kv->members, r->members);
    if (result == 0 && r->has_alarms)
        result = store_alarms_decode(&kv->alarms, r->alarms);
    if (result == 0 && r->has_version) {
        buf_clear(&kv->etcd_version);
        buf_append_bytes(&kv->etcd_version, r->version);
    }
    if (r->cluster_version != 0)
        kv->cluster_version = r->cluster_version;
    if (result == 0 && r->has_leases)
        result = lease_table_load_head(&kv->leases, r->leases);
    if (result == 0 && r->has_auth) {
        result = auth_store_decode(&kv->auth, r->auth);
        kv->auth_generation++;
    }
    if (result == 0 && r->has_v2) { /* its nodes are in parts of their own */
        v2_loader_free(kv->v2_loader);
        v2_store_fini(&kv->v2);
        v2_store_init(&kv->v2);
        kv->v2_loader = v2_loader_new(&kv->v2);
        result = v2_loader_head(kv->v2_loader, r->v2);
        kv->auth_generation++;
    }
    kv->tables_generation++;
    return result;
}
