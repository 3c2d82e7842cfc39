/* The state that times.c, times_sync.c and times_query.c share. */
#ifndef CONCLAVE_STORED_TIMES_TIMES_INTERNAL_H
#define CONCLAVE_STORED_TIMES_TIMES_INTERNAL_H

#include "lib/ipc/ipc.h"
#include "lib/proto/messages.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "stored/kv/kv.h"
#include "stored/links/raftd_link.h"
#include "stored/times/time_clock.h"
#include "stored/times/time_record.h"
#include "stored/times/time_view.h"
#include "stored/times/times.h"

/* The byte after PROTO_FORWARD_TIMES. Members of other versions know these and their layouts. */
enum times_op { TIMES_OP_SYNC = 1, TIMES_OP_QUERY = 2 };

enum { TIMES_RETRY_MS = 50 }; /* after a refusal */
#define TIMES_NEVER INT64_MAX

/* What the leader knows of a follower. */
struct times_peer {
    bool has_clock;
    int64_t offset_ms;    /* its wall clock minus the leader's uptime */
    int64_t changed_from; /* the lowest revision whose mark has changed since it asked; 0: none */
};

/* A follower's exchange with the leader of one term. */
struct times_follower {
    uint64_t epoch;    /* of the leader's process and term; 0: no response yet */
    int64_t revision;  /* Up to here it has the leader's marks. */
    uint64_t asked_id; /* 0: no request is in flight */
    int64_t asked_to, asked_ms, due_ms;
    bool asked_full_page;
    bool knows_lead, has_reported;
    int64_t lead_ms;     /* the leader's uptime minus this member's */
    int64_t reported_ms; /* the offset that the leader has */
    bool page_differs;   /* from the leader's, so its digest is not enough */
};

struct stored_times {
    struct stored_times_args args;
    struct time_record record;
    struct time_view view;
    struct time_file *file; /* NULL: not started */
    struct time_clock clock;
    int64_t votes_ms[64]; /* the clocks that were reported for the last vote */
    size_t vote_count, voter_count;
    int64_t started_ms; /* the last uptime of earlier processes */
    int64_t origin_ms;  /* the uptime minus the loop's clock */
    int64_t offset_ms;  /* of the cluster's clock, as the record knows it */
    bool was_confirmed;
    struct time_now now; /* as of the last reading */
    struct kv_state kv;  /* as of the last turn */

    /* On the loop's clock; 0: unknown. The second applies once `next_index` is reached. */
    uint64_t not_before_ms, next_not_before_ms, next_index;
    uint64_t wal_index; /* The keyspace has yet to replay up to here; UINT64_MAX: not known. */

    uint64_t leader_id, term; /* 0: there is no leader */
    bool leads;
    int64_t shared_revision; /* Up to here, the marks are those of a leader. */
    struct hmap peers;       /* struct times_peer by member ID */
    struct times_follower follower;
    uint64_t first_id, id_count; /* of FORWARDs */

    struct list queries; /* times_query.c */
    size_t query_count;
    struct loop_timer *timer, *clock_timer;
    int64_t timer_ms; /* when it fires */
};

/* Sends a request that begins with PROTO_FORWARD_TIMES to the leader, and returns its ID. */
static inline uint64_t times_forward(struct stored_times *t, const struct buf *request)
{
    uint64_t id = t->first_id + t->id_count++;

    ipc_link_send(stored_raftd_link(t->args.raftd), PROTO_FORWARD, id, buf_bytes(request));
    return id;
}

/* In both files, `work` returns the uptime at which it is due next, `respond` an outcome or
 * -EBADMSG, and `take` 0 or -EBADMSG. */
void times_sync_reset(struct stored_times *t);
void times_sync_vote(struct stored_times *t);
void times_sync_changed(struct stored_times *t, int64_t revision);
int64_t times_sync_work(struct stored_times *t);
int times_sync_respond(struct stored_times *t, uint64_t member_id, struct bytes request,
                       struct buf *out);
int times_sync_take(struct stored_times *t, const struct proto_forward_result *m);

void times_query_hurry(struct stored_times *t);
int64_t times_query_work(struct stored_times *t);
int times_query_respond(struct stored_times *t, struct bytes request, struct buf *out);
int times_query_take(struct stored_times *t, uint64_t id, const struct proto_forward_result *m);

#endif
