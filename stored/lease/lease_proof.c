/*
 * The primary lessor's read indexes, which prove that it leads and that the cluster is available.
 *
 * A read index of the primary's term that was requested at t shows that no successor took over
 * before t. The successor counts an unsettled lease as renewed LEADER_LEASE_MS after its takeover, so
 * the read index covers every keep-alive that arrives before t + LEADER_LEASE_MS. Only the times of
 * the request and of the arrival matter: a slow response, or a pause at any point, changes nothing.
 *
 * One request is in flight at a time, and raftd responds to each.
 */
#include "stored/lease/lease_service_internal.h"

#include <assert.h>

#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/sim_bug.h"

static void begin_round(struct stored_leases *leases)
{
    struct lease_proof *p = &leases->proof;

    p->asked = (struct lease_round){.number = p->asked.number + 1, .asked_ms = leases->now_ms};
    p->wanted = false;
    lease_time_asked(&leases->keeper.time, leases->now_ms);
}

static bool is_own_proof(const struct stored_leases *leases)
{
    return leases->role.sole_voter || SIM_BUG(LEASE_NO_BARRIER);
}

void lease_proof_ask(struct stored_leases *leases)
{
    struct lease_proof *p = &leases->proof;

    if (!p->wanted || p->id != 0 || leases->now_ms < p->hold_until_ms)
        return;
    begin_round(leases);
    p->id = lease_host_ask_read_index(leases);
}

bool stored_leases_barrier_index(struct stored_leases *leases, uint64_t id,
                                 const struct proto_barrier_index *m)
{
    struct lease_proof *p = &leases->proof;
    uint64_t now_ms;

    if (id == 0 || id != p->id)
        return false;
    now_ms = lease_host_now_ms(leases);
    if (m->outcome == OUT_OK && m->term == leases->role.term &&
        !(SIM_BUG(LEASE_SLOW_READ_INDEX) &&
          now_ms - p->asked.asked_ms >= leases->role.election_ms / 10)) {
        p->arrived = true;
        p->asked.index = m->index;
        p->asked.auth_index = m->auth_index;
    } else {
        p->id = 0;
        p->wanted = true;
        p->hold_until_ms = now_ms + LEASE_HOLD_MS;
    }
    lease_host_request_turn(leases);
    return true;
}

/* The oldest awaited index is kept, or a member that is always a little behind would reach none. */
static void note_applied(struct stored_leases *leases)
{
    struct lease_proof *p = &leases->proof;
    uint64_t before = p->applied.number;

    if (p->applying.index <= leases->applied_index) {
        p->applied = p->confirmed.index <= leases->applied_index ? p->confirmed : p->applying;
        p->applying = p->confirmed;
    }
    leases->review |= p->applied.number != before;
}

void lease_proof_take(struct stored_leases *leases)
{
    struct lease_proof *p = &leases->proof;

    if (is_own_proof(leases) && (p->wanted || leases->call_count > 0)) {
        begin_round(leases);
        p->arrived = true;
    }
    if (p->arrived) {
        assert(p->asked.number > p->confirmed.number);
        p->arrived = false;
        p->id = 0;
        p->confirmed = p->asked;
        leases->review = true;
        lease_time_confirmed(&leases->keeper.time, p->confirmed.asked_ms, leases->now_ms);
    }
    note_applied(leases);
}

void lease_proof_forget(struct stored_leases *leases)
{
    leases->proof = (struct lease_proof){.asked.number = leases->proof.asked.number};
}

uint64_t lease_proof_next_round(const struct stored_leases *leases)
{
    return leases->proof.asked.number + 1;
}

static bool round_covers(const struct stored_leases *leases, const struct lease_round *r,
                         uint64_t round, uint64_t arrived_ms)
{
    return r->number >= round || (r->number != 0 && arrived_ms < r->asked_ms + LEADER_LEASE_MS);
}

bool lease_proof_covers(struct stored_leases *leases, uint64_t round, uint64_t arrived_ms,
                        const struct lease *l)
{
    struct lease_proof *p = &leases->proof;
    /* After a whole TTL the response would promise nothing, and the lease may be gone. */
    bool covers = round_covers(leases, &p->confirmed, round, arrived_ms) &&
                  leases->now_ms < p->confirmed.asked_ms + (uint64_t)l->ttl * 1000;
    /* While keep-alives flow, the next read index is there before this one runs out. */
    bool is_aging = arrived_ms >= p->confirmed.asked_ms + LEADER_LEASE_MS / 2;

    if (p->id == 0 && (!covers || is_aging))
        p->wanted = true;
    return covers;
}

bool lease_proof_is_current(struct stored_leases *leases, uint64_t round)
{
    struct lease_proof *p = &leases->proof;

    if (p->id == 0 && p->confirmed.number < round)
        p->wanted = true;
    return p->applied.number >= round;
}

bool lease_proof_has_current_auth(struct stored_leases *leases, uint64_t round)
{
    const struct lease_round *r = &leases->proof.confirmed;

    return lease_proof_is_current(leases, round) ||
           (r->number >= round && r->auth_index <= leases->applied_index);
}
