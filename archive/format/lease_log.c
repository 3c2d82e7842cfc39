/* Writes and verifies a lease log, which is framed like a segment. */
#include "archive/format/lease_log.h"

#include <assert.h>
#include "archive/format/segment.h"
#include "lib/util/hash/crc32c.h"

#define MAGIC BYTES_LIT("conclave leases 1\n")

enum { CRC_BYTES = 4 };
enum { CHANGE = 1, NAME, DIGEST, IS_SUPPLIED };

void lease_log_put(struct buf *changes, const struct lease_change *c)
{
    lease_change_put(changes, CHANGE, c);
}

bool lease_log_next(struct pb_reader *changes, struct lease_change *ret)
{
    return lease_change_next(changes, CHANGE, ret);
}

/* The end of a lease with keys has the time of its revision. */
bool lease_change_is_dated(const struct lease_change *c)
{
    return c->kind == LEASE_ENDED_WITH_KEYS ||
           (c->latest_ms != 0 && c->latest_ms - c->earliest_ms <= LAYOUT_TIME_ERROR_MS);
}

enum lease_log_flaw lease_log_find_flaw(struct bytes changes)
{
    enum lease_log_flaw flaw = LEASE_LOG_WHOLE;
    struct lease_change c;

    for (struct pb_reader r = pb_reader(changes); lease_log_next(&r, &c);) {
        if (c.kind == LEASE_RECORD_BREAKS)
            return LEASE_LOG_BROKEN;
        if (!lease_change_is_dated(&c))
            flaw = LEASE_LOG_UNDATED;
    }
    return flaw;
}

struct flaws lease_log_flaws(struct bytes changes, int64_t now_ms)
{
    struct flaws flaws = {0};
    struct lease_change c;

    for (struct pb_reader r = pb_reader(changes); lease_log_next(&r, &c);)
        if (c.kind == LEASE_RECORD_BREAKS)
            flaws = (struct flaws){.break_end = c.index};
        else if (c.index > flaws.break_end && !lease_change_is_dated(&c))
            flaws.undated_ms = MAX(flaws.undated_ms, c.latest_ms != 0 ? c.latest_ms : now_ms);
    return flaws;
}

void lease_log_make(const struct lease_log *log, const struct timeline_id *id,
                    const struct lease_object *o, struct buf *out)
{
    uint8_t crc[CRC_BYTES];

    assert(out->len == 0 && o->after < o->last);
    buf_append_bytes(out, MAGIC);
    buf_append_bytes(out, log->changes);
    pb_put_bytes(out, NAME, bytes_str(name_of_leases(id, o, "").text));
    pb_put_u64(out, DIGEST, log->digest);
    pb_put_bool(out, IS_SUPPLIED, log->is_supplied);
    wire_store_be32(crc, crc32c(0, out->data, out->len));
    buf_append(out, crc, sizeof(crc));
}

int lease_log_parse(struct bytes content, const struct timeline *t, const struct lease_object *o,
                    struct lease_log *ret, struct io_error *e)
{
    uint64_t index = o->after;
    struct lease_change c;
    struct pb_reader r;
    struct bytes body;

    if (segment_unframe(content, MAGIC, "lease log", &body, e) != 0)
        return -1;
    if (!bytes_eq(pb_find_bytes(body, NAME), bytes_str(name_of_leases(&t->id, o, "").text)) ||
        (t->wal_count > 0 && !timeline_has_wal(t, o->wal)))
        return io_fail(e, IO_CORRUPT, "it was renamed, or belongs to another cluster");
    for (r = pb_reader(body); lease_log_next(&r, &c); index = c.index)
        if (c.index < index)
            return io_fail(e, IO_CORRUPT, "its changes are out of order");
    if (r.bad || index > o->last)
        return io_fail(e, IO_CORRUPT, "it is malformed");
    *ret = (struct lease_log){body, pb_find_u64(body, DIGEST), pb_find_u64(body, IS_SUPPLIED) != 0};
    return 0;
}

static bool next_within(struct pb_reader *r, uint64_t after, uint64_t last,
                        struct lease_change *ret)
{
    while (lease_log_next(r, ret))
        if (ret->index > after)
            return ret->index <= last;
    return false;
}

bool lease_logs_agree(const struct lease_log logs[2], uint64_t after, uint64_t last)
{
    struct pb_reader first = pb_reader(logs[0].changes), second = pb_reader(logs[1].changes);
    struct lease_change a, b;

    for (size_t i = 0; i < 2; i++)
        after = MAX(after, lease_log_flaws(logs[i].changes, 0).break_end);
    while (next_within(&first, after, last, &a))
        if (!next_within(&second, after, last, &b) || a.index != b.index || a.kind != b.kind ||
            a.revision != b.revision || lease_change_digest(&a) != lease_change_digest(&b))
            return false;
    return !next_within(&second, after, last, &b);
}
