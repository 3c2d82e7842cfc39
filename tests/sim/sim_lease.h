/* The simulator's leases: their state in a member, in the model and in a run, and their checks. */
#ifndef CONCLAVE_SIM_LEASE_H
#define CONCLAVE_SIM_LEASE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/proto/entry.h"
#include "raftd/core/raft.h"

struct event;
struct kv;
struct lease;
struct op_result;
struct proto_barrier_index;
struct sim;
struct sim_node;
struct sim_op;
struct stored_leases;

enum {
    SIM_TENANTS = 4, /* each holds the lease whose id is its number, from 1 */
};

struct model_lease {
    bool exists;
    int64_t ttl;
    uint64_t number;
    uint64_t from;     /* when a primary last restarted the TTL: microseconds, as all times here */
    uint64_t promised; /* may not end before */
    uint64_t due;      /* from and the TTL */
};

struct node_leases {
    struct stored_leases *service; /* NULL while the state machine is closed */
    uint64_t own_at;               /* when raftd has what was sent to it last */
    bool due;                      /* the service wants a turn */
};

struct sim_tenant {
    bool held;
    int64_t ttl;
    /* Of one that never stops renewing: */
    bool confirmed;         /* A keep-alive of this lease was acknowledged. */
    uint64_t next_at;       /* its next keep-alive */
    uint64_t waiting_since; /* for an acknowledgement; 0: it is not waiting */
    uint64_t keeper_id;     /* the primary that acknowledged the last `streak` keep-alives */
    uint32_t streak;
};

struct sim_span {
    uint64_t from, to;
};

struct sim_spans {
    struct sim_span *list; /* in order */
    size_t count, cap;
};

/* What is known of a lease by its number. */
struct lease_history {
    uint64_t invoked;           /* of a v2 TTL: when the client set it */
    uint64_t acknowledged;      /* when its promise was last extended */
    uint64_t anew;              /* the last takeover that found no deadline */
    uint64_t doomed, doomed_by; /* when its expiry was first proposed by the latest primary */
    uint64_t expired;
};

/* Of a whole run. */
struct sim_leases {
    struct sim_tenant tenants[SIM_TENANTS];
    uint64_t last_id; /* of processes, timers and read indexes */
    struct lease_history *history;
    size_t history_count;
    struct sim_spans out,
        up; /* The cluster surely could not accept keep-alives; it surely could. */
    uint64_t ran_at, ran_keeper;       /* the last sign of life of a primary */
    uint64_t served_at, served_keeper; /* the last sign that it was available, */
    uint64_t served_since;             /* and the first of an unbroken series */
    uint64_t wall_clock_at;            /* the last takeover that could use the wall clock */
};

/* sim_lease.c */
void lease_opened(struct sim *s, struct sim_node *n); /* the state machine was */
void lease_gone(struct sim_node *n);                  /* before it is closed */
void lease_turn(struct sim *s, struct sim_node *n);
void lease_tick(struct sim *s, struct sim_node *n);
void lease_applied(struct sim *s, struct sim_node *n, const struct sim_op *op, int outcome);
void lease_submit(struct sim *s, struct sim_node *n, struct sim_op *op);
/* False: the lease service did not request it. */
bool lease_read_index(struct sim_node *n, uint64_t id, const struct proto_barrier_index *m);
void lease_propose_own(struct sim *s, struct sim_node *n, const struct event *e); /* any EV_OWN */
bool lease_is_able(const struct sim *s, const struct sim_node *n); /* to take keep-alives */
bool lease_believes_to_lead(const struct sim_node *n);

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
void tenant_check_expiry(struct sim *s, int64_t lease);

/* sim_lease_check.c */
/* An entry of stored's own is agreed on. */
void check_lease_entry(struct sim *s, raft_term term, const struct proto_payload *p);
/* Events of a member's lease service. */
void check_lease_took_over(struct sim *s, struct stored_leases *service);
void check_lease_runs(struct sim *s, struct stored_leases *service);
void check_lease_deadlines(struct sim *s, struct stored_leases *service);
void check_lease_applied(struct sim *s, struct stored_leases *service, const struct sim_op *op);
void check_lease_doomed(struct sim *s, struct stored_leases *service, const struct lease *l);
/* A primary acknowledges a keep-alive that reached it at `arrived`. */
void check_lease_renewed(struct sim *s, const struct lease *l, uint64_t arrived);
/* A keep-alive is at a primary, which may count the TTL from now though it promises nothing. */
void check_lease_counted(struct sim *s, int64_t id);
/* It expires by an entry that was proposed then: neither early nor late. */
void check_lease_in_time(struct sim *s, const struct model_lease *l, int64_t id, uint64_t proposed);
/* It is there at the end of the run. */
void check_lease_not_over(struct sim *s, const struct model_lease *l, int64_t id);
void check_leases_end(struct sim *s);
void check_lease_fini(struct sim *s);

#endif
