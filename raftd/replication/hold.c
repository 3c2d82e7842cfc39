/* See hold.h. */
#include "raftd/replication/hold.h"

#include "lib/util/macros.h"

enum {
    /* This leaves room for the next segments, and stays clear of the 128 MiB at which proxies avoid
     * a member. */
    FREE_BYTES_MIN = 256 << 20,
    /* Below this, the WAL gets no more than it cannot do without, even if it has its usual size. */
    LAST_BYTES = 128 << 20,
    LAST_BACKLOG_BYTES = 16 << 20, /* more than a member that keeps up has yet to apply */
    /* With a keyspace of at least this size, a log of up to a quarter of it is cheaper than a snapshot. */
    LARGE_KEYSPACE_BYTES = 256 << 20,
    /* A log of several times the keyspace's size takes longer than a snapshot, and a voter that is so
     * far behind stops all commits if another fails. The minimum lets a small store ride out a burst. */
    BACKLOG_KEYSPACES = 4,
};
static const uint64_t BACKLOG_BYTES_MIN = UINT64_C(2) << 30;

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
    uint64_t available = s->free_bytes + s->wal_bytes;

    return MAX(spare_bytes(s),
               MIN(s->usual_bytes, available - MIN(available, (uint64_t)LAST_BYTES)));
}

uint64_t hold_absent_bytes(const struct hold_space *s)
{
    return s->keyspace_bytes >= LARGE_KEYSPACE_BYTES ? MIN(s->keyspace_bytes / 4, spare_bytes(s))
                                                     : 0;
}

bool hold_may_be_full(const struct hold_backlog *b, uint64_t usual_bytes)
{
    return b->undurable_bytes > usual_bytes || b->unapplied_bytes > LAST_BACKLOG_BYTES;
}

/* As in spare_bytes, a quarter is left, here for what stored makes of the entries. A copy that cannot
 * fit gets no reserve, because that would only take the member out of the quorum sooner. */
bool hold_is_full(const struct hold_space *s, const struct hold_backlog *b)
{
    bool is_large = b->undurable_bytes > s->usual_bytes;
    uint64_t copy_bytes = s->is_shared && b->copy_bytes <= s->free_bytes ? b->copy_bytes : 0;

    if (b->copy_is_ahead)
        return is_large && s->free_bytes < FREE_BYTES_MIN;
    return hold_may_be_full(b, s->usual_bytes) &&
           s->free_bytes <
               copy_bytes + (is_large ? FREE_BYTES_MIN + b->undurable_bytes / 3 : LAST_BYTES);
}

uint64_t hold_backlog_bytes_max(uint64_t keyspace_bytes)
{
    return MAX(BACKLOG_BYTES_MIN, BACKLOG_KEYSPACES * keyspace_bytes);
}

bool hold_is_possible(const struct hold_log *log, uint64_t index)
{
    return index + 1 >= MAX(log->first_index, log->room_index);
}

uint64_t hold_nearest(const struct hold_log *log, uint64_t index)
{
    return hold_is_possible(log, index) ? index : MAX(log->first_index, log->room_index) - 1;
}

void hold_inherit(struct hold *h, const struct hold_log *log, uint64_t index)
{
    *h = (struct hold){
        .progress_ms = log->now_ms, .responded_ms = log->now_ms, .is_recovering = true};
    h->needed_index = h->start_index = hold_nearest(log, index);
    h->excused_bytes = UINT64_MAX;
}

void hold_note_repair(struct hold *h, const struct hold_log *log)
{
    h->progress_ms = log->now_ms;
}

/* What is written during a transfer and its activation says nothing about the member's speed. */
static void follow_start(struct hold *h, const struct hold_member *m)
{
    if (m->is_receiving) {
        h->start_index = m->needed_index;
        h->excused_bytes = UINT64_MAX;
    } else if (m->match_index >= h->start_index) {
        h->start_index = 0;
        h->excused_bytes = MIN(h->excused_bytes, m->backlog_bytes);
    }
}

static void follow(struct hold *h, const struct hold_log *log, const struct hold_member *m)
{
    uint64_t index = m->match_index == 0 && h->start_index != 0 ? h->start_index : m->needed_index;
    uint64_t lost_bytes = m->backlog_bytes - MIN(m->backlog_bytes, h->excused_bytes);
    bool is_new = h->progress_ms == 0;
    bool is_behind = h->start_index != 0 || m->match_index < log->usual_index;
    bool advances = m->is_receiving || (!is_new && index > h->needed_index);

    if (is_new || advances || !is_behind)
        h->progress_ms = log->now_ms;
    if (m->responds || m->is_receiving)
        h->responded_ms = log->now_ms;
    h->is_recovering = is_behind && (h->is_recovering || advances);
    h->is_too_far = is_behind && lost_bytes > hold_backlog_bytes_max(log->keyspace_bytes);
    h->needed_index = index;
}

uint64_t hold_update(struct hold *h, const struct hold_log *log, const struct hold_member *m)
{
    uint64_t load_ms = log->keyspace_bytes / HOLD_LOAD_BYTES_PER_MS;

    follow_start(h, m);
    follow(h, log, m);
    h->is_awaited = hold_is_possible(log, h->needed_index) && !h->is_too_far &&
                    log->now_ms - h->progress_ms < HOLD_STALL_MS + load_ms &&
                    (m->responds || (h->is_recovering &&
                                     log->now_ms - h->responded_ms < HOLD_ABSENCE_MS + load_ms));
    if (h->is_awaited)
        return h->needed_index;
    if (m->match_index == 0) /* A new leader does not know what an absent member has. */
        return log->absent_index;
    return h->needed_index + 1 >= MAX(log->first_index, log->absent_index) ? h->needed_index
                                                                           : HOLD_NONE;
}
