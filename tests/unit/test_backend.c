/* The backend between two daemons that the test plays: each call ends exactly once, whatever the
 * other sides do. */
#include <criterion/criterion.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "gatewayd/backend/backend.h"
#include "gatewayd/v3/renewals.h"
#include "lib/ipc/ipc.h"
#include "lib/loop/loop.h"
#include "lib/proto/entry.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/util/buf.h"
#include "lib/wire/wire.h"
#include "tests/unit/backend_sides.h"

/* A call and how often it ended. */
struct probe {
    struct backend_call call;
    int ends, outcome;
    size_t bytes;
};

static char dir[64];
static struct loop *loop;
static struct side raftd, stored;
static struct backend *backend;

static void setup(void)
{
    strcpy(dir, "/tmp/conclave-test-backend-XXXXXX");
    cr_assert_not_null(mkdtemp(dir));
    loop = loop_new();
    side_start(&raftd, loop, PROTO_DAEMON_RAFTD, dir);
    side_start(&stored, loop, PROTO_DAEMON_STORED, dir);
    cr_assert_eq(backend_new(&(struct backend_args){.loop = loop,
                                                    .run_dir = dir,
                                                    .generation = 5,
                                                    .request_timeout_ms = 400,
                                                    .inflight_bytes_max = 1 << 20},
                             &backend),
                 0);
    WAIT(loop, raftd.up && stored.up && backend_ready(backend));
}

static void teardown(void)
{
    backend_free(backend);
    side_stop(&raftd);
    side_stop(&stored);
    loop_free(loop);
    rmdir(dir);
}

TestSuite(backend, .init = setup, .fini = teardown, .timeout = 60);

static void done(struct backend_call *call, int outcome, struct bytes part, uint64_t total_bytes)
{
    struct probe *p = (struct probe *)call;

    cr_expect_eq(p->ends, 0, "ended before");
    p->bytes += part.len;
    p->outcome = outcome;
    p->ends += outcome != OUT_OK || p->bytes == total_bytes;
}

static void read_begin(struct probe *p)
{
    *p = (struct probe){.call = {.done = done, .body = BYTES_LIT("range")}};
    backend_read(backend, &p->call, PROTO_READ_RANGE, true);
}

static void propose_begin(struct probe *p)
{
    *p = (struct probe){.call = {.done = done, .body = BYTES_LIT("put")}};
    backend_propose(backend, &p->call, PROTO_KIND_PUT);
}

static void send_part(uint64_t id, int outcome, const char *part, uint64_t total)
{
    struct buf *b = ipc_link_begin(stored.link, PROTO_RESULT, id);

    cr_assert_not_null(b);
    proto_result_encode(b, &(struct proto_result){.outcome = (uint16_t)outcome,
                                                  .total_bytes = total,
                                                  .part = bytes_str(part)});
    ipc_link_end(stored.link);
}

static void pass_ms(uint64_t ms)
{
    uint64_t until = loop_clock_ns() + ms * 1000000;

    WAIT(loop, loop_clock_ns() >= until);
}

/* A client on a slow line takes longer for a large answer than a request may take to begin. */
Test(backend, a_long_answer_has_no_time_limit)
{
    struct probe p;

    read_begin(&p);
    WAIT(loop, stored.frame_count == 1);
    send_part(p.call.id, OUT_OK, "first", 10);
    WAIT(loop, p.bytes == 5);
    pass_ms(900);
    send_part(p.call.id, OUT_OK, "later", 10);
    WAIT(loop, p.ends == 1);
    cr_expect_eq(p.outcome, OUT_OK);
    cr_expect_eq(p.bytes, 10u);
    cr_expect_eq(stored.frame_count, 1u, "a CANCEL was sent");

    /* but the client's own limit holds */
    p = (struct probe){.call = {.done = done, .body = BYTES_LIT("range")}};
    p.call.deadline_ns = loop_now_ns(loop) + 300000000;
    backend_read(backend, &p.call, PROTO_READ_RANGE, false);
    WAIT(loop, stored.frame_count == 2);
    send_part(p.call.id, OUT_OK, "first", 10);
    WAIT(loop, p.ends == 1);
    cr_expect_eq(p.outcome, OUT_TIMEOUT);
    WAIT(loop, stored.frame_count == 3);
    cr_expect_eq(stored.frames[2].type, PROTO_CANCEL);
}

Test(backend, a_write_whose_response_is_canceled_is_not_called_a_read)
{
    struct probe p;

    propose_begin(&p);
    WAIT(loop, raftd.frame_count == 1);
    send_part(p.call.id, OUT_OK, "", 1 << 20);
    send_part(p.call.id, OUT_READ_TOO_SLOW, "", 0);
    WAIT(loop, p.ends == 1);
    cr_expect_eq(p.outcome, OUT_TIMEOUT_CONN_LOST);
}

Test(backend, stored_stops_working_on_the_response_of_an_abandoned_write)
{
    struct probe early, late;

    propose_begin(&early);
    propose_begin(&late);
    backend_cancel(backend, &early.call);
    send_part(late.call.id, OUT_OK, "", UINT64_MAX);
    send_part(early.call.id, OUT_OK, "", UINT64_MAX);
    WAIT(loop, stored.frame_count == 1);
    cr_expect_eq(late.ends, 0);
    backend_cancel(backend, &late.call);
    WAIT(loop, stored.frame_count == 2);
    cr_expect_eq(stored.frames[0].type, PROTO_CANCEL);
    cr_expect_eq(stored.frames[1].type, PROTO_CANCEL);
}

Test(backend, only_reads_of_the_partial_service_are_sent)
{
    struct probe plain;
    struct probe recovery = {.call = {.done = done, .partial_service = MEMBER_SERVES_RECOVERY}};
    struct probe renewal = {.call = {.done = done, .partial_service = MEMBER_SERVES_KEEP_ALIVES}};

    side_stop(&stored);
    stored.holds_service = true;
    side_start(&stored, loop, PROTO_DAEMON_STORED, dir);
    WAIT(loop, stored.up);
    side_serve(&stored, MEMBER_SERVES_KEEP_ALIVES);
    WAIT(loop, backend_service(backend) == MEMBER_SERVES_KEEP_ALIVES);
    read_begin(&plain);
    backend_read(backend, &recovery.call, PROTO_READ_RANGE, false);
    backend_read(backend, &renewal.call, PROTO_READ_RANGE, false);
    WAIT(loop, stored.frame_count >= 1);
    cr_expect_eq(stored.frames[0].id, renewal.call.id);
    WAIT(loop, plain.ends == 1 && recovery.ends == 1 && renewal.ends == 1);
    for (size_t i = 1; i < stored.frame_count; i++)
        cr_expect_eq(stored.frames[i].type, PROTO_CANCEL);
}

/* An answer that does not begin ends in time, and what comes after that finds nothing. */
Test(backend, ends_once)
{
    struct probe late, answered, twice;
    struct buf *b;

    read_begin(&late);
    WAIT(loop, late.ends == 1);
    cr_expect_eq(late.outcome, OUT_TIMEOUT);
    send_part(late.call.id, OUT_OK, "late", 4);

    propose_begin(&answered);
    propose_begin(&twice);
    WAIT(loop, raftd.frame_count == 2);
    send_part(answered.call.id, OUT_OK, "", 0);
    send_part(answered.call.id, OUT_OK, "", 0);
    b = ipc_link_begin(raftd.link, PROTO_PROPOSE_FAILED, twice.call.id);
    proto_outcome_encode(b, &(struct proto_outcome){.outcome = OUT_TIMEOUT_LEADER_FAIL});
    ipc_link_end(raftd.link);
    WAIT(loop, twice.ends == 1 && answered.ends == 1);
    cr_expect_eq(answered.outcome, OUT_OK);
    cr_expect_eq(twice.outcome, OUT_TIMEOUT_LEADER_FAIL);
    send_part(twice.call.id, OUT_OK, "", 0);
    pass_ms(100);
    cr_expect_eq(backend_call_count(backend), 0u);
    cr_expect_eq(late.ends + answered.ends + twice.ends, 3);
}

/* A write whose client has stopped waiting is not made, neither at once nor when the daemons are
 * back. */
Test(backend, late_proposals_are_not_sent)
{
    struct probe late = {.call = {.done = done, .body = BYTES_LIT("put")}}, waiting = late;

    late.call.deadline_ns = loop_now_ns(loop);
    backend_propose(backend, &late.call, PROTO_KIND_PUT);
    cr_expect_eq(late.ends, 1);
    cr_expect_eq(late.outcome, OUT_TIMEOUT);

    side_stop(&stored);
    WAIT(loop, !backend_ready(backend));
    waiting.call.deadline_ns = loop_now_ns(loop) + 1000000;
    backend_propose(backend, &waiting.call, PROTO_KIND_PUT);
    cr_expect_eq(waiting.ends, 0);
    while (loop_clock_ns() <= waiting.call.deadline_ns)
        ;
    side_start(&stored, loop, PROTO_DAEMON_STORED, dir);
    WAIT(loop, backend_ready(backend) && waiting.ends == 1);
    cr_expect_eq(waiting.outcome, OUT_TIMEOUT);
    cr_expect_eq(raftd.frame_count, 0u);
    cr_expect_eq(backend_call_count(backend), 0u);
}

Test(backend, a_removed_member_proposes_nothing)
{
    struct proto_raft_status status = *backend_status(backend);
    struct probe put;

    status.is_removed = true;
    proto_raft_status_encode(ipc_link_begin(raftd.link, PROTO_RAFT_STATUS, 0), &status);
    ipc_link_end(raftd.link);
    WAIT(loop, backend_status(backend)->is_removed);
    propose_begin(&put);
    cr_assert_eq(put.ends, 1);
    cr_expect_eq(put.outcome, OUT_NO_LEADER);
}

Test(backend, a_stopping_member_does_not_wait_for_raftd)
{
    struct probe put, get;

    side_stop(&raftd);
    WAIT(loop, !backend_ready(backend));
    propose_begin(&put);
    read_begin(&get);
    backend_note_stop(backend);
    WAIT(loop, put.ends == 1 && get.ends == 1);
    cr_expect_eq(put.outcome, OUT_NO_LEADER);
    cr_expect_eq(get.outcome, OUT_NO_LEADER);
    side_start(&raftd, loop, PROTO_DAEMON_RAFTD, dir);
}

/* stored goes away: what it had not begun to answer is asked again, a begun answer cannot go on,
 * and a proposal is never made a second time. */
Test(backend, stored_restarts)
{
    struct probe fresh, begun, put;

    read_begin(&fresh);
    read_begin(&begun);
    propose_begin(&put);
    WAIT(loop, stored.frame_count == 2 && raftd.frame_count == 1);
    send_part(begun.call.id, OUT_OK, "first", 10);
    WAIT(loop, begun.bytes == 5);
    side_stop(&stored);
    WAIT(loop, begun.ends == 1 && put.ends == 1);
    cr_expect_eq(begun.outcome, OUT_TIMEOUT_CONN_LOST);
    cr_expect_eq(put.outcome, OUT_TIMEOUT_CONN_LOST);
    cr_expect_eq(fresh.ends, 0);
    side_start(&stored, loop, PROTO_DAEMON_STORED, dir);
    WAIT(loop, stored.frame_count == 1);
    cr_expect_eq(stored.frames[0].id, fresh.call.id);
    send_part(fresh.call.id, OUT_OK, "again", 5);
    send_part(put.call.id, OUT_OK, "", 0);
    WAIT(loop, fresh.ends == 1);
    cr_expect_eq(fresh.outcome, OUT_OK);
    pass_ms(100);
    cr_expect_eq(raftd.frame_count, 1u);
    cr_expect_eq(backend_call_count(backend), 0u);
}

/* Renewals: streams of keep-alives in front of the backend. */

struct stream {
    struct renewal_share share;
    int ends, outcome;
    char answers[32]; /* one after the other */
};

static void on_renewed(struct renewal_share *share, int outcome, struct bytes answers)
{
    struct stream *s = (struct stream *)share;
    struct wire_reader r = wire_reader(answers);

    s->ends++;
    s->outcome = outcome;
    while (r.pos < r.end) {
        struct bytes one = wire_get_bytes(&r);

        strncat(s->answers, (const char *)one.data, one.len);
    }
}

static void renew(struct renewals *r, struct stream *s, size_t count)
{
    static const int64_t ids[] = {11, 12, 13};

    *s = (struct stream){.share.done = on_renewed};
    renewals_ask(r, &s->share, BYTES_EMPTY, bytes_of(ids, count * sizeof(ids[0])));
}

static void tell_auth(bool enabled)
{
    struct buf *b = ipc_link_begin(stored.link, PROTO_AUTH_CHANGED, 0);

    cr_assert_not_null(b);
    proto_auth_state_encode(b, &(struct proto_auth_state){.enabled = enabled, .revision = 1});
    ipc_link_end(stored.link);
    WAIT(loop, backend_auth_is_off(backend) == !enabled);
}

static void answer_renewals(uint64_t id, const char *letters)
{
    CLEANUP(buf_fini) struct buf answers = BUF_INIT;
    struct buf *b = ipc_link_begin(stored.link, PROTO_RESULT, id);

    for (const char *p = letters; *p != '\0'; p++)
        wire_put_bytes(&answers, bytes_of(p, *p == '-' ? 0 : 1));
    cr_assert_not_null(b);
    proto_result_encode(
        b, &(struct proto_result){.total_bytes = answers.len, .part = buf_bytes(&answers)});
    ipc_link_end(stored.link);
}

/* One question for all, and each gets what it asked for, also when one of them has left. */
Test(backend, renewals_of_a_turn_go_together)
{
    struct renewals *r = renewals_new(loop, backend);
    struct stream a, b, c;

    tell_auth(false);
    renew(r, &a, 2);
    renew(r, &b, 3);
    renew(r, &c, 1);
    WAIT(loop, stored.frame_count == 1);
    renewals_cancel(&b.share);
    answer_renewals(stored.frames[0].id, "abcdef");
    WAIT(loop, a.ends == 1 && c.ends == 1);
    cr_expect_str_eq(a.answers, "ab");
    cr_expect_str_eq(c.answers, "f");
    cr_expect_eq(b.ends, 0);

    /* an answer that is too short is nobody's */
    renew(r, &a, 1);
    renew(r, &b, 2);
    WAIT(loop, stored.frame_count == 2);
    answer_renewals(stored.frames[1].id, "ab");
    WAIT(loop, a.ends == 1 && b.ends == 1);
    cr_expect_eq(a.outcome, OUT_OK);
    cr_expect_eq(b.outcome, OUT_INTERNAL);

    /* nobody is left who wants to know */
    renew(r, &a, 1);
    renew(r, &b, 1);
    WAIT(loop, stored.frame_count == 3);
    renewals_cancel(&a.share);
    renewals_cancel(&b.share);
    WAIT(loop, stored.frame_count == 4);
    cr_expect_eq(stored.frames[3].type, PROTO_CANCEL);
    renewals_free(r);
}

Test(backend, a_stream_with_a_deferred_renewal_asks_alone)
{
    struct renewals *r = renewals_new(loop, backend);
    struct stream a, b, c;

    tell_auth(false);
    renew(r, &a, 1);
    renew(r, &b, 2);
    renew(r, &c, 1);
    WAIT(loop, stored.frame_count == 1);
    answer_renewals(stored.frames[0].id, "ab-d");
    WAIT(loop, a.ends == 1 && c.ends == 1);
    cr_expect_str_eq(a.answers, "a");
    cr_expect_str_eq(c.answers, "d");
    cr_assert_eq(b.ends, 0);
    WAIT(loop, stored.frame_count == 2);
    answer_renewals(stored.frames[1].id, "xy");
    WAIT(loop, b.ends == 1);
    cr_expect_str_eq(b.answers, "xy");
    renewals_free(r);
}

/* A refusal of one caller is not the others'. */
Test(backend, renewals_go_alone_while_auth_is_on)
{
    struct renewals *r = renewals_new(loop, backend);
    struct stream a, b;

    tell_auth(false);
    tell_auth(true);
    renew(r, &a, 1);
    renew(r, &b, 1);
    WAIT(loop, stored.frame_count == 2);
    send_part(stored.frames[0].id, OUT_PERMISSION_DENIED, "", 0);
    answer_renewals(stored.frames[1].id, "b");
    WAIT(loop, a.ends == 1 && b.ends == 1);
    cr_expect_eq(a.outcome, OUT_PERMISSION_DENIED);
    cr_expect_eq(b.outcome, OUT_OK);
    renewals_free(r);
}
