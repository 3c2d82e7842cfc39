/* Turns the keeper's decisions into LEASE_CLOCK and LEASE_EXPIRE entries. */
#include "stored/lease/lease_service_internal.h"

#include "lib/proto/entry.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/wire/wire.h"
#include "stored/kv/kv.h"
#include "stored/lease/lease_keeper.h"
#include "stored/lease/lease_table.h"
#include "stored/links/raftd_link.h"
#include "stored/turn/turn.h"

void lease_propose_clock(struct stored_leases *leases, struct bytes deadlines)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    proto_lease_clock_encode(
        &body, &(struct proto_lease_clock){.keeper = leases->keeper_id,
                                           .now_ms = lease_keeper_now(&leases->keeper),
                                           .granted = kv_leases(kv_of(leases))->granted,
                                           .deadlines = deadlines});
    stored_raftd_propose_own(leases->args.raftd, leases->term, PROTO_KIND_LEASE_CLOCK,
                             buf_bytes(&body));
}

/* Returns whether any lease was due. */
static bool propose_expiry(struct stored_leases *leases)
{
    buf_clear(&leases->message);
    wire_put_u64(&leases->message, leases->keeper_id);
    wire_put_u64(&leases->message, kv_leases(kv_of(leases))->granted);
    if (lease_keeper_take_due(&leases->keeper, &leases->message) == 0)
        return false;
    stored_raftd_propose_own(leases->args.raftd, leases->term, PROTO_KIND_LEASE_EXPIRE,
                             buf_bytes(&leases->message));
    return true;
}

/* Executing an entry takes about a gentle slice, so a client's write waits behind one at most. */
void lease_propose_expiries(struct stored_leases *leases)
{
    if (leases->expiring && stored_turn_take_slice(leases->args.turn) == 0)
        return;
    do
        leases->expiring = propose_expiry(leases);
    while (leases->expiring && !stored_turn_is_gentle(leases->args.turn));
    if (leases->expiring || lease_keeper_is_taking_over(&leases->keeper))
        stored_turn_request(leases->args.turn);
}

void lease_propose_deadlines(struct stored_leases *leases)
{
    buf_clear(&leases->message);
    while (lease_table_count(kv_leases(kv_of(leases))) > 0 &&
           lease_keeper_take_clock(&leases->keeper, &leases->message)) {
        lease_propose_clock(leases, buf_bytes(&leases->message));
        buf_clear(&leases->message);
    }
}
