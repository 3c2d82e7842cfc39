/* stored: renewals, as leader and through the leader. */
#include "tests/unit/stored_side.h"

#include "lib/util/macros.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/lease/lease_service_internal.h"

TestSuite(stored_leases, .init = side_setup, .fini = side_teardown, .timeout = 60);

/* ---- leases ---- */

enum { LEASE = 77, LEASE_TTL = 60 };

static bool has_proposed(struct side *d, enum proto_kind kind, struct proto_propose_own *ret)
{
    return d->own.len > 0 && proto_propose_own_decode(buf_bytes(&d->own), ret) == 0 &&
           ret->kind == kind;
}

static void grant_lease(struct side *d)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    proto_lease_grant_encode(
        &b, &(struct proto_lease_grant){.id = LEASE, .ttl = LEASE_TTL, .ttl_min = 2});
    side_expect_outcome(
        d, side_commit(d, PROTO_KIND_LEASE_GRANT, MEMBER, GENERATION, buf_bytes(&b)), OUT_OK);
}

static uint64_t renew(struct side *d)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    uint64_t id = d->next_id++;

    wire_put_i64(&b, LEASE);
    side_read(d, id, PROTO_READ_LEASE_KEEP_ALIVE, false, buf_bytes(&b));
    return id;
}

/* One answer {length, LeaseKeepAliveResponse}: TTL is field 3. */
static int64_t renewed_ttl(struct side *d, uint64_t id)
{
    struct wire_reader answer;
    struct pb_reader r;
    struct pb_field f;
    int64_t ttl = 0;

    side_expect_outcome(d, id, OUT_OK);
    answer = wire_reader(buf_bytes(&side_answer(d, id)->message));
    r = pb_reader(wire_get_bytes(&answer));
    cr_assert_eq(wire_reader_done(&answer), 0);
    while (pb_next(&r, &f))
        if (f.number == 3)
            ttl = (int64_t)f.value;
    cr_assert(!r.bad);
    return ttl;
}

static void answer_barrier_at(struct side *d, uint64_t term, uint64_t index)
{
    struct buf *b = ipc_link_begin(d->raftd, PROTO_BARRIER_INDEX, d->barrier_id);

    proto_barrier_index_encode(
        b, &(struct proto_barrier_index){.outcome = OUT_OK, .index = index, .term = term});
    ipc_link_end(d->raftd);
}

static void answer_lease_barrier(struct side *d, uint64_t term)
{
    answer_barrier_at(d, term, d->next_index - 1);
}

/* It leads, there is a lease, and its LEASE_KEEPER is committed. */
static void become_keeper(struct side *d)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct proto_propose_own m;

    side_send_role(d, 0, false);
    grant_lease(d);
    until(has_proposed(d, PROTO_KIND_LEASE_KEEPER, &m));
    cr_assert_eq(m.term, TERM);
    buf_append_bytes(&body, m.body);
    side_commit(d, PROTO_KIND_LEASE_KEEPER, MEMBER, 0, buf_bytes(&body));
    side_apply_all(d);
}

/* Answers its barriers, and commits what it says of deadlines: a quarter of a second after the grant the
 * table knows this lease's, and has to forget it before a renewal is answered. */
static void serve_until_answered(struct side *d, uint64_t id)
{
    unsigned int answered = 0;
    struct proto_propose_own m;

    while (!side_answered(d, id)) {
        if (d->barrier_count != answered) {
            answered = d->barrier_count;
            answer_lease_barrier(d, TERM);
        }
        if (has_proposed(d, PROTO_KIND_LEASE_CLOCK, &m)) {
            side_commit(d, PROTO_KIND_LEASE_CLOCK, MEMBER, 0, m.body);
            buf_clear(&d->own);
        }
        loop_run_once(loop, 10);
    }
}

Test(stored_leases, a_renewal_is_answered_only_while_it_leads_for_sure)
{
    unsigned int asked;
    uint64_t id;

    become_keeper(&one);
    id = renew(&one);
    until(one.barrier_count > 0);
    side_settle();
    cr_assert(!side_answered(&one, id), "before the barrier");
    asked = one.barrier_count;
    answer_lease_barrier(&one, 0); /* it does not lead any more, says raftd */
    until(one.barrier_count > asked);
    cr_assert(!side_answered(&one, id), "a barrier of no term of its own");
    asked = one.barrier_count;
    answer_lease_barrier(&one, TERM + 1);
    until(one.barrier_count > asked);
    cr_assert(!side_answered(&one, id), "a barrier of another term");
    serve_until_answered(&one, id);
    cr_assert_eq(renewed_ttl(&one, id), LEASE_TTL);
}

/* The lease's deadline is not in the table afterwards. */
static void renew_once(struct side *d)
{
    uint64_t id = renew(d);

    serve_until_answered(d, id);
    cr_assert_eq(renewed_ttl(d, id), LEASE_TTL);
}

Test(stored_leases, a_renewal_does_not_wait_until_its_read_index_is_applied)
{
    uint64_t id;

    become_keeper(&one);
    renew_once(&one);
    id = renew(&one);
    while (!side_answered(&one, id)) {
        answer_barrier_at(&one, TERM, one.next_index + 100);
        loop_run_once(loop, 10);
    }
    cr_assert_eq(renewed_ttl(&one, id), LEASE_TTL);
}

Test(stored_leases, a_primary_stops_when_it_applies_a_successors_entry)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    uint64_t id;

    become_keeper(&one);
    renew_once(&one);
    proto_u64_encode(&body, &(struct proto_u64){.value = 12345});
    side_commit(&one, PROTO_KIND_LEASE_KEEPER, MEMBER + 1, 0, buf_bytes(&body));
    side_apply_all(&one);
    id = renew(&one);
    side_settle();
    answer_lease_barrier(&one, TERM);
    side_settle();
    cr_assert(!side_answered(&one, id));
}

static void follow(struct side *d)
{
    struct buf *b = ipc_link_begin(d->raftd, PROTO_ROLE, 2);

    proto_raft_status_encode(b, &(struct proto_raft_status){.cluster_id = CLUSTER,
                                                            .member_id = MEMBER,
                                                            .leader_id = MEMBER + 1,
                                                            .term = TERM + 1});
    ipc_link_end(d->raftd);
}

static void answer_forward_with(struct side *d, int outcome, const int64_t *ttls, size_t count)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct buf *b = ipc_link_begin(d->raftd, PROTO_FORWARD_RESULT, d->forward_id);

    wire_put_u64(&body, d->next_index - 1);
    for (size_t i = 0; i < count; i++) {
        wire_put_i64(&body, ttls[i]);
        wire_put_i64(&body, ttls[i]);
    }
    proto_forward_result_encode(b, &(struct proto_forward_result){
                                       .outcome = (uint16_t)outcome,
                                       .body = outcome == OUT_OK ? buf_bytes(&body) : BYTES_EMPTY});
    ipc_link_end(d->raftd);
}

static void answer_forward(struct side *d, int outcome, int64_t ttl)
{
    answer_forward_with(d, outcome, &ttl, 1);
}

Test(stored_leases, a_renewal_goes_to_whoever_leads)
{
    uint64_t id;

    become_keeper(&one);
    id = renew(&one); /* its barrier is never answered: another member leads by now */
    until(one.barrier_count > 0);
    follow(&one);
    until(one.forward_count == 1);
    answer_forward(&one, OUT_NOT_LEADER, 0);
    until(one.forward_count == 2);
    cr_assert(!side_answered(&one, id));
    answer_forward(&one, OUT_OK, LEASE_TTL);
    cr_assert_eq(renewed_ttl(&one, id), LEASE_TTL);
    id = renew(&one);
    until(one.forward_count == 3);
    answer_forward(&one, OUT_OK, 0);
    cr_assert_eq(renewed_ttl(&one, id), 0, "there is no such lease");
}

Test(stored_leases, the_response_to_an_earlier_attempt_counts)
{
    uint64_t id, first;

    become_keeper(&one);
    follow(&one);
    id = renew(&one);
    until(one.forward_count == 1);
    first = one.forward_id;
    until(one.forward_count >= 2);
    one.forward_id = first;
    answer_forward(&one, OUT_OK, LEASE_TTL);
    cr_assert_eq(renewed_ttl(&one, id), LEASE_TTL);
}

Test(stored_leases, a_member_does_not_renew_a_lease_that_it_knows_as_revoked)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    uint64_t id;

    become_keeper(&one);
    follow(&one);
    pb_put_i64(&b, 1, LEASE);
    side_commit(&one, PROTO_KIND_LEASE_REVOKE, MEMBER + 1, GENERATION, buf_bytes(&b));
    side_apply_all(&one);
    id = renew(&one);
    until(one.forward_count >= 1);
    answer_forward(&one, OUT_OK, LEASE_TTL);
    cr_assert_eq(renewed_ttl(&one, id), 0);
}

/* ---- calls of several clients ---- */

enum { MISSING = 78, DEFERRED = -2, ITEM_BYTES = 9, NEXT_PART = 3 };

static uint64_t renew_with_missing(struct side *d, enum proto_read_kind kind)
{
    static const int64_t ids[] = {LEASE, MISSING};
    uint64_t id = d->next_id++;

    side_read(d, id, kind, false, bytes_of(ids, sizeof(ids)));
    return id;
}

static void expect_second_deferred(struct side *d, uint64_t id)
{
    struct wire_reader answer;

    side_expect_outcome(d, id, OUT_OK);
    answer = wire_reader(buf_bytes(&side_answer(d, id)->message));
    cr_expect_eq(pb_find_u64(wire_get_bytes(&answer), 3), LEASE_TTL);
    cr_expect_eq(wire_get_bytes(&answer).len, 0);
    cr_expect_eq(wire_reader_done(&answer), 0);
}

/* That a lease is gone needs an applied read index, and this one is never applied. */
Test(stored_leases, a_renewal_does_not_wait_for_another_clients)
{
    uint64_t own, shared;

    become_keeper(&one);
    renew_once(&one);
    own = renew_with_missing(&one, PROTO_READ_LEASE_KEEP_ALIVE);
    shared = renew_with_missing(&one, PROTO_READ_LEASE_KEEP_ALIVE_SHARED);
    while (!side_answered(&one, shared)) {
        answer_barrier_at(&one, TERM, one.next_index + 100);
        loop_run_once(loop, 10);
    }
    expect_second_deferred(&one, shared);
    cr_expect(!side_answered(&one, own), "one client's call is not split");
}

Test(stored_leases, a_follower_sends_a_shared_call_in_parts)
{
    uint64_t id;

    become_keeper(&one);
    follow(&one);
    id = renew_with_missing(&one, PROTO_READ_LEASE_KEEP_ALIVE_SHARED);
    until(one.forward_count >= 1);
    cr_expect_eq(one.forward.data[ITEM_BYTES], NEXT_PART);
    answer_forward_with(&one, OUT_OK, (int64_t[]){LEASE_TTL, DEFERRED}, 2);
    expect_second_deferred(&one, id);
}

Test(stored_leases, a_follower_asks_again_for_a_deferred_call)
{
    uint64_t first, second;

    become_keeper(&one);
    first = renew(&one); /* Both wait for a read index, and then travel together. */
    second = renew(&one);
    until(one.s.leases->call_count == 2);
    follow(&one);
    until(one.forward_count >= 1);
    cr_assert_eq(one.forward.len, 2 * ITEM_BYTES);
    cr_expect_eq(one.forward.data[ITEM_BYTES], NEXT_PART);
    answer_forward_with(&one, OUT_OK, (int64_t[]){DEFERRED, LEASE_TTL}, 2);
    cr_expect_eq(renewed_ttl(&one, second), LEASE_TTL);
    until(one.forward.len == ITEM_BYTES);
    cr_assert(!side_answered(&one, first));
    answer_forward(&one, OUT_OK, LEASE_TTL);
    cr_expect_eq(renewed_ttl(&one, first), LEASE_TTL);
}

static void grant_as(struct side *d, int64_t id, int64_t ttl)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    proto_lease_grant_encode(&b, &(struct proto_lease_grant){.id = id, .ttl = ttl, .ttl_min = 2});
    side_commit(d, PROTO_KIND_LEASE_GRANT, MEMBER, 0, buf_bytes(&b));
}

/* More than one slice holds, so that the worker takes part; ends fall as ids rise. */
Test(stored_leases, all_are_listed_by_end)
{
    enum { COUNT = 3000 };
    struct pb_reader r;
    struct pb_field f;
    int64_t expected = COUNT;
    uint64_t first, second;

    become_keeper(&one);
    for (int64_t id = 1; id <= COUNT; id++)
        if (id != LEASE)
            grant_as(&one, id, LEASE_TTL + (COUNT - id) * 10);
    side_apply_all(&one);
    first = one.next_id++;
    second = one.next_id++;
    side_read(&one, first, PROTO_READ_LEASES, false, BYTES_EMPTY);
    side_read(&one, second, PROTO_READ_LEASES, false, BYTES_EMPTY);
    side_expect_outcome(&one, first, OUT_OK);
    side_expect_outcome(&one, second, OUT_OK);
    r = pb_reader(buf_bytes(&side_answer(&one, second)->message));
    while (pb_next(&r, &f)) {
        struct pb_reader status = pb_reader(f.bytes);
        struct pb_field id;

        if (f.number != 2)
            continue;
        cr_assert(pb_next(&status, &id));
        if (id.value == LEASE)
            continue; /* granted first, with the shortest TTL */
        expected -= expected == LEASE;
        cr_assert_eq(id.value, (uint64_t)expected--);
    }
    cr_assert_eq(expected, 0);
}

/* A gatewayd whose link breaks asks again with the same id: what it asked before gets no answer. */
Test(stored_leases, a_list_is_for_the_connection_that_asked)
{
    enum { COUNT = 20000 };
    uint64_t id;

    become_keeper(&one);
    for (int64_t lease = 1; lease <= COUNT; lease++)
        if (lease != LEASE)
            grant_as(&one, lease, LEASE_TTL);
    side_apply_all(&one);
    id = one.next_id++;
    side_read(&one, id, PROTO_READ_LEASES, false, BYTES_EMPTY);
    until(one.s.leases->list != NULL);
    ipc_link_stop(one.gateway, 0);
    one.gateway = side_link_start(&one, "stored.gw0", false, &side_gateway_ops);
    one.gateway_up = false;
    until(one.gateway_up);
    side_read(&one, id, PROTO_READ_LEASES, false, BYTES_EMPTY);
    side_expect_outcome(&one, id, OUT_OK);
    side_settle();
    cr_expect_eq(side_answer(&one, id)->message.len, side_answer(&one, id)->total_bytes);
}
