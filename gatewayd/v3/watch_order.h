/*
 * Makes the requests of one Watch stream take effect in order, as etcd's recvLoop does.
 *
 * stored handles requests and responds in the order in which it gets them, so most of them are
 * pipelined. But a watcher gets its ID, or is refused as a duplicate, only with stored's response.
 * A progress request therefore waits for the responses to all earlier creations, and a cancel request
 * for those that could get its ID. Every later request waits behind it.
 *
 * A waiting creation is a held watcher, so the limit on watchers covers it.
 */
#ifndef CONCLAVE_GATEWAYD_V3_WATCH_ORDER_H
#define CONCLAVE_GATEWAYD_V3_WATCH_ORDER_H

#include <stdbool.h>
#include <stdint.h>
#include "gatewayd/backend/watches.h"
#include "lib/util/buf.h"

/* Of waiting requests: enough to cancel as many watchers as there can be. */
enum { WATCH_ORDER_BYTES_MAX = 16 << 20 };

struct watch_ids;

/* The owner sets the first two fields, which are borrowed, and zeroes the others. */
struct watch_order {
    struct watches_stream *stream;
    const struct watch_ids *ids;
    struct watcher *first_asked; /* It and all later ones await stored's response. Read only. */
    struct watcher *first_held;
    int64_t next_id;
    struct buf waiting; /* requests, of which the first `taken_bytes` are done */
    size_t taken_bytes;
};

void watch_order_fini(struct watch_order *o);

/* These return NULL or false if there are too many. The caller sets the new watcher's watch_id. */
struct watcher *watch_order_create(struct watch_order *o, struct watches_create_args args);
bool watch_order_cancel(struct watch_order *o, int64_t watch_id);
bool watch_order_progress(struct watch_order *o);

/* For watches_ops.created. */
void watch_order_answered(struct watch_order *o, struct watcher *w);
/* Returns the ID for an accepted watcher whose client has named none. */
int64_t watch_order_take_id(struct watch_order *o);
/* For watches_ops.flush: passes on the requests that need not wait any longer. */
void watch_order_resume(struct watch_order *o);

#endif
