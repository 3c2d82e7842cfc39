/*
 * Makes this stored the primary lessor while the member leads, and orders the service's work.
 *
 * A leader proposes LEASE_KEEPER with a number of its own, even without leases, so that the first
 * lease finds a primary. Once that entry is applied, each entry of an earlier primary has been
 * applied or will be ignored, and this one takes over.
 */
#include "stored/lease/lease_service_internal.h"

#include <stdlib.h>

#include "lib/proto/messages.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/v2/v2_store.h"

/* An odd multiplier that keeps the ids of processes with neighbouring generations far apart. */
static const uint64_t ID_SPREAD = 0x9e3779b97f4a7c15;

/* ---- role ---- */

static void step_down(struct stored_leases *leases)
{
    lease_keeper_stop(&leases->keeper);
    lease_proof_forget(leases);
    lease_calls_step_down(leases);
    leases->keeper_id++;
    leases->keeper_asked_ms = leases->begin_asked_ms = 0;
    /* Every read index of an earlier term was requested before this member was elected. */
    leases->predecessor_until_ms = lease_host_now_ms(leases) + LEADER_LEASE_MS;
}

void stored_leases_role(struct stored_leases *leases)
{
    struct lease_role old = leases->role;

    lease_host_get_role(leases, &leases->role);
    if (leases->role.leads == old.leads && leases->role.term == old.term)
        return;
    step_down(leases);
    lease_host_request_turn(leases);
}

void stored_leases_state_gone(struct stored_leases *leases)
{
    step_down(leases);
    lease_calls_state_gone(leases);
    lease_list_state_gone(leases);
    leases->loaded_revision = 0;
}

static void propose_number(struct stored_leases *leases, enum proto_kind kind, uint64_t value,
                           uint64_t *asked_ms)
{
    if (*asked_ms != 0 && leases->now_ms < *asked_ms + LEASE_ASK_AGAIN_MS)
        return;
    *asked_ms = leases->now_ms;
    buf_clear(&leases->message);
    proto_u64_encode(&leases->message, &(struct proto_u64){.value = value});
    lease_host_propose(leases, kind, buf_bytes(&leases->message));
}

static bool is_latest_primary(const struct stored_leases *leases)
{
    const struct lease_table *t = table_of(leases);

    return t->keeper_term == leases->role.term && t->keeper_id == leases->keeper_id;
}

static void try_keep(struct stored_leases *leases)
{
    if (is_latest_primary(leases)) {
        lease_keeper_start(&leases->keeper, table_of(leases), &leases->clock);
        leases->now_ms = leases->keeper.time.proven_at_ms; /* It has read the clock again. */
        lease_time_expect(&leases->keeper.time, 0, leases->role.election_ms);
        leases->clock.informed = true;
        if (table_of(leases)->granted == 0) /* No predecessor has a lease to renew. */
            leases->predecessor_until_ms = 0;
        leases->clock_due_ms = leases->now_ms + LEASE_CLOCK_MIN_MS;
        lease_host_took_over(leases);
    } else if (v2_store_wants_begin(kv_v2(kv_of(leases)))) {
        /* Until V2_BEGIN, the leases of v2 nodes may have other ids on other members. */
        propose_number(leases, PROTO_KIND_V2_BEGIN, (uint64_t)lease_host_unix_ns(leases),
                       &leases->begin_asked_ms);
    } else {
        propose_number(leases, PROTO_KIND_LEASE_KEEPER, leases->keeper_id,
                       &leases->keeper_asked_ms);
    }
}

/* ---- turns ---- */

/* How long the primary needs no read index for the clock's sake; UINT64_MAX: there are no leases. */
static uint64_t quiet_ms(const struct stored_leases *leases)
{
    if (lease_table_count(table_of(leases)) == 0)
        return UINT64_MAX;
    return MIN(leases->clock_due_ms - MIN(leases->clock_due_ms, leases->now_ms),
               lease_keeper_quiet_ms(&leases->keeper));
}

static void keep(struct stored_leases *leases, bool ticked)
{
    struct lease_time *time = &leases->keeper.time;
    uint64_t applied = kv_applied_index(kv_of(leases));

    if (lease_table_count(table_of(leases)) > 0)
        lease_time_check(time, leases->now_ms);
    if (applied != leases->applied_index)
        lease_time_applied(time);
    leases->applied_index = applied;
    if (ticked && leases->proof.id == 0 && quiet_ms(leases) == 0)
        leases->proof.wanted = true;
    lease_proof_take(leases);
    /* Waiting keep-alives renew their leases before any expires. */
    lease_calls_keep(leases);
    lease_propose_due(leases);
    lease_proof_ask(leases);
}

static void set_timer(struct stored_leases *leases)
{
    uint64_t after_ms = UINT64_MAX;

    if (leases->call_count > 0 || (leases->role.leads && !lease_keeper_is_active(&leases->keeper)))
        after_ms = LEASE_TICK_MS;
    else if (leases->role.leads)
        after_ms = MAX(quiet_ms(leases), (uint64_t)LEASE_TICK_MS);
    if (after_ms == UINT64_MAX)
        return;
    /* A tick that is a little early does no harm, and saves setting the timer in every turn. */
    if (leases->tick_due_ms != 0 && leases->now_ms + after_ms >= leases->tick_due_ms &&
        leases->now_ms + after_ms <= leases->tick_due_ms + 2 * LEASE_TICK_MS)
        return;
    leases->tick_due_ms = leases->now_ms + after_ms;
    lease_host_set_timer(leases, after_ms + 1); /* The clocks are rounded down. */
}

void stored_leases_work(struct stored_leases *leases)
{
    struct lease_table *t = table_of(leases);
    uint64_t now_ms = leases->now_ms = lease_host_now_ms(leases), due_ms = leases->tick_due_ms;
    bool ticked = leases->ticked || (due_ms != 0 && now_ms >= due_ms);

    if (leases->loaded_revision == 0) {
        struct kv_state state;

        kv_get_state(kv_of(leases), &state);
        leases->loaded_revision = state.revision;
        leases->loaded_index = kv_applied_index(kv_of(leases));
    }
    stored_leases_role(leases);
    lease_clock_note(&leases->clock, t, now_ms);
    if (ticked) {
        leases->ticked = false;
        leases->tick_due_ms = 0;
        leases->review = true;
        lease_calls_time_out(leases);
    }
    /* A successor's entries may arrive before the ROLE. Its margin does not cover a lease that it
     * has granted or cleared since it took over. */
    if (lease_keeper_is_active(&leases->keeper) && !is_latest_primary(leases))
        step_down(leases);
    if (leases->role.leads && !lease_keeper_is_active(&leases->keeper))
        try_keep(leases);
    if (lease_keeper_is_active(&leases->keeper)) {
        keep(leases, ticked);
    } else if (!leases->role.leads && leases->role.has_leader) {
        leases->clock.informed |= t->keeper_term == leases->role.term;
        lease_calls_forward(leases);
    }
    lease_calls_answered(leases);
    lease_list_work(leases);
    set_timer(leases);
    lease_time_expect(&leases->keeper.time, leases->tick_due_ms, leases->role.election_ms);
}

void lease_service_tick(struct stored_leases *leases)
{
    leases->ticked = true;
    lease_host_request_turn(leases);
}

/* ---- life ---- */

static uint64_t clock_ms(void *leases)
{
    return lease_host_now_ms(leases);
}

struct expiry_search {
    const struct v2_store *store;
    int64_t lease, expires_ns;
};

static bool find_expiry(void *user, struct bytes path)
{
    struct expiry_search *search = user;
    enum v2_error error;
    struct bytes cause;
    const struct v2_node *n = v2_store_find(search->store, path, &error, &cause);

    if (n != NULL && n->expiry != NULL && n->expiry->lease == search->lease)
        search->expires_ns = MAX(search->expires_ns, n->expiry->expires_ns);
    return true;
}

static uint64_t v2_left_ms(void *user, const struct lease *l)
{
    struct stored_leases *leases = user;
    struct expiry_search search = {.store = kv_v2(kv_of(leases)), .lease = l->id};
    int64_t now_ns = lease_host_unix_ns(leases);

    lease_keys_each(&l->keys, find_expiry, &search);
    if (search.expires_ns == 0) /* A node from a backup has no time on the wall clock. */
        return UINT64_MAX;
    return search.expires_ns > now_ns ? (uint64_t)(search.expires_ns - now_ns) / 1000000 + 2 : 0;
}

struct stored_leases *stored_leases_new(const struct stored_leases_args *args)
{
    struct stored_leases *leases = xcalloc(1, sizeof(*leases));

    leases->args = *args;
    lease_keeper_init(&leases->keeper, &(struct lease_keeper_args){.clock_ms = clock_ms,
                                                                   .v2_left_ms = v2_left_ms,
                                                                   .user = leases});
    lease_calls_init(leases);
    list_init(&leases->list_callers);
    leases->keeper_id = args->generation * ID_SPREAD;
    /* A response to an earlier process must not match a request of this one. */
    leases->last_forward_id = args->generation * ID_SPREAD;
    lease_host_init(leases);
    return leases;
}

void stored_leases_free(struct stored_leases *leases)
{
    if (leases == NULL)
        return;
    lease_calls_fini(leases);
    lease_list_fini(leases);
    lease_keeper_fini(&leases->keeper);
    lease_host_fini(leases);
    buf_fini(&leases->message);
    free(leases);
}
