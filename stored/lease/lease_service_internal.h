/* The state of the lease service, shared by the files that implement it. */
#ifndef CONCLAVE_STORED_LEASE_LEASE_SERVICE_INTERNAL_H
#define CONCLAVE_STORED_LEASE_LEASE_SERVICE_INTERNAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "lib/util/containers/list.h"
#include "stored/kv/kv.h"
#include "stored/lease/lease_clock.h"
#include "stored/lease/lease_host.h"
#include "stored/lease/lease_keeper.h"
#include "stored/lease/lease_service.h"

struct lease_list;
struct loop_timer;

enum { LEASE_HOLD_MS = 50 }; /* after a refusal, before asking again */

/* One request for a read index. They are numbered from 1. */
struct lease_round {
    uint64_t number; /* 0: none */
    uint64_t asked_ms, index, auth_index;
};

/* What the primary knows from read indexes of its term (lease_proof.c). */
struct lease_proof {
    uint64_t id; /* of the request in flight; 0: none is */
    bool arrived;
    struct lease_round asked, confirmed;
    struct lease_round applying,
        applied; /* the confirmed ones whose index is awaited, and reached */
    uint64_t hold_until_ms;
    bool wanted;
};

struct stored_leases {
    struct stored_leases_args args;
    struct loop_timer *timer;
    uint64_t tick_due_ms; /* when the timer should fire; 0: it is not set */
    bool ticked;
    uint64_t now_ms;         /* read at the start of the turn's work */
    struct buf message;      /* for encoding */
    int64_t loaded_revision; /* of the state's first turn; 0 before that */
    uint64_t loaded_index;   /* the applied index at that time */

    /* the role */
    struct lease_role role;
    struct lease_clock clock;
    struct lease_keeper keeper;
    struct lease_proof proof;
    uint64_t keeper_id; /* changes with the role, so that older proposals do not count */
    uint64_t keeper_asked_ms, begin_asked_ms;
    uint64_t predecessor_until_ms; /* No earlier primary renews for a keep-alive that is later. */
    uint64_t applied_index;        /* in the last turn */
    uint64_t clock_due_ms;         /* when the clock is to be proposed next */
    bool expiring;                 /* more leases may be due than the last entry took */

    /* calls; lease_calls.c draws their way through these lists */
    struct list fresh, waiting, forwards, answered;
    size_t call_count;
    uint64_t last_forward_id;
    bool review;           /* the waiting calls may be able to finish */
    uint64_t seen_changes; /* the table's count at the last review */
    struct buf deadlines;  /* for the next LEASE_CLOCK */
    uint64_t renewed_total;

    /* lists of all leases */
    struct lease_list *list;  /* being made or sent; NULL: none */
    struct list list_callers; /* waiting for the next list */
    size_t list_caller_count;
};

static inline struct kv *kv_of(const struct stored_leases *leases)
{
    return lease_host_kv(leases);
}

static inline struct lease_table *table_of(const struct stored_leases *leases)
{
    return kv_leases(kv_of(leases));
}

void lease_service_tick(struct stored_leases *leases);

/* Proposes the clock with leases->deadlines, and empties these. */
void lease_propose_clock(struct stored_leases *leases);
/* Proposes the entries that are due. */
void lease_propose_due(struct stored_leases *leases);

/* The start and the end of the primary's turn: takes a read index, and requests one if wanted. */
void lease_proof_take(struct stored_leases *leases);
void lease_proof_ask(struct stored_leases *leases);
void lease_proof_forget(struct stored_leases *leases);
/* The round that a call needs which arrives now. */
uint64_t lease_proof_next_round(const struct stored_leases *leases);
/* Whether every successor lets an unsettled lease live for its TTL after arrived_ms. This and the
 * next function see to it that a missing read index is requested. */
bool lease_proof_covers(struct stored_leases *leases, uint64_t round, uint64_t arrived_ms,
                        const struct lease *l);
/* Whether all entries are applied that were committed when the call arrived. */
bool lease_proof_is_current(struct stored_leases *leases, uint64_t round);
/* The same for those entries alone that change users or roles, or are logouts. */
bool lease_proof_has_current_auth(struct stored_leases *leases, uint64_t round);

void lease_calls_init(struct stored_leases *leases);
void lease_calls_fini(struct stored_leases *leases);
/* On the primary: renews leases, and responds to the calls that allow it. */
void lease_calls_keep(struct stored_leases *leases);
/* On a follower: sends calls to the leader, and repeats those that may be lost. */
void lease_calls_forward(struct stored_leases *leases);
/* Passes the leader's responses on to the gatewayds. */
void lease_calls_answered(struct stored_leases *leases);
void lease_calls_time_out(struct stored_leases *leases);
/* After a change of role or of state, calls start again. */
void lease_calls_step_down(struct stored_leases *leases);
void lease_calls_state_gone(struct stored_leases *leases);

void lease_list_work(struct stored_leases *leases);
void lease_list_state_gone(struct stored_leases *leases);
void lease_list_fini(struct stored_leases *leases);

#endif
