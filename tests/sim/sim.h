/*
 * The simulator: the real consensus core, log and keyspace of several members in one process, on a
 * simulated clock, network and disk, all driven by one seed. The same seed gives the same run, to
 * the last message.
 *
 *   sim_world.c   the clock's queue of events, the network, the nemesis, the run
 *   sim_node.c    one member: what raftd and stored do around the cores, with crashes between any
 *                 two steps
 *   sim_disk.c    disks that are lost or come back as an older copy, and what tells them
 *   sim_repair.c  corrupt keyspaces and logs, and their repair
 *   sim_reads.c   a member's linearizable reads
 *   sim_state.c   a member's state, its hand-overs, and its check of a removal
 *   sim_slow.c    long phases of slow disks and links; sim_progress.c: what must hold in them
 *   sim_client.c  clients and their operations
 *   sim_lease.c   what stored does about leases around its keeper; sim_tenant.c: clients that hold
 *                 leases; sim_lease_check.c: when leases may end, and must
 *   sim_auth.c    users, their administrator, and the rules about them
 *   sim_tree.c    API 2: its clients and its model
 *   sim_model.c   what the keyspace must do, written down a second time, as simply as possible
 *   sim_check.c   what must always hold, looked at after every step
 *   sim_sm.h      a member's state machine: sim_sm_*.c
 */
#ifndef CONCLAVE_SIM_H
#define CONCLAVE_SIM_H

#include <setjmp.h>
#include <stdbool.h>
#include <stdint.h>
#include "lib/proto/entry.h"
#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "raftd/core/raft.h"
#include "raftd/logs/known_logs.h"
#include "raftd/logs/repair_rules.h"
#include "raftd/state/standing.h"
#include "raftd/state/successor.h"
#include "tests/sim/sim_lease.h"
#include "tests/sim/sim_slow.h"

struct wal;
struct wal_disk;
struct sm;
struct sm_store;
struct peer_header;
struct read_rounds;

enum {
    SIM_NODES = 24, /* ids are never used twice */
    SIM_CLIENTS = 6,
    SIM_KEYS = 6,
    SIM_USERS = 3,
    SIM_TREE_DIRS = 2, /* of API 2; and one for a queue */
    SIM_TREE_FILES = 3,
    SIM_CLUSTER = 0x51,
    MS = 1000, /* time is in microseconds */
    SECOND = 1000 * 1000,
    OP_TIMEOUT = 4 * SECOND,
};

#define VEC_ADD(vec, count, cap)                                                                   \
    (*__extension__({                                                                              \
        if ((count) == (cap)) {                                                                    \
            (cap) = (cap)*2 + 16;                                                                  \
            (vec) = xreallocarray((vec), (cap), sizeof(*(vec)));                                   \
        }                                                                                          \
        &(vec)[(count)++];                                                                         \
    }))

/* ---- operations ---- */
enum op_kind {
    OP_PUT,
    OP_GET,
    OP_TXN,
    OP_DELETE,
    OP_DELETE_ALL,
    OP_COMPACT,
    OP_CONF,
    OP_GRANT,
    OP_REVOKE,
    OP_RENEW,
    OP_AUTH,
    OP_TREE, /* a write of API 2 */
    OP_TREE_GET
};
enum op_state {
    OP_PENDING,
    OP_DONE,    /* answered */
    OP_REFUSED, /* surely never executed */
    OP_UNKNOWN, /* nobody knows */
};

struct kv_view { /* one key as a read shows it */
    bool found;
    uint64_t value; /* id of the operation that wrote it */
    int64_t create_revision, mod_revision, version, lease;
};

/* A write of API 2, or a read. */
enum { TREE_BEGIN = 0 }; /* beside the numbers of proto_v2_op */
struct tree_ask {
    int op;
    uint32_t dir, file; /* SIM_TREE_FILES: the directory itself */
    uint64_t prev_index;
    int64_t ttl; /* 0: none */
};
struct tree_result {
    uint16_t error; /* as clients see it; 0: none */
    uint64_t index;
    bool found; /* what was read */
    uint64_t value, created, modified;
};

struct op_result {
    int outcome;
    int64_t revision; /* of the header; 0 where the answer has none */
    bool succeeded;   /* txn */
    int64_t deleted;
    int64_t ttl;         /* grant; renewal: 0: there is no such lease */
    struct kv_view view; /* get, failed txn */
    struct tree_result tree;
};

struct sim_op {
    uint64_t id;
    enum op_kind kind;
    uint32_t key;
    uint32_t value_bytes;
    int64_t expect_mod; /* txn: put if mod_revision is this, else get */
    int64_t compact_revision;
    int64_t lease, ttl; /* put: 0: none */
    struct tree_ask tree;
    enum proto_kind auth_kind;
    uint32_t auth_user, auth_range; /* whose role is changed, too: each user has one */
    int auth_type;
    uint32_t user; /* who asks, while there is auth */
    uint8_t stamp[96];
    size_t stamp_len; /* 0: nobody vouches */
    uint64_t stamp_revision;
    enum proto_conf_op conf_op;
    raft_id conf_member;
    enum op_state state;
    bool bulk;  /* of a slow run's bulk writers */
    int client; /* -1: the nemesis */
    raft_id origin;
    uint64_t origin_life;
    uint64_t invoked;
    int64_t min_revision;      /* what had been seen by anyone when it was invoked */
    uint64_t min_index;        /* the same, of the tree */
    raft_index committed;      /* 0: not yet */
    struct op_result expected; /* of the model, once committed */
};

/* ---- the model ---- */
struct model_version {
    struct kv_view view; /* found false: deleted at mod_revision */
};
struct model_key {
    struct model_version *versions;
    size_t count, cap;
};
struct model_node { /* of the tree */
    bool exists;
    uint64_t value, created, modified;
    struct model_lease end;
    uint64_t end_index; /* of the write that decided on it */
};
struct tree_version {
    uint64_t index;
    struct model_node node;
};
struct model_file {
    struct model_node node;
    struct tree_version *versions;
    size_t count, cap;
};
struct model_tree {
    bool begun;
    uint64_t index;
    struct model_node dirs[SIM_TREE_DIRS + 1]; /* the last one is the queue's */
    struct model_file files[SIM_TREE_DIRS][SIM_TREE_FILES];
    struct model_node *queue; /* in order */
    size_t queue_count, queue_cap;
};
struct model_auth {
    bool enabled, has_key;
    uint64_t revision;
    bool has_user[SIM_USERS], is_role[SIM_USERS], has_role[SIM_USERS];
    int8_t given[SIM_USERS][SIM_KEYS + 1]; /* to the role, by key, and all keys; -1: nothing */
};
struct model {
    struct model_auth auth;
    struct model_tree tree;
    struct model_key keys[SIM_KEYS];
    struct model_lease leases[SIM_TENANTS + 1];
    uint64_t granted, keeper_id;
    raft_term keeper_term;
    uint64_t now;
    int64_t revision, compact_revision;
    struct raft_conf conf;
    bool removed[SIM_NODES + 1];
};
void model_init(struct model *m);
void model_fini(struct model *m);
void model_apply(struct model *m, const struct sim_op *op, struct op_result *ret);
struct kv_view model_get(const struct model *m, uint32_t key, int64_t revision);
int64_t model_delete_leased(struct model *m, int64_t lease);
/* 0 when the change takes place, else why not */
int model_conf(struct model *m, enum proto_conf_op op, raft_id id);

/* ---- members ---- */
enum node_state { NODE_ABSENT, NODE_DOWN, NODE_UP, NODE_GONE };

enum write_kind { WRITE_READY, WRITE_MARKER };
struct write_item {
    enum write_kind kind;
    struct raft_ready ready;
    struct sm_store *staged; /* with ready.has_snapshot; NULL then: the state is there (a jump) */
    bool activated;
    struct raft_snapshot marker;
    raft_index trim;
};

struct waiting_read {
    uint64_t op;
    raft_index index; /* 0: barrier not answered yet */
};

struct transfer {
    uint64_t id;
    raft_id peer;
};

/* What a member tells the others of itself. */
struct sim_report {
    enum member_state state;
    uint64_t applied_index, disk_ms;
    bool is_steady, hears_you;
};

/* What one process knows of its own state and of the others'. */
struct node_view {
    struct standing standing;
    struct steadiness steadiness;
    struct successor_search search;
    raft_term search_term;
    raft_index served_index;
    uint64_t sync_us, synced_at; /* of the last fsync */
    uint64_t leaderless_ticks, told_at;
    struct sim_report reports[SIM_NODES + 1]; /* the newest of each, and its own */
    uint64_t heard_at[SIM_NODES + 1];
};

struct sim_node {
    struct sim *sim;
    raft_id id;
    enum node_state state;
    uint64_t life; /* incarnation: events of a former one are dropped */
    uint64_t paused_until;
    uint64_t tick_us;
    struct wal_disk *disk;
    struct wal *wal;
    struct raft *raft;

    struct write_item *writes;
    size_t write_count, write_cap, writing; /* the first `writing` are at the disk */
    bool disk_busy;
    uint64_t busy_since;
    uint64_t slow_until;
    uint64_t fsync_us; /* in a slow phase */

    struct sm_store *store;
    struct sm *sm;
    uint64_t sm_life;
    struct raft_entry **apply;
    size_t apply_count, apply_cap;
    bool apply_due;
    bool activating; /* a received snapshot is on its way to the disk */

    struct sm_store *staged;
    raft_index staged_index;
    struct transfer transfers[SIM_NODES];
    size_t transfer_count;

    uint32_t priority;
    struct node_view view;

    struct read_rounds *rounds;
    struct waiting_read *reads;
    size_t read_count, read_cap;

    struct node_leases leases;
    int64_t clock_ppm; /* how much too fast */

    struct known_logs known, noted; /* noted: on disk */
    struct log_claim claim;         /* what it says of its own log */
    uint32_t disks;                 /* it has had */
    bool lost;                      /* what it had promised */
    struct wal_disk *copy;          /* of its disk, from before; with the state then, */
    struct buf copy_state;
    uint64_t copy_to; /* and the log's newest batch */

    bool lacks_state, lacks_log; /* corrupt, and not yet repaired */
    struct sm_store *held;       /* a state that was fetched for the repair */
    raft_index held_index;
    uint64_t first_batch; /* of the log that the last repair created */
    struct rejoin_fences fences;

    /* checker's memory */
    raft_term led_term;
    raft_index led_last;
    raft_index seen_commit;
    raft_term commit_seen_in;
    uint64_t seen_conflicts;
};

/* ---- events ---- */
enum event_type {
    EV_TICK,
    EV_MESSAGE,
    EV_DISK,
    EV_APPLY,
    EV_BACKGROUND,
    EV_CLIENT,
    EV_OP_TIMEOUT,
    EV_NEMESIS,
    EV_RESTART,
    EV_SM_RESTART,
    EV_SNAP_DATA,
    EV_SNAP_END,
    EV_SNAP_TIMEOUT,
    EV_SUBMIT,
    EV_SPLIT,
    EV_GONE,    /* a member is told that the process of member `from` has ended */
    EV_OWN,     /* an entry that stored proposes arrives at raftd */
    EV_REPLACE, /* an operator looks for members that are gone */
    EV_REPAIR,  /* sim_repair.c */
    EV_SLOW,    /* the next step of a slow phase */
    EV_BULK,
    EV_SWAP, /* a tenant revokes and grants at the moment its lease is due */
};

struct event {
    uint64_t at, seq;
    enum event_type type;
    raft_id node; /* 0: the world */
    uint64_t life;
    uint64_t a, b;
    raft_id from;
    uint8_t *data; /* owned */
    size_t len;
};

struct committed {
    raft_term term;
    raft_term commit_term; /* of whoever knew first */
    uint64_t hash;
    int64_t revision;    /* of the model after it */
    uint64_t chain_hash; /* of the state after it; 0: nobody said */
    bool has_chain;
    uint64_t conf_op;   /* the operation, if it is a membership change */
    uint64_t tree_hash; /* likewise; 0: nobody looked */
};

enum sim_kind {
    SIM_ANY,
    SIM_MIXED,
    SIM_CHURN,
    SIM_MEMBERS,
    SIM_LEASES,
    SIM_AUTH,
    SIM_DISKS,
    SIM_TREE,
    SIM_REPAIR,
    SIM_SLOW,
    SIM_PAIRS,
    SIM_KIND_COUNT
};

struct sim_options {
    enum sim_kind kind; /* SIM_ANY: the seed draws it */
    bool trace;
    bool quiet;
    uint64_t stop_at; /* 0: the run's own length */
};

struct sim {
    uint64_t seed, now, seq;
    struct prng prng;
    struct sim_options options;
    jmp_buf failed;
    char why[512];

    struct event **heap;
    size_t heap_count, heap_cap;
    uint64_t steps;

    struct sim_node nodes[SIM_NODES + 1];
    raft_id next_node;
    bool cut[SIM_NODES + 1][SIM_NODES + 1];
    struct slow_link links[SIM_NODES + 1][SIM_NODES + 1];
    /* how this run goes, drawn from the seed */
    uint32_t loss_pm, dup_pm, delay_max_us, slow_pm; /* per mille */
    uint32_t nemesis_ms, weights[16];
    uint32_t log_keep, think_ms, append_bytes, inflight, split_pm;
    uint32_t inflight_bytes, uncommitted_bytes, readies_max;
    uint32_t heartbeat_ms, election_ms;
    uint32_t entries_lag_us; /* by which all other messages overtake entries */
    struct sim_slow slow;
    uint64_t chaos_end, end;
    bool calm, no_pre_vote;
    raft_id flapping; /* the follower with a bad link at the end of the run; 0: none yet */
    raft_term flapping_term;
    bool churn;      /* mostly leaders are hit, again and again */
    bool members;    /* mostly membership changes */
    bool leases;     /* there are tenants */
    bool auth;       /* there are users, and an administrator */
    bool tree;       /* clients use API 2 as well */
    bool disks;      /* some are lost, or replaced by an older copy */
    bool priorities; /* members differ in leader-priority */
    bool repairs;    /* keyspaces and logs become corrupt */
    bool tree_begun; /* somebody was told so */
    size_t admin_step;
    struct sim_leases lease;

    struct sim_op *ops;
    size_t op_count, op_cap;
    int64_t max_revision; /* in any answer so far */
    uint64_t max_index;   /* of the tree, likewise */
    uint64_t done_count, unknown_count, refused_count, conf_count, read_count;
    uint64_t removal; /* the last that was tried, an operation, */
    raft_term removal_term;

    /* what the members have agreed on */
    struct committed *log; /* log[i] is index i */
    raft_index log_last;
    size_t log_cap;
    struct model model;
    struct hmap entries; /* (term, index) -> struct known_entry */
    struct hmap leaders; /* term -> id */
    struct hmap votes;   /* (term, voter) -> candidate */
    uint64_t snapshots_installed, crashes, elections, repair_count;
};

_Noreturn void sim_fail(struct sim *s, const char *fmt, ...) PRINTF_LIKE(2, 3);
void sim_trace(struct sim *s, const char *fmt, ...) PRINTF_LIKE(2, 3);
#define TRACE(s, ...)                                                                              \
    do {                                                                                           \
        if (UNLIKELY((s)->options.trace))                                                          \
            sim_trace((s), __VA_ARGS__);                                                           \
    } while (0)
#define CHECK(s, cond, ...)                                                                        \
    do {                                                                                           \
        if (UNLIKELY(!(cond)))                                                                     \
            sim_fail((s), __VA_ARGS__);                                                            \
    } while (0)

static inline uint64_t sim_request_timeout_ms(const struct sim *s)
{
    return 5000 + 2 * (uint64_t)s->election_ms;
}

/* sim_world.c */
struct event *sim_post(struct sim *s, uint64_t after_us, enum event_type type, raft_id node);
bool sim_chance(struct sim *s, uint32_t per_mille);
uint64_t sim_between(struct sim *s, uint64_t lo, uint64_t hi); /* both included */
struct sim_route {
    bool once;           /* not duplicated by the network */
    bool control;        /* else on the lane of the entries */
    bool is_report;      /* a struct sim_report, not frames */
    uint32_t bulk_count; /* values of BULK_BYTES in it */
};
/* data is copied */
void sim_send(struct sim *s, raft_id from, raft_id to, struct bytes data, struct sim_route route);
bool sim_connected(const struct sim *s, raft_id from, raft_id to);
/* 0 when the run was clean, else 1 with s->why */
int sim_run(uint64_t seed, const struct sim_options *options, struct sim **ret);
void sim_free(struct sim *s);
raft_id sim_leader(const struct sim *s); /* newest term, up */

/* sim_node.c */
void node_create(struct sim *s, raft_id id, size_t bootstrap_count); /* 0: joins */
struct wal_options node_wal_options(struct sim_node *n);
void node_start(struct sim *s, struct sim_node *n);
/* host: what was not synced may be lost; else only the process dies */
void gone_announce(struct sim *s, raft_id id); /* sim_gone.c */
void gone_tick(struct sim *s, struct sim_node *n);
void node_crash(struct sim *s, struct sim_node *n, bool host);
void node_sm_crash(struct sim *s, struct sim_node *n);
void node_event(struct sim *s, struct sim_node *n, const struct event *e);
void node_pump(struct sim *s, struct sim_node *n); /* after every input */
/* Takes a client's operation. Answers come through op_answer. */
void node_submit(struct sim *s, struct sim_node *n, struct sim_op *op);
void node_free(struct sim_node *n);
void node_end(struct sim_node *n); /* for good */
void node_tell_claims(struct sim *s, struct sim_node *n, raft_id to);
/* A membership change through this leader; one that joins is started. */
void change_member(struct sim *s, struct sim_node *leader, enum proto_conf_op what, raft_id id);

/* sim_reads.c */
void node_reads_open(struct sim_node *n);
void node_reads_drop(struct sim_node *n); /* The state machine that asked is gone. */
void node_reads_close(struct sim_node *n);
void node_ask_read_index(struct sim_node *n, uint64_t id);
raft_index node_reads_start_index(struct sim *s, struct sim_node *n);
void node_reads_submit(struct sim *s, struct sim_node *n, struct sim_op *op);
void node_reads_flush(struct sim *s, struct sim_node *n);
void node_reads_poll(struct sim *s, struct sim_node *n);
void node_reads_on_ready(struct sim *s, struct sim_node *n, const struct raft_ready *rd);
void node_reads_serve(struct sim *s, struct sim_node *n);

/* sim_state.c */
void state_opened(struct sim_node *n); /* its core was */
void state_tick(struct sim *s, struct sim_node *n);
void state_on_synced(struct sim *s, struct sim_node *n);
void state_on_report(struct sim *s, struct sim_node *n, raft_id from, const struct sim_report *m);
int state_check_removal(struct sim_node *leader, raft_id id); /* 0, or why it is refused */

/* sim_disk.c */
void disk_opened(struct sim_node *n); /* its log was */
void disk_put_claims(struct sim_node *n, struct buf *b);
/* False: what follows does not count, or the member has ended. */
bool disk_take_claims(struct sim *s, struct sim_node *n, const struct peer_header *h,
                      struct bytes body);
void disk_background(struct sim *s, struct sim_node *n);
void disk_forget_copy(struct sim_node *n);
void disk_lose(struct sim *s, struct sim_node *n);
bool disk_is_missed(const struct sim *s); /* a voter without its own */
bool disk_is_removing(struct sim *s);
void disk_replace(struct sim *s);

/* sim_repair.c */
void repair_start(struct sim *s);
void repair_corrupt(struct sim *s, struct sim_node *n, bool wal); /* else its keyspace */
void repair_event(struct sim *s, const struct event *e);
void repair_background(struct sim *s, struct sim_node *n);
void repair_ask_to_rejoin(struct sim *s, struct sim_node *n); /* until it is granted */
size_t repair_count_voters(const struct sim *s);              /* that are under repair */
/* The configuration as of a committed index, which raftd reads from its log. */
void repair_conf_at(struct sim *s, raft_index index, struct raft_conf *ret);

/* sim_client.c */
struct sim_op *op_new(struct sim *s, enum op_kind kind);
struct sim_op *op_get(struct sim *s, uint64_t id);
void op_payload(const struct sim_op *op, struct buf *b); /* the entry's data */
void op_answer(struct sim *s, struct sim_op *op, const struct op_result *result);
void op_refuse(struct sim *s, struct sim_op *op, const char *why);
raft_id client_pick_node(struct sim *s); /* 0: none is up */
void client_submit(struct sim *s, struct sim_op *op, raft_id id);
void clients_start(struct sim *s);
void client_next(struct sim *s, int client);
void op_timeout(struct sim *s, uint64_t id);
const char *op_name(enum op_kind kind);

/* sim_tree.c */
enum op_kind tree_draw(struct sim *s, struct tree_ask *ret);
void tree_path(const struct tree_ask *a, char *out, size_t max);
void tree_body(const struct sim_op *op, struct buf *b);
void model_tree_init(struct model_tree *t);
void model_tree_fini(struct model_tree *t);
int model_tree_apply(struct model *m, const struct sim_op *op, struct tree_result *ret);
void model_tree_text(const struct model_tree *t, struct buf *b);
void tree_expire(struct sim *s, int64_t lease, uint64_t granted, uint64_t proposed);
void tree_counted(struct sim *s, const struct sim_op *op);
void tree_check_read(struct sim *s, const struct sim_op *op, const struct tree_result *r);
void tree_check_ends(struct sim *s);

/* sim_auth.c */
struct bytes auth_user_name(uint32_t user);
void auth_body(const struct sim_op *op, struct buf *b);
void auth_vouch(struct sim *s, struct sim_node *n, struct sim_op *op);
void model_auth_init(struct model_auth *a);
int model_admit(const struct model *m, const struct sim_op *op);
int model_auth(struct model *m, const struct sim_op *op);
void admin_start(struct sim *s);
void admin_next(struct sim *s);
void admin_answered(struct sim *s, const struct sim_op *op);

/* sim_check.c */
void check_entries(struct sim *s, struct sim_node *n, struct raft_entry **entries, size_t count,
                   raft_term prev);
void check_message(struct sim *s, const struct raft_msg *m);
void check_applied(struct sim *s, struct sim_node *n, const struct raft_entry *e, int outcome,
                   const struct op_result *result);
void check_chain(struct sim *s, struct sim_node *n, raft_index index, uint64_t chain_hash);
void check_tree(struct sim *s, struct sim_node *n, raft_index index, uint64_t hash);
void check_node(struct sim *s, struct sim_node *n);
void check_started(struct sim *s, struct sim_node *n);
void check_answer(struct sim *s, const struct sim_op *op, const struct op_result *result);
void check_end(struct sim *s);
void check_fini(struct sim *s);

#endif
