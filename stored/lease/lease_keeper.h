/*
 * The deadlines of the primary lessor, the leader's stored, which alone decides that a lease has
 * expired. They are readings of the lease clock (lease_time.h).
 *
 *     granted,             no keep-alive
 *     renewed --> UNSETTLED --for a while--> STATED --applied--> SETTLED
 *                     ^                        |                    |
 *                     '--applied-- CLEARING <--+--- a keep-alive ---'
 *     any of them --due--> ENDING --applied--> gone
 *
 * Unsettled: the table has no deadline, so a successor grants a full TTL and a keep-alive needs no
 * entry. Stated: an entry that records the deadline is in flight. Settled: the table has the
 * deadline, which binds a successor. Clearing: the lease is renewed here, but the response waits
 * until an entry has cleared the table's deadline. Ending: an entry that expires it is in flight.
 *
 * Only an applied entry leads from STATED, CLEARING or ENDING to UNSETTLED: one that seems lost is
 * proposed again, and may still arrive. Entries must enter the log in the order in which they were
 * taken from here, or a deadline could follow the entry that clears it.
 *
 * Nothing here reads a clock or sends anything.
 */
#ifndef CONCLAVE_STORED_LEASE_KEEPER_H
#define CONCLAVE_STORED_LEASE_KEEPER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "stored/lease_table/lease_table.h"
#include "stored/lease/lease_time.h"

enum {
    LEASE_TICK_MS = 50,
    /* A primary may acknowledge a keep-alive that arrives this long after it requested its last
     * read index, and a successor adds as much. The successor may run the next release, so it may never shrink. */
    LEADER_LEASE_MS = 500,
    /* A deadline is recorded this long after the grant, unless a keep-alive is due soon. */
    LEASE_SETTLE_MS = 250,
    /* After a keep-alive it is at least this long, so that the next one needs no entry. Clients
     * renew the common TTL of 10 s after less than this. */
    LEASE_SILENCE_MS = 4000,
    LEASE_ASK_AGAIN_MS = 1000,   /* after an entry that seems lost */
    LEASE_EXPIRE_MAX = 100,      /* leases per entry */
    LEASE_EXPIRE_KEYS_MAX = 200, /* their keys, unless one lease alone has more */
    LEASE_ENDING_MAX = 4000,     /* in flight at once */
    LEASE_STATE_MAX = 1000,      /* deadlines per entry */
    LEASE_TAKE_OVER_MAX = 250,   /* at once: half a millisecond when there are a million */
};

struct lease_keeper_args {
    uint64_t (*clock_ms)(void *user); /* monotonic */
    /* What the wall clock leaves of a v2 TTL; UINT64_MAX: unknown. */
    uint64_t (*v2_left_ms)(void *user, const struct lease *l);
    void *user;
};

struct lease_keeper {
    struct lease_keeper_args args;
    struct lease_table *table; /* NULL: this is not the primary */
    struct lease_time time;    /* The caller feeds it. */
    uint64_t base_ms;          /* the lease clock at the takeover */
    uint64_t base_lost_ms;     /* time.lost_ms then */
    uint64_t v2_lost_ms;       /* time.lost_ms as far as it is being subtracted from v2 TTLs */
    uint64_t doubt_ms;         /* how much longer the outage before the takeover may have been */
    struct lease **heap;       /* from 1; by wake_ms, then id */
    size_t heap_count, heap_cap;
    struct list stated, ending; /* oldest first */
    size_t ending_count;
    uint32_t reign; /* how often it began */
    bool sweeping;  /* leases from next_id on may be of an earlier reign, or miss v2_lost_ms */
    uint64_t next_id;
};

void lease_keeper_init(struct lease_keeper *k, const struct lease_keeper_args *args);
void lease_keeper_fini(struct lease_keeper *k);

/* Takes over. A lease without a recorded deadline counts as renewed LEADER_LEASE_MS from now, which
 * covers all that a predecessor can acknowledge (lease_proof.c). Leases are taken over one by one:
 * when a request names them, and all others by the calls of lease_keeper_take that follow. */
void lease_keeper_start(struct lease_keeper *k, struct lease_table *table,
                        const struct lease_clock *noted);
void lease_keeper_stop(struct lease_keeper *k); /* the table still exists */
static inline bool lease_keeper_is_active(const struct lease_keeper *k)
{
    return k->table != NULL;
}

uint64_t lease_keeper_now(const struct lease_keeper *k); /* the lease clock, with tentative time */

enum lease_renewal {
    LEASE_RENEWED,    /* No entry can expire the lease within its TTL. */
    LEASE_WAIT,       /* until it is gone, or cleared */
    LEASE_MUST_CLEAR, /* The caller proposes {id, 0} in a LEASE_CLOCK, and waits. */
};
/* Restarts the TTL unless the lease is ending. Repeat it for as long as the keep-alive waits. */
enum lease_renewal lease_keeper_renew(struct lease_keeper *k, struct lease *l);
uint64_t lease_keeper_due_ms(struct lease_keeper *k, struct lease *l); /* of the lease clock */
/* Whole seconds left, from 0 to the TTL. */
int64_t lease_keeper_remaining(struct lease_keeper *k, struct lease *l);

/* Appends {id, deadline} for one LEASE_CLOCK and ids for one LEASE_EXPIRE. Returns whether more may
 * be due already. */
bool lease_keeper_take(struct lease_keeper *k, struct buf *deadlines, struct buf *ids);
static inline bool lease_keeper_is_sweeping(const struct lease_keeper *k)
{
    return k->table != NULL && k->sweeping;
}
/* The tentative time until a lease needs an entry, which then needs proven time; or UINT64_MAX. */
uint64_t lease_keeper_quiet_ms(const struct lease_keeper *k);

#endif
