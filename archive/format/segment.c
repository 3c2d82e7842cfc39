/* The description follows the events, so that those can be written as they arrive. */
#include "archive/format/segment.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/etcd/fields.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

#define MAGIC BYTES_LIT("conclave segment 1\n")

enum { CRC_BYTES = 4 };
enum {
    EVENT = 1,
    MARK,
    LEASE,
    TIMELINE,
    FIRST,
    LAST,
    UNTIL_MS,
    COMPACT_REVISION,
    WAL,
    LOG_INDEX,
    LINK
};
enum { LINK_FIRST = 1, LINK_CRC };
enum { MARK_REVISION = 1, MARK_TIME_MS, MARK_IS_ARRIVAL };
enum { LEASE_ID = 1, LEASE_TTL, LEASE_FROM, LEASE_TO, LEASE_IS_GRANT };

bool change_of_record(struct bytes key_value, struct change *ret)
{
    struct pb_reader r = pb_reader(key_value);
    struct pb_field f;

    *ret = (struct change){.record = key_value};
    while (pb_next(&r, &f)) {
        if (f.number == PB_KEY_VALUE__KEY && f.type == PB_LENGTH)
            ret->key = f.bytes;
        else if (f.number == PB_KEY_VALUE__VALUE && f.type == PB_LENGTH)
            ret->value_bytes = f.bytes.len;
        else if (f.type != PB_VARINT)
            return false;
        else if (f.number == PB_KEY_VALUE__MOD_REVISION)
            ret->revision = (int64_t)f.value;
        else if (f.number == PB_KEY_VALUE__CREATE_REVISION)
            ret->create_revision = (int64_t)f.value;
        else if (f.number == PB_KEY_VALUE__VERSION)
            ret->version = (int64_t)f.value;
        else if (f.number == PB_KEY_VALUE__LEASE)
            ret->lease = (int64_t)f.value;
    }
    return !r.bad && ret->key.len > 0;
}

bool change_of_event(struct bytes event, struct change *ret)
{
    if (!change_of_record(pb_find_bytes(event, PB_EVENT__KV), ret))
        return false;
    ret->is_delete = pb_find_u64(event, PB_EVENT__TYPE) != 0;
    return ret->revision > 0;
}

uint32_t fingerprint_add(uint32_t sum, const struct change *c)
{
    uint8_t numbers[32];

    wire_store_be64(numbers, (uint64_t)c->create_revision);
    wire_store_be64(numbers + 8, (uint64_t)c->version);
    wire_store_be64(numbers + 16, (uint64_t)c->lease);
    wire_store_be64(numbers + 24, c->value_bytes);
    return crc32c(crc32c(sum, c->key.data, c->key.len), numbers, sizeof(numbers));
}

uint32_t fingerprint_of(uint32_t sum)
{
    return (sum & 0xffff) + 1;
}

void segment_begin(struct buf *out)
{
    buf_append_bytes(out, MAGIC);
}

void segment_put_event(struct buf *out, struct bytes event)
{
    pb_put_message(out, EVENT, event);
}

void segment_put_mark(struct buf *out, const struct time_mark *mark)
{
    CLEANUP(buf_fini) struct buf m = BUF_INIT;

    pb_put_i64(&m, MARK_REVISION, mark->revision);
    pb_put_i64(&m, MARK_TIME_MS, mark->time_ms);
    pb_put_bool(&m, MARK_IS_ARRIVAL, mark->is_arrival);
    pb_put_message(out, MARK, buf_bytes(&m));
}

void segment_put_lease(struct buf *out, const struct lease_ttl *lease)
{
    CLEANUP(buf_fini) struct buf m = BUF_INIT;

    pb_put_i64(&m, LEASE_ID, lease->id);
    pb_put_i64(&m, LEASE_TTL, lease->ttl);
    pb_put_i64(&m, LEASE_FROM, lease->from);
    pb_put_i64(&m, LEASE_TO, lease->to);
    pb_put_bool(&m, LEASE_IS_GRANT, lease->is_grant);
    pb_put_message(out, LEASE, buf_bytes(&m));
}

void segment_put_link(struct buf *out, const struct segment_link *link)
{
    CLEANUP(buf_fini) struct buf m = BUF_INIT;

    if (link->first == 0)
        return;
    pb_put_i64(&m, LINK_FIRST, link->first);
    pb_put_u64(&m, LINK_CRC, link->crc);
    pb_put_message(out, LINK, buf_bytes(&m));
}

void segment_put_lease_index(struct buf *out, uint64_t index)
{
    pb_put_u64(out, LOG_INDEX, index);
}

int segment_end(struct scratch *out, const struct timeline_id *id, uint64_t wal,
                const struct segment_object *s, int64_t compact_revision, struct io_error *e)
{
    uint8_t crc[CRC_BYTES];
    struct bytes content;

    pb_put_bytes(&out->pending, TIMELINE, bytes_str(id->text));
    pb_put_i64(&out->pending, FIRST, s->first);
    pb_put_i64(&out->pending, LAST, s->last);
    pb_put_i64(&out->pending, UNTIL_MS, s->until_ms);
    pb_put_i64(&out->pending, COMPACT_REVISION, compact_revision);
    pb_put_u64(&out->pending, WAL, wal);
    if (scratch_view(out, &content, e) != 0)
        return -1;
    wire_store_be32(crc, crc32c(0, content.data, content.len));
    buf_append(&out->pending, crc, sizeof(crc));
    return 0;
}

struct bytes segment_events_of(struct bytes content)
{
    return bytes_of(content.data + MAGIC.len, content.len - MAGIC.len);
}

bool segment_next_event(struct pb_reader *r, struct bytes *ret_event, struct change *ret)
{
    struct pb_reader ahead = *r;
    struct pb_field f;

    if (!pb_next(&ahead, &f) || f.number != EVENT || f.type != PB_LENGTH ||
        !change_of_event(f.bytes, ret))
        return false;
    *r = ahead;
    *ret_event = f.bytes;
    return true;
}

uint32_t segment_crc(struct bytes events, int64_t first, int64_t last)
{
    uint32_t crc = 0;
    struct pb_reader r = pb_reader(events);
    struct bytes event;
    struct change c;

    while (segment_next_event(&r, &event, &c) && c.revision <= last)
        if (c.revision >= first)
            crc = crc32c(crc, event.data, event.len);
    return crc;
}

static struct lease_ttl parse_lease(struct bytes m)
{
    return (struct lease_ttl){.id = (int64_t)pb_find_u64(m, LEASE_ID),
                              .ttl = (int64_t)pb_find_u64(m, LEASE_TTL),
                              .from = (int64_t)pb_find_u64(m, LEASE_FROM),
                              .to = (int64_t)pb_find_u64(m, LEASE_TO),
                              .is_grant = pb_find_u64(m, LEASE_IS_GRANT) != 0};
}

/* Whether the rest is well-formed, and its marks end at the last revision. */
static bool parse_lists(struct pb_reader r, const struct segment_object *s, struct segment *ret)
{
    int64_t marked = s->first - 1;
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == EVENT)
            return false;
        if (f.number == LEASE && f.type == PB_LENGTH)
            APPEND(ret->leases, ret->lease_count) = parse_lease(f.bytes);
        if (f.number == LINK && f.type == PB_LENGTH && ret->link_count < ARRAY_LEN(ret->links))
            ret->links[ret->link_count++] =
                (struct segment_link){(int64_t)pb_find_u64(f.bytes, LINK_FIRST),
                                      (uint32_t)pb_find_u64(f.bytes, LINK_CRC)};
        if (f.number == MARK && f.type == PB_LENGTH) {
            struct time_mark mark = {(int64_t)pb_find_u64(f.bytes, MARK_REVISION),
                                     (int64_t)pb_find_u64(f.bytes, MARK_TIME_MS),
                                     pb_find_u64(f.bytes, MARK_IS_ARRIVAL) != 0};

            if (mark.revision <= marked)
                return false;
            marked = mark.revision;
            APPEND(ret->marks, ret->mark_count) = mark;
        }
    }
    return !r.bad && marked == s->last;
}

int segment_unframe(struct bytes content, struct bytes magic, const char *kind, struct bytes *ret,
                    struct io_error *e)
{
    if (!bytes_has_prefix(content, magic) || content.len < magic.len + CRC_BYTES)
        return io_fail(e, IO_CORRUPT, "it is not a %s", kind);
    content.len -= CRC_BYTES;
    if (crc32c(0, content.data, content.len) != wire_load_be32(content.data + content.len))
        return io_fail(e, IO_CORRUPT, "checksum mismatch");
    *ret = bytes_of(content.data + magic.len, content.len - magic.len);
    return 0;
}

int segment_parse(struct bytes content, const struct timeline *t, const struct segment_object *s,
                  struct segment *ret, struct io_error *e)
{
    struct bytes body = {0}, event, rest;
    struct change c;
    struct pb_reader r;
    int64_t revision = s->first - 1;
    uint64_t wal;

    *ret = (struct segment){0};
    if (segment_unframe(content, MAGIC, "segment", &body, e) != 0)
        return -1;
    if (!bytes_eq(pb_find_bytes(body, TIMELINE), bytes_str(t->id.text)))
        return io_fail(e, IO_CORRUPT, "it belongs to another cluster or timeline");
    r = pb_reader(body);
    /* An event that is out of order stays in `r`, where parse_lists refuses it. */
    for (struct pb_reader ahead = r; segment_next_event(&ahead, &event, &c); r = ahead) {
        if (c.revision != revision + 1 && (c.revision != revision || revision < s->first))
            break;
        revision = c.revision;
    }
    ret->events = bytes_of(body.data, (size_t)(r.pos - body.data));
    rest = bytes_of(r.pos, body.len - ret->events.len);
    wal = pb_find_u64(rest, WAL);
    if (wal != 0 && t->wal_count > 0 && !timeline_has_wal(t, wal))
        return io_fail(e, IO_CORRUPT,
                       "it belongs to another cluster with the same ID, since %s does not exist",
                       name_of_wal(&t->id, wal).text);
    if ((int64_t)pb_find_u64(rest, FIRST) != s->first ||
        (int64_t)pb_find_u64(rest, LAST) != s->last ||
        (int64_t)pb_find_u64(rest, UNTIL_MS) != s->until_ms)
        return io_fail(e, IO_CORRUPT,
                       "it was renamed: it is the segment of revisions %" PRIu64 " to %" PRIu64,
                       pb_find_u64(rest, FIRST), pb_find_u64(rest, LAST));
    if (revision != s->last || !parse_lists(r, s, ret))
        return io_fail(e, IO_CORRUPT, "it is malformed after revision %" PRId64, revision);
    ret->compact_revision = (int64_t)pb_find_u64(rest, COMPACT_REVISION);
    ret->lease_index = pb_find_u64(rest, LOG_INDEX);
    return 0;
}

void segment_fini(struct segment *s)
{
    free(TAKE(s->marks));
    free(TAKE(s->leases));
}
