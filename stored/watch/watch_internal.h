/* Shared by watch.c (watchers, streams, cohorts), watch_dispatch.c (new events),
 * watch_history.c (old ones) and watch_reader.c (those on the disk). */
#ifndef CONCLAVE_STORED_WATCH_INTERNAL_H
#define CONCLAVE_STORED_WATCH_INTERNAL_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/etcd/fields.h"
#include "lib/flow/credit.h"
#include "lib/flow/round_robin.h"
#include "lib/proto/watch.h"
#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "lib/wire/pb.h"
#include "stored/kv/kv.h"
#include "stored/kv/read/kv_load.h"
#include "stored/watch/watch.h"
#include "stored/watch/watch_log.h"
#include "stored/watch/watch_ranges.h"

enum { WATCH_GROUP_FLAGS = PROTO_WATCH_NO_PUT | PROTO_WATCH_NO_DELETE | PROTO_WATCH_PREV_KV };

/* Everybody who watches a range with the same flags. */
struct watch_group {
    struct watch_group *next; /* of the same range */
    struct watch_range *range;
    uint8_t flags;
    uint32_t number;
    size_t cohort_count; /* at the head and behind */
    struct list heads;   /* struct watch_cohort.node of those at the head */
    /* dispatch: places in the table of events */
    struct list touched_node;
    uint32_t *hits;
    size_t hit_count, hit_cap;
    size_t hit_bytes;
    bool misses_prev; /* A previous value is on the disk, so its cohorts fall behind. */
};

/* Clients take turns at the history, and so do the streams of a client. */
struct watch_client {
    uint32_t id;
    size_t stream_count;
    struct rr_queue runnable; /* struct watch_stream.node; it may have a place although empty */
};

struct watch_stream {
    uint32_t number;
    struct watch_client *client;
    struct list cohorts;  /* all: struct watch_cohort.stream_node */
    struct list behind;   /* struct watch_cohort.node; the front is served next */
    struct list node;     /* in client.runnable or hub.waiting, if one is behind and has credit */
    struct buf identity;  /* of its last watcher that had one */
    struct credit credit; /* in proto_watch_units */
    uint64_t progress_ms; /* of the last acknowledgement, or when something was sent first */
    uint32_t reader_count;
    uint32_t skipped_count; /* readers that were found waiting, in a row */
    bool owes_progress;     /* The client has asked while a previous value was being read. */
};

/* What jobs read from the engine for a cohort that is behind. */
struct watch_reader {
    struct list node; /* in hub.readers */
    struct watch_cohort *cohort;
    struct kv_loads loads;
    struct kv_log_piece *piece;
};

/* Watchers of one group and stream with the same place. */
struct watch_cohort {
    struct list node; /* in group.heads or stream.behind */
    struct list stream_node;
    struct watch_group *group;
    struct watch_stream *stream;
    bool at_head;
    bool joined;    /* at the head and in hub.heads: its `next` is hub.head + 1 */
    bool part_open; /* a revision was sent in part */
    /* In hub.missed if it is behind only for a previous value. It then gets those that it would have
     * got at the head, even if they are compacted meanwhile. */
    struct list missed_node;
    struct watch_reader *reader; /* NULL: it needs nothing from the disk */
    uint8_t narrow_slices;       /* until the next long walk of the index (watch_history.c) */
    int64_t next;                /* at the head and not joined: nothing below it is wanted */
    uint32_t next_sub;
    uint32_t count, cap;
    uint32_t *ids; /* == &one when cap is 1 */
    uint32_t one;
};

struct watch_hub {
    struct watch_hub_args args;
    int64_t head;         /* the last revision that was dispatched */
    int64_t told;         /* head as gatewayd knows it */
    int64_t compacted;    /* behind ones were checked against this compact revision */
    struct hmap watchers; /* id -> cohort */
    struct hmap streams, clients;
    struct hmap heads; /* group and stream number -> joined cohort */
    struct watch_ranges ranges;
    uint32_t last_group;
    struct round_robin runnable;
    struct list waiting; /* struct watch_stream.node: for the engine to write */
    size_t behind_count; /* watchers */
    struct list missed, readers;
    size_t reader_count;
    bool lacks_readers; /* in this call of watch_hub_work */
    uint64_t unacked_units;
    uint64_t now_ms;
    size_t drop_pos; /* in streams: those before it were dropped */

    struct buf progress_streams; /* uint32_t: their requests wait for the head to reach */
    int64_t progress_revision;   /* this revision */

    /* dispatch */
    struct list touched, fell;
    uint64_t large_matched;  /* a place in a large revision head + 1; its groups stay touched */
    uint64_t message_events; /* so many revisions' events are looked at for one message */
    struct buf table;        /* events of the message being made */
    uint32_t table_count;
    struct buf ids, prev, slice;
};

/* Has the stream room for more? */
static inline bool watch_stream_has_credit(const struct watch_hub *hub,
                                           const struct watch_stream *stream)
{
    uint64_t window = hub->unacked_units < hub->args.all_units ? hub->args.window_units
                                                               : hub->args.small_window_units;

    return credit_unacked(&stream->credit) < window;
}
void watch_stream_charge(struct watch_hub *hub, struct watch_stream *stream, uint64_t units);
/* Puts the stream where its state belongs: runnable or nowhere. */
void watch_stream_schedule(struct watch_hub *hub, struct watch_stream *stream);

/* gatewayd learns where those at the head stand. */
void watch_hub_tell_head(struct watch_hub *hub);

/* The cohort leaves the head: it goes on at `next`. gatewayd is told. */
void watch_cohort_fall_behind(struct watch_hub *hub, struct watch_cohort *c, int64_t next);
/* It has caught up; it may be merged into another one and freed. */
void watch_cohort_join_head(struct watch_hub *hub, struct watch_cohort *c);
/* Its watchers beyond the first `keep` become a cohort of their own, at the same place. */
void watch_cohort_split(struct watch_hub *hub, struct watch_cohort *c, uint32_t keep);
/* All its watchers end. */
void watch_cohort_cancel(struct watch_hub *hub, struct watch_cohort *c, int outcome);

static inline bool watch_flags_want(uint8_t flags, bool is_delete)
{
    return (flags & (is_delete ? PROTO_WATCH_NO_DELETE : PROTO_WATCH_NO_PUT)) == 0;
}

/* As in etcd, such an event has no prev_kv, even if its revision deleted the key first. Any other
 * event has the key as it was before the revision. */
static inline bool watch_event_creates(const struct kv_event *e)
{
    return !e->is_delete &&
           (int64_t)pb_find_u64(e->record, PB_KEY_VALUE__CREATE_REVISION) == e->main;
}

/* One slice for a cohort that is behind, which may free it. 1: made progress; 0: it waits for the
 * engine; negative errno. */
int watch_history_step(struct watch_hub *hub, struct watch_cohort *c);

/* Gives the cohort a reader, unless it has one. Returns NULL while the hub has too many. */
struct watch_reader *watch_reader_get(struct watch_hub *hub, struct watch_cohort *c);
/* Frees the cohort's reader, if it has one. */
void watch_reader_drop(struct watch_hub *hub, struct watch_cohort *c);
bool watch_reader_waits(const struct watch_reader *reader);
/* Moves the cohorts whose records have arrived to the front of their streams. */
void watch_readers_wake(struct watch_hub *hub);

/* Answers the requests for progress that have waited for the head. */
void watch_hub_tell_progress(struct watch_hub *hub);
/* Forgets what was matched of the next message or large revision. */
void watch_hub_forget_hits(struct watch_hub *hub);

#endif
