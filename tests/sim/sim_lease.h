/* The simulator's leases: their state in a member, in the model and in a run, and their checks. */
#ifndef CONCLAVE_SIM_LEASE_H
#define CONCLAVE_SIM_LEASE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/proto/entry.h"
#include "raftd/core/raft.h"
#include "stored/lease/lease_clock.h"
#include "stored/lease/lease_keeper.h"

struct event;
struct op_result;
struct sim;
struct sim_node;
struct sim_op;

enum {
    SIM_TENANTS = 4, /* each holds the lease whose id is its number, from 1 */
};

struct model_lease {
    bool exists;
    int64_t ttl;
    uint64_t number;
    uint64_t from;     /* granted, or renewed last: microseconds, as all times here */
    uint64_t promised; /* may not end before */
    uint64_t due;      /* what is after that is late */
};

/* What stored has about leases, beside the table. */
struct node_leases {
    struct sim *sim;
    struct sim_node *node;
    bool open; /* with the state machine */
    struct lease_keeper keeper;
    struct lease_clock clock;
    uint64_t keeper_id, keeper_asked;
    bool leads; /* as of the last ROLE */
    raft_term term;
    raft_term news_term;             /* of the ROLE that is on its way, */
    uint64_t deaf_until;             /* and when it arrives at the earliest */
    uint64_t calls[SIM_TENANTS * 2]; /* renewals that wait: operations */
    size_t call_count, asked_count;  /* the first of them wait for the barrier */
    uint64_t barrier_id, barrier_asked;
    raft_term barrier_term;
    raft_index barrier_index;
    bool barrier_known;
    uint64_t own_at;       /* when raftd has what was sent to it last */
    uint64_t seen_changes; /* of the table, when calls were last looked at */
    bool parked;           /* what waits, waits for a change of the table, or the tick */
    bool due;              /* there is something to look at */
};

struct sim_gap {
    uint64_t from, to;
};

/* Of a whole run. */
struct sim_leases {
    struct {
        bool held;
        int64_t ttl;
    } tenants[SIM_TENANTS];
    uint64_t keeper_ids, barrier_ids;
    uint64_t *own; /* when stored's own entries were proposed; their request ids count from 1 */
    size_t own_count, own_cap;
    struct sim_gap *gaps; /* without a keeper that could have entries committed */
    size_t gap_count, gap_cap;
    uint64_t keeper_said; /* when its newest agreed entry was proposed */
    bool keeper_changed;  /* since then */
    uint64_t *lease_ends; /* when a lease expired, by its number; 0: it did not */
    size_t lease_end_count;
    uint64_t renewed_count, expired_count;
};

/* sim_lease.c */
void lease_opened(struct sim *s, struct sim_node *n); /* the state machine was */
void lease_gone(struct sim_node *n);                  /* before it is closed */
void lease_turn(struct sim *s, struct sim_node *n);
void lease_tick(struct sim *s, struct sim_node *n);
void lease_applied(struct sim *s, struct sim_node *n, const struct sim_op *op, int outcome);
void lease_submit(struct sim *s, struct sim_node *n, struct sim_op *op);
/* False: not a barrier of leases. */
bool lease_barrier(struct sim_node *n, const struct raft_read_state *rs);
void lease_propose_own(struct sim *s, struct sim_node *n, const struct event *e);

/* Entries that stored proposes, not a client. */
static inline bool lease_is_own(enum proto_kind kind)
{
    return kind >= PROTO_KIND_LEASE_KEEPER && kind <= PROTO_KIND_LEASE_EXPIRE;
}

/* sim_tenant.c */
void tenants_start(struct sim *s);
void tenant_next(struct sim *s, size_t tenant);
void tenant_answered(struct sim *s, const struct sim_op *op, const struct op_result *result);
void tenant_swap(struct sim *s, size_t tenant);

/* sim_lease_check.c */
/* An entry of stored's own is agreed on. */
void check_lease_entry(struct sim *s, raft_term term, const struct proto_payload *p);
/* A keeper has renewed; asked: when it began to make sure that it leads. */
void check_lease_renewed(struct sim *s, const struct lease *l, uint64_t asked);
/* A keeper counts the TTL from now, though nobody was promised anything. */
void check_lease_counted(struct sim *s, const struct lease *l);
/* It ends by an entry that was proposed then: neither early nor late. */
void check_lease_in_time(struct sim *s, const struct model_lease *l, int64_t id, uint64_t proposed);
/* It is there at the end of the run. */
void check_lease_not_over(struct sim *s, const struct model_lease *l, int64_t id);
void check_leases_end(struct sim *s);
void check_lease_gap(struct sim *s, uint64_t from, uint64_t to);
void check_lease_fini(struct sim *s);

#endif
