/*
 * Equal watches of different clients share one watch at a member.
 *
 * Every watch begins on its client's own feed, where a member checks it and where it catches up at its
 * client's pace. From there it may join its group, whose watch is always at the current revision and
 * waits for nobody. A subscriber that cannot take a response leaves with its position.
 *
 * Only callers without credentials share. A watch outlives its token, but could not move to another
 * feed with an expired one.
 */
#ifndef CONCLAVE_PROXYD_WATCH_GROUPS_H
#define CONCLAVE_PROXYD_WATCH_GROUPS_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "lib/util/containers/list.h"
#include "proxyd/streams/watch_feed.h"

struct shared_bytes;
struct subscriber;
struct watch_group;
struct watch_groups;

/* A callback may call subscriber_fini, for any subscriber. */
struct subscriber_ops {
    bool (*is_full)(struct subscriber *s);
    /* `body` is what watch_response_body returns for this subscriber. */
    void (*response)(struct subscriber *s, const struct watch_response *r,
                     struct shared_bytes *body);
    /* It has left the group, and its owner continues the watch from s->at. */
    void (*left)(struct subscriber *s);
    /* As in struct feed_watch_ops. */
    void (*canceled)(struct subscriber *s, const struct watch_response *r);
    void (*failed)(struct subscriber *s, int code, struct bytes text);
};

/* Embedded and zeroed by its owner, who may read `at` and `has_joined`. */
struct subscriber {
    const struct subscriber_ops *ops;
    struct watch_group *group;
    struct list link; /* while it has joined */
    struct watch_position at;
    uint32_t client;
    bool has_joined, is_leaving;
};

struct watch_groups *watch_groups_new(struct proxyd *p);
void watch_groups_free(struct watch_groups *gs);          /* without subscribers; accepts NULL */
size_t *watch_groups_feed_count(struct watch_groups *gs); /* for struct watch_feed_args */

/* Makes the watch known as a candidate. A group has a watch of its own once there are two. */
void subscriber_init(struct subscriber *s, struct watch_groups *gs, struct bytes spec,
                     const struct caller *caller, const struct subscriber_ops *ops);
void subscriber_fini(struct subscriber *s); /* accepts a zeroed one */
/* Returns true if the group delivers all events from `at` on. Does not call back. */
bool subscriber_join(struct subscriber *s, const struct watch_position *at);
/* `left` follows when the position is up to date, so that a compaction has not passed it. */
void subscriber_leave_soon(struct subscriber *s);

#endif
