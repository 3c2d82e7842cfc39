/*
 * The events of a range from a past revision on, each once and in order, across failures of members.
 * Unlike lib/client/ctl_watch.h it can tell when it has caught up, and it does not hold a whole
 * revision in memory.
 */
#ifndef CONCLAVE_CTL_EVENT_READER_H
#define CONCLAVE_CTL_EVENT_READER_H

#include "ctl/requests/key_range.h"

struct event_reader;

/* The callbacks run whenever the loop turns, and must not turn it themselves. */
struct event_reader_args {
    struct key_range range;
    int64_t revision; /* the first one */
    bool only_deletions;
    /* Asks for large revisions in fragments, which costs etcd quadratic time. */
    bool in_fragments;
    /* A deletion has its key's lease and version, or 0 for both if they were compacted. The server
     * then also sends the previous values. */
    bool with_leases;
    bool (*on_event)(void *user, bool is_deletion, const struct key_value *kv); /* false: stop */
    /* Events before this revision are lost, and the reader continues there. */
    void (*on_compacted)(void *user, int64_t compact_revision);
    void *user;
};

struct event_reader *event_reader_new(struct ctl *c, const struct event_reader_args *args);
void event_reader_free(struct event_reader *r);

/* Turns the loop until all events up to `revision` are delivered or on_event has stopped the reader.
 * Returns NULL, or an error text that lives as long as the reader. */
const char *event_reader_reach(struct event_reader *r, int64_t revision);
/* Whether the stream that event_reader_reach last used is still open. */
bool event_reader_is_following(const struct event_reader *r);

#endif
