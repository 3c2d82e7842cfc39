/* Which entries a leader holds for a member. */
#include <criterion/criterion.h>

#include "lib/util/macros.h"
#include "raftd/replication/hold.h"

#define MIB (UINT64_C(1) << 20)
#define GIB (UINT64_C(1) << 30)
#define MINUTE_MS UINT64_C(60000)

Test(hold, only_a_large_backlog_on_a_tight_disk_stops_a_follower)
{
    static const struct {
        uint64_t free_bytes;
        struct hold_backlog backlog;
        bool is_shared, is_full;
    } rows[] = {
        {GIB, {.undurable_bytes = 2 * GIB}, true, false},
        {GIB, {.undurable_bytes = 3 * GIB}, true, true},
        {0, {.undurable_bytes = 256 * MIB}, true, false},
        {0, {.undurable_bytes = 257 * MIB}, true, true},
        /* On a disk that is nearly full, a member that is behind stops sooner. */
        {128 * MIB, {100 * MIB, 100 * MIB, 0, false}, true, false},
        {127 * MIB, {100 * MIB, 100 * MIB, 0, false}, true, true},
        {127 * MIB, {100 * MIB, 16 * MIB, 0, false}, true, false},
        {400 * MIB, {100 * MIB, 100 * MIB, 300 * MIB, false}, true, true},
        /* The copy of a repair comes first, if it is on the same disk and can fit. */
        {20 * GIB, {3 * GIB, 3 * GIB, 18 * GIB, false}, true, false},
        {19 * GIB, {3 * GIB, 3 * GIB, 18 * GIB, false}, true, true},
        {19 * GIB, {3 * GIB, 3 * GIB, 18 * GIB, false}, false, false},
        {17 * GIB, {3 * GIB, 3 * GIB, 18 * GIB, false}, true, false},
        /* Nothing is applied before the log has reached the copy. */
        {GIB, {3 * GIB, 3 * GIB, 0, true}, true, false},
        {255 * MIB, {3 * GIB, 3 * GIB, 0, true}, true, true},
        {64 * MIB, {100 * MIB, 100 * MIB, 0, true}, true, false},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        const struct hold_space s = {.free_bytes = rows[i].free_bytes,
                                     .usual_bytes = 256 * MIB,
                                     .is_shared = rows[i].is_shared};

        cr_expect_eq(hold_is_full(&s, &rows[i].backlog), rows[i].is_full, "row %zu", i);
    }
}

Test(hold, room_follows_the_free_space)
{
    static const struct {
        struct hold_space space;
        uint64_t room_bytes, absent_bytes;
    } rows[] = {
        {{400 * GIB, 256 * MIB, 256 * MIB, 100 * GIB, false}, 300 * GIB, 25 * GIB},
        {{425 * GIB, 256 * MIB, 256 * MIB, 100 * GIB, true}, 300 * GIB, 25 * GIB},
        /* What is held already does not count twice. */
        {{100 * GIB, 300 * GIB + 256 * MIB, 256 * MIB, 100 * GIB, false}, 300 * GIB, 25 * GIB},
        {{29 * GIB, 256 * MIB, 256 * MIB, 100 * GIB, true}, 3 * GIB, 3 * GIB},
        {{20 * GIB, 256 * MIB, 256 * MIB, 100 * GIB, true}, 256 * MIB, 0},
        {{4 * GIB, 256 * MIB, 256 * MIB, 100 * MIB, false}, 3 * GIB, 0},
        {{320 * MIB, 64 * MIB, 256 * MIB, 0, true}, 256 * MIB, 0},
        {{192 * MIB, 64 * MIB, 256 * MIB, 0, true}, 128 * MIB, 0},
        {{0, 64 * MIB, 256 * MIB, 0, true}, 0, 0},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        cr_expect_eq(hold_room_bytes(&rows[i].space), rows[i].room_bytes, "row %zu", i);
        cr_expect_eq(hold_absent_bytes(&rows[i].space), rows[i].absent_bytes, "row %zu", i);
    }
}

static struct hold_log log_of(uint64_t keyspace_bytes)
{
    return (struct hold_log){.now_ms = 1,
                             .keyspace_bytes = keyspace_bytes,
                             .first_index = 100,
                             .usual_index = 1000,
                             .absent_index = HOLD_NONE};
}

Test(hold, first_sight_of_a_member)
{
    static const struct {
        struct hold_member member;
        uint64_t room_index, absent_index, wanted;
    } rows[] = {
        {{500, 500, true, false, 0}, 0, HOLD_NONE, 500},
        {{500, 500, true, false, 0}, 600, HOLD_NONE, HOLD_NONE},
        {{500, 500, false, false, 0}, 0, HOLD_NONE, HOLD_NONE},
        {{500, 500, false, false, 0}, 0, 400, 500},
        {{500, 500, false, false, 0}, 0, 600, HOLD_NONE},
        {{50, 50, true, false, 0}, 0, 10, HOLD_NONE},
        {{50, 900, false, true, 0}, 0, HOLD_NONE, 900},
        {{0, 900, true, false, 0}, 0, HOLD_NONE, 900},
        {{0, 2000, false, false, 0}, 0, 600, 600},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct hold_log log = log_of(0);

        log.room_index = rows[i].room_index;
        log.absent_index = rows[i].absent_index;
        cr_expect_eq(hold_update(&(struct hold){0}, &log, &rows[i].member), rows[i].wanted,
                     "row %zu", i);
    }
}

static uint64_t after(struct hold *h, struct hold_log *log, uint64_t ms, struct hold_member m)
{
    log->now_ms += ms;
    return hold_update(h, log, &m);
}

Test(hold, a_large_member_is_awaited_through_transfer_activation_and_restart)
{
    struct hold_log log = log_of(100 * GIB);
    struct hold h = {0};

    for (int i = 0; i < 600; i++)
        cr_assert_eq(after(&h, &log, MINUTE_MS, (struct hold_member){0, 900, true, true, 0}), 900);
    cr_assert_eq(after(&h, &log, 30 * MINUTE_MS, (struct hold_member){0, 900, true, false, 0}),
                 900);
    cr_assert_eq(after(&h, &log, 30 * MINUTE_MS, (struct hold_member){0, 900, false, false, 0}),
                 900);
    cr_assert_eq(after(&h, &log, 1, (struct hold_member){950, 950, true, false, 0}), 950);
    cr_assert_eq(after(&h, &log, 1, (struct hold_member){1000, 1000, true, false, 0}), 1000);
    log.usual_index = 2000;
    cr_assert_eq(after(&h, &log, 1, (struct hold_member){1000, 1000, false, false, 0}), HOLD_NONE,
                 "it has recovered, and is absent like any other");
}

Test(hold, a_hung_or_absent_member_is_given_up)
{
    for (int responds = 0; responds <= 1; responds++) {
        const struct hold_member m = {600, 600, responds, false, 0};
        struct hold_log log = log_of(0);
        struct hold h = {0};

        after(&h, &log, 0, (struct hold_member){500, 500, true, false, 0});
        after(&h, &log, 1, (struct hold_member){600, 600, true, false, 0});
        cr_expect_eq(after(&h, &log, (responds ? HOLD_STALL_MS : HOLD_ABSENCE_MS) - 1, m), 600);
        cr_expect_eq(after(&h, &log, 1, m), HOLD_NONE);
    }
}

Test(hold, a_member_under_repair_is_awaited_although_it_takes_no_entries)
{
    const struct hold_member stuck = {500, 500, true, false, GIB};
    struct hold_log log = log_of(100 * MIB);
    struct hold h = {0};

    for (int i = 0; i < 60; i++) {
        cr_assert_eq(after(&h, &log, MINUTE_MS, stuck), 500);
        hold_note_repair(&h, &log);
    }
    cr_assert_eq(after(&h, &log, 10 * MINUTE_MS, stuck), HOLD_NONE);
}

static struct hold_member behind_by(uint64_t match_index, uint64_t bytes)
{
    return (struct hold_member){match_index, match_index, true, false, bytes};
}

Test(hold, a_slow_member_is_given_up_when_a_snapshot_is_far_cheaper)
{
    static const struct {
        uint64_t keyspace_bytes, backlog_bytes;
    } rows[] = {{50 * MIB, 2 * GIB}, {16 * GIB, 64 * GIB}};

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct hold_log log = log_of(rows[i].keyspace_bytes);
        struct hold h = {0};

        cr_expect_eq(after(&h, &log, 1, behind_by(500, rows[i].backlog_bytes)), 500);
        cr_expect_eq(after(&h, &log, 1, behind_by(600, rows[i].backlog_bytes + 1)), HOLD_NONE);
        cr_expect(h.is_too_far);
    }
}

Test(hold, the_backlog_of_a_transfer_is_excused_while_the_member_gains)
{
    struct hold_log log = log_of(50 * MIB);
    struct hold h = {0};

    cr_assert_eq(after(&h, &log, 1, (struct hold_member){50, 500, true, true, 10 * GIB}), 500);
    cr_assert_eq(after(&h, &log, 1, (struct hold_member){50, 500, true, false, 20 * GIB}), 500);
    cr_assert_eq(after(&h, &log, 1, behind_by(500, 30 * GIB)), 500);
    cr_assert_eq(after(&h, &log, 1, behind_by(600, 9 * GIB)), 600);
    cr_assert_eq(after(&h, &log, 1, behind_by(700, 11 * GIB)), 700);
    cr_assert_eq(after(&h, &log, 1, behind_by(800, 11 * GIB + 1)), HOLD_NONE);
}

Test(hold, a_new_leader_holds_on_until_the_member_has_told_what_it_has)
{
    const struct hold_member absent = {.needed_index = 2000};
    struct hold_log log = log_of(UINT64_C(1000000000));
    struct hold h, other;

    hold_inherit(&h, &log, 500);
    cr_assert_eq(after(&h, &log, HOLD_ABSENCE_MS + 100000 - 1, absent), 500);
    other = h;
    cr_expect_eq(after(&other, &log, 0, behind_by(2000, 0)), 2000);
    other = h;
    cr_expect_eq(after(&other, &log, 0, behind_by(600, 30 * GIB)), 600);
    cr_expect_eq(after(&h, &log, 1, absent), HOLD_NONE);
}

Test(hold, a_follower_holds_what_it_still_has_and_has_room_for)
{
    struct hold_log log = log_of(0);

    cr_expect_eq(hold_nearest(&log, 500), 500);
    cr_expect_eq(hold_nearest(&log, 50), 99);
    log.room_index = 600;
    cr_expect_eq(hold_nearest(&log, 500), 599);
}
