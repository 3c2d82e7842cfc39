/* A leader knows when it commits. A follower knows it only while it keeps up with the leader. */
#include "raftd/keyspace/commit_time.h"

/* After a longer silence, messages may come from a buffer. They count after as long again. */
enum { SILENCE_MS = 1000 };

static void advance(struct commit_bound *b, uint64_t sent_index)
{
    if (b->next_ms == 0 || sent_index < b->next_index)
        return;
    b->ms = b->next_ms;
    b->next_ms = 0;
}

/* The entries above `index` were not committed before now. */
static void note(struct commit_bound *b, const struct commit_time_state *s, uint64_t index)
{
    advance(b, s->sent_index);
    if (b->next_ms != 0)
        return;
    b->next_index = index;
    b->next_ms = s->now_ms;
}

void commit_time_follow(struct commit_time *c, const struct commit_time_state *s,
                        uint64_t leader_commit_index)
{
    /* A heartbeat hides how far the leader is ahead, so the earlier ones have proved nothing. */
    bool is_behind = leader_commit_index > s->last_index;

    if (is_behind)
        c->followed = (struct commit_bound){0};
    if (is_behind || c->heard_ms == 0 || s->now_ms - c->heard_ms > SILENCE_MS)
        c->steady_since_ms = s->now_ms;
    c->heard_ms = s->now_ms;
    if (s->now_ms - c->steady_since_ms >= SILENCE_MS)
        note(&c->followed, s, s->commit_index);
}

void commit_time_lead(struct commit_time *c, const struct commit_time_state *s)
{
    if (c->led_term != s->term) {
        c->led = (struct commit_bound){0};
        c->led_term = s->term;
        c->led_commit_index = 0;
    }
    note(&c->led, s, c->led_commit_index);
    c->led_commit_index = s->commit_index;
}

uint64_t commit_time_bound_ms(struct commit_time *c, uint64_t sent_index, uint64_t entry_term)
{
    /* An entry of another term may have been committed by another leader. */
    struct commit_bound *b = entry_term == c->led_term ? &c->led : &c->followed;

    advance(b, sent_index);
    return b->ms;
}
