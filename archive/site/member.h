/* The connection to this host's member, and what that member knows of its cluster. */
#ifndef CONCLAVE_ARCHIVE_SITE_MEMBER_H
#define CONCLAVE_ARCHIVE_SITE_MEMBER_H

#include "archive/format/layout.h"
#include "lib/datadir/predecessors.h"
#include "lib/grpc/grpc_channel.h"
#include "lib/stream/source.h"

#define MEMBER_TIMEOUT_NS UINT64_C(5000000000)

/* The random numbers of the WALs that a member replicates with, and its own. The leader's is first. */
struct wals {
    uint64_t list[64];
    size_t count;
};

static inline bool wals_have(const struct wals *w, uint64_t wal)
{
    for (size_t i = 0; i < w->count; i++)
        if (w->list[i] == wal)
            return true;
    return false;
}

struct observation {
    uint64_t cluster_id, incarnation, member_id, wal;
    uint64_t generation; /* random for each raftd, whose disk cannot be exchanged; 0: unknown */
    uint64_t leader_generation; /* likewise, if another member leads */
    struct processes processes;
    struct predecessors predecessors;
    uint64_t commit_index; /* when those were read */
    struct wals wals;
    unsigned int rank; /* the number of members with a lower ID that this one is connected to */
    int64_t revision;
    /* Whether a quorum has confirmed it. Only then are the other fields set. */
    bool is_current;
    int64_t confirmed_ms;          /* up to then, no later revision was made */
    int64_t raft_index, raft_term; /* the commit index, and the current term */
    uint64_t lease_index;          /* of the last grant or end of a lease; 0: unknown */
    uint64_t journal_start;        /* The member knows all of them after this index; 0: unknown. */
    int64_t auth_revision;
    bool auth_enabled;
};

/* Whether the member's process or its leader's is one of those, or its disk has the log of one up to
 * that index. */
bool observation_descends_from(const struct observation *o, const struct provenance *p);

/* The predecessors that have had all that the member has committed. */
struct processes observation_whole_predecessors(const struct observation *o);

enum { SETBACK_MS_MIN = 10000 }; /* as for the cluster's own record of times */

/* The cluster's clock was set back, at or before a revision. */
struct setback {
    int64_t from_ms, to_ms, revision; /* zero: none */
};

struct member {
    const char *endpoint;
    struct loop *loop;
    struct grpc_channel *channel;
    struct observation seen; /* the latest */
    /* Since the member's start, or 0: its first current revision, and the highest one that a caller has
     * tried to put in a head or witness. */
    int64_t first_revision, recorded;
    bool has_clock;
    int64_t clock_offset_ms;               /* from the monotonic clock to the cluster's */
    int64_t confirmed_ms, confirmed_at_ms; /* the last such time, and the monotonic one after it */
    struct setback setback; /* covers all that were observed since a caller has zeroed it */
};

/* These return 0 or -1. The endpoint is borrowed. */
int member_init(struct member *m, const char *endpoint, struct io_error *e);
int member_observe(struct member *m, struct io_error *e);
void member_fini(struct member *m); /* also after a failure */

/* The cluster's time, or else this host's, rounded up. */
int64_t member_now_ms(const struct member *m);
/* The cluster's revision, or 0 if no quorum confirms it. Runs the loop. */
int64_t member_current_revision(struct member *m);
/* When the revision was made, or 0 if that is unknown, as it is without a quorum. Runs the loop. */
int64_t member_time_of(struct member *m, int64_t revision);
/* The same, with a time before which it was not made. Either may be 0. Returns -1 without a response. */
struct revision_times {
    int64_t earliest_ms, latest_ms;
    int64_t clocks_ms[64]; /* the voters', as in the response */
    size_t clock_count;
};
int member_times_of(struct member *m, int64_t revision, struct revision_times *ret);
/* Returns the response, for member_free_response, or NULL. The loop runs meanwhile. */
void *member_call(struct member *m, const struct etcd_method *method,
                  const ProtobufCMessage *request, struct io_error *e);
void member_free_response(void *pointer_to_response); /* for CLEANUP */
/* Calls `run` on another thread, and runs the loop until it returns. */
void member_await(struct member *m, void (*run)(void *arg), void *arg);

#endif
