/*
 * Early compaction keeps the usage between 60% and 75% of the quota, below the warning at 80%.
 * Where the live data is too large for that, history moves between a quarter and a half of the
 * space that the live data leaves. Each compaction walks the whole index, so it has to free a fair
 * share of that space.
 */
#include "stored/upkeep/quota_policy.h"

#include "lib/util/macros.h"

enum {
    TARGET_PERCENT = 60,
    LEADER_PERCENT = 75,
    FOLLOWER_PERCENT = 79,
    ROOM_PERCENT = 10,
    WORTHWHILE_PERCENT = 1,
};

static uint64_t percent_of(uint64_t bytes, unsigned int percent)
{
    return bytes / 100 * percent + bytes % 100 * percent / 100;
}

bool quota_exceeds_percent(const struct quota_usage *u, unsigned int percent)
{
    return u->quota != 0 && u->used > percent_of(u->quota, percent);
}

uint64_t quota_room_bytes(const struct quota_usage *u)
{
    return percent_of(u->quota, ROOM_PERCENT);
}

bool quota_has_room(const struct quota_usage *u)
{
    return u->quota == 0 || u->used <= u->quota - quota_room_bytes(u);
}

bool quota_compaction_helps(const struct quota_usage *u, uint64_t free_bytes)
{
    return u->used > u->live && u->live < u->quota &&
           u->quota - u->live >= MAX(free_bytes, percent_of(u->quota, WORTHWHILE_PERCENT));
}

uint64_t quota_bytes_to_compact(const struct quota_usage *u, uint64_t free_bytes, bool is_leader)
{
    uint64_t space, trigger, target;

    if (!quota_compaction_helps(u, 0))
        return 0;
    space = u->quota - u->live;
    trigger = MAX(percent_of(u->quota, is_leader ? LEADER_PERCENT : FOLLOWER_PERCENT),
                  u->live + percent_of(space, is_leader ? 50 : 60));
    target = MAX(percent_of(u->quota, TARGET_PERCENT), u->live + space / 4);
    if (quota_compaction_helps(u, free_bytes)) {
        trigger = MIN(trigger, u->quota - free_bytes);
        target = MIN(target, u->quota - free_bytes);
    }
    return u->used > trigger ? u->used - target : 0;
}
