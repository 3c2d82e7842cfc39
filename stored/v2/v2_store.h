/*
 * The store of API 2: a tree of directories and files, its index, and the events of the newest
 * writes. Replicated state, changed by entries only. Semantics are those of etcd's v2store, read
 * off etcd 3.4.
 *
 * Answers are what lib/proto/v2.h describes: a proto_v2_head and the client's JSON.
 *
 * Every change is also appended to `ops`, which the keyspace writes into the batch record of its
 * turn. The leases that end nodes live in the lease table; here they are granted and removed.
 *
 * One thread. Nothing reads a clock: the time that answers speak of is the caller's.
 */
#ifndef CONCLAVE_STORED_V2_STORE_H
#define CONCLAVE_STORED_V2_STORE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/proto/v2.h"
#include "lib/util/buf.h"
#include "stored/v2/v2_auth.h"
#include "stored/v2/v2_json.h"
#include "stored/v2/v2_node.h"

struct lease_table;

/* What this process has done (etcd v2store/stats.go). */
struct v2_counts {
    uint64_t succeeded, failed;
};
struct v2_stats {
    struct v2_counts by_action[V2_ACTION_COUNT];
};

enum { V2_FIRST_INDEX = 3 /* of a new store: etcd has written its members and version by then */ };

struct v2_store {
    struct v2_node *root;
    uint64_t index;
    bool begun;    /* the cluster may write: PROTO_KIND_V2_BEGIN */
    bool migrated; /* once it has begun: see v2_store_is_migrated */
    /* The migrated etcd had its JSON gateway off by default. Members can differ in this too. */
    bool json_off;
    struct v2_history history;
    struct v2_auth auth;
    struct v2_garbage garbage;
    struct lease_table *leases; /* NULL: they are somebody else's business (opening) */
    struct buf ops;
    uint64_t change_count; /* of this process, those that were replayed included */
    struct v2_stats stats;
    void (*on_event)(void *user, const struct v2_event *e); /* NULL: nobody */
    void *on_event_user;
};

void v2_store_init(struct v2_store *s);
void v2_store_fini(struct v2_store *s);

/* Where an answer's headers say the entry stands. */
struct v2_raft {
    uint64_t index, term;
};

/* Executes a write. answer NULL: nobody waits. True: something changed. */
bool v2_store_write(struct v2_store *s, const struct proto_v2_write *m, struct v2_raft raft,
                    struct buf *answer);
/* Executes a change of users and roles. True: something changed. */
bool v2_store_change_auth(struct v2_store *s, const struct proto_v2_auth_change *m,
                          struct buf *answer);
/* The lease of this node is over. One that is gone, or has another lease, is left alone. */
void v2_store_expire(struct v2_store *s, struct bytes path, int64_t lease);
/* A store that was taken over from an etcd is settled first: members may have got theirs from it as of other
 * entries, with other leases and another history. Everybody who waits for an older event hears that it is gone.
 * index: where one without keys begins, as etcd 3.6 counts in another way; 0: as it is. */
void v2_store_begin(struct v2_store *s, uint64_t index, int64_t now_ns /* 0: unknown */);
static inline bool v2_store_wants_begin(const struct v2_store *s)
{
    return !s->begun && s->root->children.count > 0;
}

/* After a restore or rescue: continues above `index`, and whoever waits for an earlier event hears that it is gone. */
void v2_store_jump(struct v2_store *s, uint64_t index);
/* Closes the v2 API beside v3 logins: by the mark, or under v2 authentication by emptying the role guest. */
void v2_store_close_to_guests(struct v2_store *s);

/* Whether a key was ever written or v2 authentication is enabled. The history remembers keys that have
 * been deleted or have expired. */
bool v2_store_is_in_use(const struct v2_store *s);
/* Whether the store came from etcd's data directory. Data of 0.3.0 does not record that, so members
 * can differ in it, and no entry's result may depend on it. */
bool v2_store_is_migrated(const struct v2_store *s);
#define V2_FILLER_PATH BYTES_LIT("/_")
/* Whether the event is one of those with which the history begins after a migration. */
bool v2_event_is_filler(const struct v2_event *e);

/* ---- what etcd's log says (proto_carried) ---- */

/* The index, which counts what etcd keeps for itself, too; 0: as it is. */
void v2_store_go_on(struct v2_store *s, uint64_t index);
/* Nodes whose time was over then end, the oldest first. When the next one is to end; INT64_MAX: none. */
int64_t v2_store_expire_before(struct v2_store *s, int64_t unix_ns);

/* `ops` of one turn. -EBADMSG: it does not fit. */
int v2_store_replay(struct v2_store *s, struct bytes ops);
/* After opening: tells the lease table which node hangs on which lease. */
void v2_store_attach_leases(struct v2_store *s, struct lease_table *leases);

/* NULL: not there; *ret_cause is then the part of the path that the error names. */
struct v2_node *v2_store_find(const struct v2_store *s, struct bytes path, enum v2_error *ret_error,
                              struct bytes *ret_cause);
void v2_store_refuse(const struct v2_store *s, enum v2_error error, struct bytes cause,
                     struct buf *answer);

/* What the times in an answer are counted from. */
struct v2_now v2_store_now(const struct v2_store *s, int64_t unix_ns);

/* Of everything, for the quota. */
static inline uint64_t v2_store_bytes(const struct v2_store *s)
{
    return s->root->children.bytes;
}

#endif
