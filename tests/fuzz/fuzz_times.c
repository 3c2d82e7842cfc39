/*
 * The times of revisions, from another member or from their file, whose CRCs are made here. The marks
 * must stay ascending and disjoint, and the record must serve a query afterwards.
 */
#include <assert.h>

#include "lib/datadir/names.h"
#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/util/hash/crc32c.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/times/time_file.h"
#include "stored/times/times_internal.h"
#include "tests/fuzz/fuzz_socket.h"

enum part { REQUEST, RESPONSE, QUERY, SLOTS };
enum { REVISION = 100, EPOCH = 1, UPTIME_MS = 60000 };

static const int64_t wall_ms = 1800000000000;

static struct stored_times make_times(bool has_marks)
{
    struct stored_times t = {
        .now = {wall_ms, UPTIME_MS},
        .kv = {.revision = REVISION, .compact_revision = 2},
        .shared_revision = REVISION,
        .follower = {.epoch = EPOCH, .asked_to = REVISION, .asked_ms = UPTIME_MS}};

    for (int64_t i = 1; has_marks && i <= 3; i++)
        time_record_observe(&t.record, 10 * i,
                            (struct time_now){wall_ms - UPTIME_MS + 5000 * i, 5000 * i}, 100);
    return t;
}

static void put_query(struct buf *b)
{
    wire_put_i64(b, REVISION);
    for (int64_t revision = 1; revision <= REVISION; revision += 33) {
        pb_put_i64(b, PB_TIMES_REQUEST__REVISIONS, revision);
        pb_put_i64(b, PB_TIMES_REQUEST__TIMES_MS, wall_ms - 500 * revision);
    }
}

static void check_and_free(struct stored_times *t)
{
    CLEANUP(buf_fini) struct buf query = BUF_INIT, out = BUF_INIT;
    const struct time_mark *marks = t->record.marks;
    int outcome;

    for (size_t i = 0; i < t->record.count; i++)
        assert(marks[i].first <= marks[i].last && (i == 0 || marks[i - 1].last < marks[i].first));
    put_query(&query);
    outcome = times_query_respond(t, buf_bytes(&query), &out);
    assert(outcome == OUT_OK);
    times_sync_reset(t);
    time_view_fini(&t->view);
    time_record_fini(&t->record);
}

static void read_request(struct bytes input)
{
    CLEANUP(check_and_free) struct stored_times t = make_times(true);
    CLEANUP(buf_fini) struct buf out = BUF_INIT;

    times_sync_respond(&t, 2, input, &out);
}

static void read_response(struct bytes input)
{
    CLEANUP(check_and_free) struct stored_times t = make_times(true);

    times_sync_take(&t, &(struct proto_forward_result){.outcome = OUT_OK, .body = input});
}

static void read_query(struct bytes input)
{
    CLEANUP(check_and_free) struct stored_times t = make_times(true);
    CLEANUP(buf_fini) struct buf out = BUF_INIT;

    times_query_respond(&t, input, &out);
}

static bool put_slot(void *file, struct bytes slot)
{
    buf_append_bytes(file, slot);
    wire_put_u32(file, crc32c(0, slot.data, slot.len));
    return true;
}

static void read_slots(struct bytes input)
{
    CLEANUP(check_and_free) struct stored_times t = make_times(false);
    const struct time_file_args args = {fuzz_loop(), fuzz_dir(), &t.record, true};
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    int64_t uptime_ms;

    fuzz_feed(input, TIME_MARK_BYTES, put_slot, &file);
    fuzz_file(DATA_TIMES, buf_bytes(&file));
    time_file_close(time_file_open(&args, &uptime_ms), 0);
    loop_run_once(fuzz_loop(), 0); /* frees its timers */
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {[REQUEST] = read_request,
                                       [RESPONSE] = read_response,
                                       [QUERY] = read_query,
                                       [SLOTS] = read_slots};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

/* ---- seeds ---- */

static void put_marks(struct buf *b, int64_t origin_ms)
{
    for (int64_t i = 1; i <= 3; i++)
        time_mark_write(
            b, &(struct time_mark){20 * i, 20 * i + 19, wall_ms - 9000 / i, 9000 * i, 50, 0},
            origin_ms);
}

static void seed(struct fuzz_corpus *c)
{
    CLEANUP(check_and_free) struct stored_times t = make_times(true);
    CLEANUP(buf_fini) struct buf request = BUF_INIT, response = BUF_INIT, query = BUF_INIT,
                                 file = BUF_INIT;

    wire_put_u64(&request, EPOCH);
    wire_put_i64(&request, wall_ms);
    wire_put_i64(&request, 0);
    wire_put_i64(&request, REVISION);
    wire_put_u8(&request, false);
    put_marks(&request, UPTIME_MS);
    fuzz_add_kind(c, REQUEST, buf_bytes(&request));
    times_sync_respond(&t, 2, buf_bytes(&request), &response);
    fuzz_add_kind(c, RESPONSE, buf_bytes(&response));
    put_query(&query);
    pb_put_i64(&query, PB_TIMES_REQUEST__TIMES_MS, INT64_MAX);
    pb_put_i64(&query, PB_TIMES_REQUEST__TIMES_MS, INT64_MIN);
    fuzz_add_kind(c, QUERY, buf_bytes(&query));
    buf_append(&file, (char[TIME_MARK_BYTES]){"CTIM\1"}, TIME_MARK_BYTES);
    put_marks(&file, 0);
    put_marks(&file, 0);
    fuzz_add_kind(c, SLOTS, buf_bytes(&file));
}

const struct fuzz_target fuzz_times = {
    .name = "times", .runs = 9000, .long_runs = 90000, .seed = seed, .run = run};
