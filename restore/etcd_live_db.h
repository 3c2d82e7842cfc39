/*
 * Consistent reads of the database of a running etcd, from its file alone.
 *
 * bbolt overwrites no page of the newest transaction before it has committed the next one. So pages
 * that were read while both meta pages stayed the same belong to one transaction. That suffices for
 * a *view*: the small buckets, and the path to the newest revision.
 *
 * The other pages of the bucket "key" hold older revisions. etcd only appends to that bucket, so
 * they never change, except by a compaction, which etcd records before it deletes anything. The
 * file, copied at leisure and overlaid with a view, is therefore the database as of that view if no
 * compaction ran meanwhile. Defragmentation and a leader's snapshot replace the file, and leave an
 * open one as it is.
 *
 * The functions return 0, -EAGAIN if another attempt may succeed, or another negative errno.
 */
#ifndef CONCLAVE_RESTORE_ETCD_LIVE_DB_H
#define CONCLAVE_RESTORE_ETCD_LIVE_DB_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/bbolt/bbolt.h"
#include "lib/util/buf.h"

struct etcd_view {
    struct bbolt db; /* The bucket "key" must not be read. */
    uint64_t index;  /* consistent_index */
    int64_t revision;
    uint64_t lease_count, auth_revision;
    /* Private. */
    int64_t scheduled, finished; /* compactions */
    uint8_t *map;
    int fd; /* of etcd_view_take, if has_fd */
    bool has_fd;
    size_t map_bytes;
    uint64_t pages_left;
    struct buf runs; /* struct bytes: what was read into the map */
};

/* Begin with zeros, and call etcd_view_fini whatever the result. */
int etcd_view_take(struct etcd_view *view, const char *path);
void etcd_view_fini(struct etcd_view *view);
/* For a revision up to the view's: 1 if it has no deletion at that place, or 0 if it has one or is
 * compacted. This reads older pages, so a compaction since the view can cause -EAGAIN. */
int etcd_view_lacks_deletion(struct etcd_view *view, int64_t main, int64_t sub);

/* Replaces the file `to`, and does not sync it. -EBUSY: etcd has compacted meanwhile, or still does. */
int etcd_live_db_copy(const char *path, const char *to);

#endif
