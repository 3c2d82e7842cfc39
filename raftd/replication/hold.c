/* See hold.h. */
#include "raftd/replication/hold.h"

#include "lib/util/macros.h"

enum {
    /* This leaves room for the next segments, and stays clear of the 128 MiB at which proxies avoid
     * a member. */
    FREE_BYTES_MIN = 256 << 20,
    /* With a keyspace of at least this size, a log of up to a quarter of it is cheaper than a snapshot. */
    LARGE_KEYSPACE_BYTES = 256 << 20,
};

/* The room shrinks as anything else grows, but deleting segments takes time. So the keyspace, whose
 * merges write before they delete, has a reserve, and a quarter of the rest is left to others. */
static uint64_t spare_bytes(const struct hold_space *s)
{
    uint64_t reserve = FREE_BYTES_MIN + (s->is_shared ? s->keyspace_bytes / 4 : 0);
    uint64_t available = s->free_bytes + s->wal_bytes;

    return (available - MIN(available, reserve)) / 4 * 3;
}

uint64_t hold_room_bytes(const struct hold_space *s)
{
    return MAX(spare_bytes(s), s->usual_bytes);
}

uint64_t hold_absent_bytes(const struct hold_space *s)
{
    return s->keyspace_bytes >= LARGE_KEYSPACE_BYTES ? MIN(s->keyspace_bytes / 4, spare_bytes(s))
                                                     : 0;
}

bool hold_is_possible(const struct hold_log *log, uint64_t index)
{
    return index + 1 >= MAX(log->first_index, log->room_index);
}

static void follow(struct hold *h, const struct hold_log *log, const struct hold_member *m)
{
    bool is_new = h->progress_ms == 0;
    bool is_behind = m->is_receiving || m->match_index < log->usual_index;
    bool advances = m->is_receiving || (!is_new && m->needed_index > h->needed_index);

    if (is_new || advances || !is_behind)
        h->progress_ms = log->now_ms;
    if (m->responds || m->is_receiving)
        h->responded_ms = log->now_ms;
    h->is_recovering = is_behind && (h->is_recovering || advances);
    h->needed_index = m->needed_index;
}

uint64_t hold_update(struct hold *h, const struct hold_log *log, const struct hold_member *m)
{
    uint64_t load_ms = log->keyspace_bytes / HOLD_LOAD_BYTES_PER_MS;

    follow(h, log, m);
    h->is_awaited = hold_is_possible(log, m->needed_index) &&
                    log->now_ms - h->progress_ms < HOLD_STALL_MS + load_ms &&
                    (m->responds || (h->is_recovering &&
                                     log->now_ms - h->responded_ms < HOLD_ABSENCE_MS + load_ms));
    if (h->is_awaited)
        return m->needed_index;
    if (m->match_index == 0) /* A new leader does not know what an absent member has. */
        return log->absent_index;
    return m->needed_index + 1 >= MAX(log->first_index, log->absent_index) ? m->needed_index
                                                                           : HOLD_NONE;
}
