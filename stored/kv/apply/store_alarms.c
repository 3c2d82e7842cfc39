#include "stored/kv/apply/store_alarms.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/proto/freeze.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/kv/kv_internal.h"

void store_alarms_fini(struct store_alarms *a)
{
    free(a->list);
    *a = (struct store_alarms){0};
}

bool store_alarms_is_active(const struct store_alarms *a, uint32_t type)
{
    for (size_t i = 0; i < a->count; i++)
        if (a->list[i].type == type)
            return true;
    return false;
}

static bool is_below(struct store_alarm a, struct store_alarm b)
{
    return a.member_id != b.member_id ? a.member_id < b.member_id : a.type < b.type;
}

static size_t position(const struct store_alarms *a, struct store_alarm alarm)
{
    size_t i = 0;

    while (i < a->count && is_below(a->list[i], alarm))
        i++;
    return i;
}

static bool is_at(const struct store_alarms *a, size_t i, struct store_alarm alarm)
{
    return i < a->count && a->list[i].member_id == alarm.member_id && a->list[i].type == alarm.type;
}

bool store_alarms_has(const struct store_alarms *a, struct store_alarm alarm)
{
    return is_at(a, position(a, alarm), alarm);
}

bool store_alarms_add(struct store_alarms *a, struct store_alarm alarm)
{
    size_t i = position(a, alarm);

    if (is_at(a, i, alarm))
        return false;
    a->list = xreallocarray(a->list, a->count + 1, sizeof(a->list[0]));
    memmove(&a->list[i + 1], &a->list[i], (a->count - i) * sizeof(a->list[0]));
    a->list[i] = alarm;
    a->count++;
    return true;
}

bool store_alarms_remove(struct store_alarms *a, struct store_alarm alarm)
{
    size_t i = position(a, alarm);

    if (!is_at(a, i, alarm))
        return false;
    a->count--;
    memmove(&a->list[i], &a->list[i + 1], (a->count - i) * sizeof(a->list[0]));
    return true;
}

static void encode(struct store_alarm alarm, struct buf *b)
{
    wire_put_u64(b, alarm.member_id);
    wire_put_u32(b, alarm.type);
}

void store_alarms_encode(const struct store_alarms *a, struct buf *b)
{
    for (size_t i = 0; i < a->count; i++)
        encode(a->list[i], b);
}

void store_alarms_encode_raised(const struct store_alarms *a, struct buf *b)
{
    for (size_t i = 0; i < a->count; i++)
        if (!freeze_is_row(a->list[i].type))
            encode(a->list[i], b);
}

/* The list is as long as its sender says, so none is looked for where it goes: it comes last, or the
 * list is not one that store_alarms_encode made. */
int store_alarms_decode(struct store_alarms *a, struct bytes list)
{
    enum { ALARM_BYTES = 12 };
    struct wire_reader r = wire_reader(list);
    struct store_alarms read = {
        .list = xreallocarray(NULL, list.len / ALARM_BYTES + 1, sizeof(read.list[0]))};

    while (r.pos < r.end && !r.bad) {
        struct store_alarm alarm = {.member_id = wire_get_u64(&r)};

        alarm.type = wire_get_u32(&r);
        if (r.bad || (read.count > 0 && !is_below(read.list[read.count - 1], alarm)))
            r.bad = true;
        else
            read.list[read.count++] = alarm;
    }
    if (r.bad) {
        store_alarms_fini(&read);
        return -EBADMSG;
    }
    store_alarms_fini(a);
    *a = read;
    return 0;
}

void store_alarms_put_list(const struct store_alarms *a, uint32_t type, struct buf *b)
{
    for (size_t i = 0; i < a->count; i++) {
        if (type == STORE_ALARM_NONE ? freeze_is_row(a->list[i].type) : a->list[i].type != type)
            continue;

        size_t at = kv_pb_begin(b, PB_ALARM_RESPONSE__ALARMS);

        pb_put_u64(b, PB_ALARM_MEMBER__MEMBER_ID, a->list[i].member_id);
        pb_put_u64(b, PB_ALARM_MEMBER__ALARM, a->list[i].type);
        kv_pb_end(b, at);
    }
}
