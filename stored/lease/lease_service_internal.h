/* The state of the lease service, shared by the files that implement it. */
#ifndef CONCLAVE_STORED_LEASE_LEASE_SERVICE_INTERNAL_H
#define CONCLAVE_STORED_LEASE_LEASE_SERVICE_INTERNAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "lib/util/list.h"
#include "stored/lease/lease_clock.h"
#include "stored/lease/lease_keeper.h"
#include "stored/lease/lease_service.h"
#include "stored/state/state.h"

struct kv;
struct lease_list;
struct loop_timer;

enum { LEASE_TICK_MS = 50 };

struct stored_leases {
    struct stored_leases_args args;
    struct loop_timer *timer;
    bool dozing;          /* the timer skips ticks in which nothing would be due */
    uint64_t tick_due_ms; /* when the timer should fire next */
    struct buf message;   /* for encoding */

    /* the role */
    bool leads;
    uint64_t term; /* of the last ROLE; 0: none */
    struct lease_clock clock;
    struct lease_keeper keeper;
    uint64_t keeper_id; /* changes with the role, so that older proposals do not count */
    uint64_t keeper_asked_ms, begin_asked_ms;
    bool expiring;           /* more leases may be due than the last entry ended */
    uint64_t grace_until_ms; /* no lease expires before; 0: no stall since the last expiries */

    /* calls; lease_calls.c draws their way through these lists */
    struct list fresh, asked, parked, forwards, answered;
    size_t call_count;
    uint64_t barrier_id; /* 0: no barrier is under way */
    uint64_t barrier_term, barrier_asked_ms, barrier_index;
    bool barrier_known;
    uint64_t last_forward_id;
    uint64_t hold_until_ms; /* the end of the pause after a refusal */
    uint64_t seen_changes;  /* the table's count when calls were parked */
    struct buf clears;      /* deadlines that the table must forget */
    uint64_t renewed_total;

    /* lists of all leases */
    struct lease_list *list;  /* being made or sent; NULL: none */
    struct list list_callers; /* waiting for the next list */
    size_t list_caller_count;
};

static inline struct kv *kv_of(const struct stored_leases *leases)
{
    return stored_state_kv(leases->args.state);
}

static inline uint64_t lease_now_ms(const struct stored_leases *leases)
{
    return loop_now_ms(leases->args.loop);
}

static inline uint64_t stored_leases_clock_ms(void *user)
{
    (void)user;
    return loop_clock_ns() / 1000000;
}

static inline void stored_leases_start_ticks(struct stored_leases *leases)
{
    if (leases->dozing || !loop_timer_active(leases->timer)) {
        loop_timer_start(leases->timer, LEASE_TICK_MS, LEASE_TICK_MS);
        leases->tick_due_ms = stored_leases_clock_ms(NULL) + LEASE_TICK_MS;
    }
    leases->dozing = false;
}

void lease_propose_clock(struct stored_leases *leases, struct bytes deadlines);
void lease_propose_expiries(struct stored_leases *leases);
void lease_propose_deadlines(struct stored_leases *leases);

void lease_calls_init(struct stored_leases *leases);
void lease_calls_fini(struct stored_leases *leases);
/* On the keeper: asks for barriers and answers calls. */
void lease_calls_keep(struct stored_leases *leases);
/* On a follower: sends fresh calls to the leader. */
void lease_calls_forward(struct stored_leases *leases);
/* Passes the leader's answers on to the gatewayds. */
void lease_calls_answered(struct stored_leases *leases);
/* Ends calls that timed out, and repeats those whose message or entry may be lost. */
void lease_calls_tick(struct stored_leases *leases);
/* After a change of role or of state, calls start again. */
void lease_calls_step_down(struct stored_leases *leases);
void lease_calls_state_gone(struct stored_leases *leases);

void lease_list_work(struct stored_leases *leases);
void lease_list_state_gone(struct stored_leases *leases);
void lease_list_fini(struct stored_leases *leases);

#endif
