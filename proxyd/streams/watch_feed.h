/*
 * A feed: any number of watches on one Watch stream to a member, in the name of one caller.
 *
 * Each watch is a cursor. When the member is lost, the feed creates its watches again at another one,
 * and their owners see no gap, no duplicate and no second `created`. A watch that cannot continue
 * always ends with `canceled` or `failed`.
 *
 * No function here calls back before it returns. A callback may add and cancel watches of any feed,
 * but must not free the feed that calls it.
 */
#ifndef CONCLAVE_PROXYD_WATCH_FEED_H
#define CONCLAVE_PROXYD_WATCH_FEED_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct caller;
struct feed_watch;
struct proxyd;
struct watch_feed;
struct watch_response;

/* All that is needed to continue a watch on any feed. */
struct watch_position {
    int64_t start; /* as requested; 0: the current revision */
    int64_t next;  /* every event before it has been delivered */
    int64_t seen;  /* the cluster has reached this revision; only a restore takes it back */
    uint64_t cluster_id, epoch; /* of the cluster whose revisions these are (members.h) */
    bool is_created;
};

/* Whether a progress notification for `revision` would not take the watch's client backwards. */
static inline bool watch_position_allows(const struct watch_position *at, int64_t revision)
{
    return revision >= at->start && revision >= at->next - 1;
}

struct feed_watch_ops {
    /* Once, unless the watch was added as created. Calls come in the order of watch_feed_add. */
    void (*created)(void *user, const struct watch_response *r);
    /* Events, or a periodic progress notification. The position is still the one before `r`, and
     * events before it must be skipped. The fragments of a response come without a pause. */
    void (*response)(void *user, const struct watch_response *r);
    /* The position has been confirmed or has moved. May be NULL. */
    void (*advanced)(void *user);
    /* After these two the watch is gone. `canceled` before `created` is a refusal. */
    void (*canceled)(void *user, const struct watch_response *r);
    void (*failed)(void *user, int code, struct bytes text);
};

struct watch_feed_args {
    struct proxyd *p;
    const struct caller *caller; /* borrowed */
    size_t *feed_count;          /* shared by all feeds, which poll less often if they are many */
    bool is_own;                 /* The watches are steps of the proxy, which a ticket permits. */
    /* These may be NULL. While is_paused, the member may send at most one flow-control window. */
    bool (*is_paused)(void *user);
    void (*progress)(void *user, const struct watch_response *r); /* covers all live watches */
    void (*lost)(void *user);                                     /* the member */
    void *user;
};
struct watch_feed *watch_feed_new(const struct watch_feed_args *args);
void watch_feed_free(struct watch_feed *f); /* with its watches; accepts NULL */

/* `spec` is what watch_create_read returns; it is copied. */
struct feed_watch *watch_feed_add(struct watch_feed *f, struct bytes spec,
                                  const struct watch_position *at, const struct feed_watch_ops *ops,
                                  void *user);
void feed_watch_cancel(struct feed_watch *w); /* accepts NULL */
const struct watch_position *feed_watch_position(const struct feed_watch *w);
bool feed_watch_is_live(const struct feed_watch *w); /* a member serves it now */

/* A member ignores this request while a watch is catching up, so the caller must repeat it. */
void watch_feed_request_progress(struct watch_feed *f);
/* is_paused may have become false. */
void watch_feed_resume(struct watch_feed *f);

#endif
