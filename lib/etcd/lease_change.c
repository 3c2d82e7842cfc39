/* Encodes and decodes a LeaseChange. */
#include "lib/etcd/lease_change.h"

#include <assert.h>
#include "lib/etcd/fields.h"

void lease_change_put(struct buf *out, uint32_t field, const struct lease_change *c)
{
    size_t start;

    pb_put_message(out, field, BYTES_EMPTY);
    start = out->len;
    pb_put_u64(out, PB_LEASE_CHANGE__KIND, c->kind);
    pb_put_i64(out, PB_LEASE_CHANGE__ID, c->id);
    pb_put_i64(out, PB_LEASE_CHANGE__TTL, c->ttl);
    pb_put_u64(out, PB_LEASE_CHANGE__INDEX, c->index);
    pb_put_i64(out, PB_LEASE_CHANGE__REVISION, c->revision);
    pb_put_i64(out, PB_LEASE_CHANGE__EARLIEST_MS, c->earliest_ms);
    pb_put_i64(out, PB_LEASE_CHANGE__LATEST_MS, c->latest_ms);
    assert(pb_varint_size(out->len - start) == 1);
    out->data[start - 1] = (uint8_t)(out->len - start);
}

/* Readers add and subtract times, which must not overflow. */
static bool is_time(int64_t ms)
{
    return ms >= -(INT64_C(1) << 60) && ms <= INT64_C(1) << 60;
}

static bool decode(struct bytes message, struct lease_change *ret)
{
    uint64_t values[PB_LEASE_CHANGE__LATEST_MS + 1] = {0};
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (pb_next(&r, &f))
        if (f.type == PB_VARINT && f.number < ARRAY_LEN(values))
            values[f.number] = f.value;
    if (r.bad || values[PB_LEASE_CHANGE__KIND] < LEASE_GRANTED ||
        values[PB_LEASE_CHANGE__KIND] > LEASE_LISTED)
        return false;
    *ret = (struct lease_change){.kind = (enum lease_change_kind)values[PB_LEASE_CHANGE__KIND],
                                 .id = (int64_t)values[PB_LEASE_CHANGE__ID],
                                 .ttl = (int64_t)values[PB_LEASE_CHANGE__TTL],
                                 .index = values[PB_LEASE_CHANGE__INDEX],
                                 .revision = (int64_t)values[PB_LEASE_CHANGE__REVISION],
                                 .earliest_ms = (int64_t)values[PB_LEASE_CHANGE__EARLIEST_MS],
                                 .latest_ms = (int64_t)values[PB_LEASE_CHANGE__LATEST_MS]};
    if (!is_time(ret->earliest_ms) || !is_time(ret->latest_ms) || ret->revision == INT64_MAX)
        return false;
    return ret->kind == LEASE_RECORD_BREAKS || ret->kind == LEASE_RECORD_BEGINS ||
           (ret->id != 0 && ret->ttl > 0);
}

bool lease_change_next(struct pb_reader *r, uint32_t field, struct lease_change *ret)
{
    struct pb_field f;

    while (pb_next(r, &f)) {
        if (f.number == field) {
            r->bad = f.type != PB_LENGTH || !decode(f.bytes, ret);
            return !r->bad;
        }
    }
    return false;
}
