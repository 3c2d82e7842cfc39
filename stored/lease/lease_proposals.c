/* Turns the keeper's decisions into LEASE_CLOCK and LEASE_EXPIRE entries. */
#include "stored/lease/lease_service_internal.h"

#include "lib/proto/entry.h"
#include "lib/util/buf.h"
#include "lib/wire/wire.h"

static void propose(struct stored_leases *leases, enum proto_kind kind)
{
    lease_host_propose(leases, kind, buf_bytes(&leases->message));
    lease_time_proposed(&leases->keeper.time, leases->now_ms);
}

void lease_propose_clock(struct stored_leases *leases)
{
    buf_clear(&leases->message);
    proto_lease_clock_encode(
        &leases->message, &(struct proto_lease_clock){.keeper = leases->keeper_id,
                                                      .now_ms = leases->keeper.time.proven_ms,
                                                      .granted = table_of(leases)->granted,
                                                      .deadlines = buf_bytes(&leases->deadlines)});
    buf_clear(&leases->deadlines);
    propose(leases, PROTO_KIND_LEASE_CLOCK);
}

/* Applying an entry takes about a throttled time slice, so a client's write waits for one at most. */
static void take_due(struct stored_leases *leases)
{
    size_t head;

    if (leases->expiring && !lease_host_take_slice(leases))
        return;
    buf_clear(&leases->message);
    wire_put_u64(&leases->message, leases->keeper_id);
    wire_put_u64(&leases->message, table_of(leases)->granted);
    head = leases->message.len;
    leases->expiring = lease_keeper_take(&leases->keeper, &leases->deadlines, &leases->message);
    if (leases->message.len > head)
        propose(leases, PROTO_KIND_LEASE_EXPIRE);
    if (leases->expiring || lease_keeper_is_sweeping(&leases->keeper))
        lease_host_request_turn(leases);
}

void lease_propose_due(struct stored_leases *leases)
{
    /* The clock is proposed when a read index has just proven it. */
    bool is_clock_due = leases->proof.confirmed.asked_ms >= leases->clock_due_ms &&
                        lease_table_count(table_of(leases)) > 0;

    if (is_clock_due)
        leases->clock_due_ms = leases->proof.confirmed.asked_ms +
                               lease_time_interval_ms(&leases->keeper.time, leases->now_ms);
    take_due(leases);
    if (is_clock_due || leases->deadlines.len > 0)
        lease_propose_clock(leases);
}
