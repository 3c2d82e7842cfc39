/*
 * Watches at the members, shared: clients that ask for the same in the name of the same user have one watch
 * between them. When its member goes, it goes on at another one from the revision after the last it knows
 * of, so that nobody misses an event, sees one twice, or hears of it at all.
 */
#ifndef CONCLAVE_PROXYD_WATCH_GROUPS_H
#define CONCLAVE_PROXYD_WATCH_GROUPS_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "lib/util/list.h"

struct caller;
struct proxyd;
struct shared_bytes;
struct watch_group;
struct watcher;

struct watcher_ops {
    /* It stands: events after `revision` follow. header: a ResponseHeader. */
    void (*created)(struct watcher *w, struct bytes header, int64_t revision);
    /* A WatchResponse without its watch_id. */
    void (*response)(struct watcher *w, struct shared_bytes *response);
    /* The same, and the member has ended the watch: it is in no group any more. */
    void (*canceled)(struct watcher *w, struct bytes response);
    /* What watcher_ask_progress asked for. */
    void (*progress)(struct watcher *w, struct bytes header, int64_t revision);
    /* The whole stream is over for its client, with a gRPC status. */
    void (*failed)(struct watcher *w, int code, struct bytes message);
};

/* One watch of one client; embedded and zeroed by its owner. */
struct watcher {
    const struct watcher_ops *ops;
    struct list link; /* in its group */
    struct watch_group *group;
    int64_t start;       /* events before are not for it; 0: whatever comes once it stands */
    uint64_t after;      /* stands with the answer to this question of what now is; 0: to none */
    uint64_t asked;      /* likewise, for watcher_ask_progress; 0: not asked */
    bool stands;         /* created was called */
    bool wants_progress; /* also without events, every now and then */
};

struct watch_groups;
struct watch_groups *watch_groups_new(struct proxyd *p);
void watch_groups_free(struct watch_groups *gs); /* nobody is in any; NULL is fine */

/* create: a WatchCreateRequest. */
void watcher_join(struct watch_groups *gs, struct watcher *w, struct bytes create,
                  const struct caller *who);
void watcher_leave(struct watcher *w); /* harmless when it is in none */
struct bytes
watch_groups_header(const struct watch_groups *gs); /* the newest ResponseHeader of all */
void watcher_ask_progress(struct watcher *w);

#endif
