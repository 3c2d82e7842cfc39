/* The limit on writes while a member catches up, against models of clients and members. */
#include <criterion/criterion.h>

#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "raftd/replication/backpressure.h"

enum { FREE_RATE = 10000, ROUNDS_MAX = 5000 };

struct outcome {
    uint64_t rounds, limited_rounds;
};

/* Clients write all that they may, until a member that is 300 rounds behind has caught up. Each rate
 * varies by up to `noise` percent. */
static struct outcome play(uint64_t speed, uint64_t noise, uint64_t seed)
{
    int64_t backlog = 300 * FREE_RATE;
    struct backpressure t = {0};
    struct outcome o = {0};
    struct prng prng;

    prng_init(&prng, seed);
    for (; backlog > 0 && o.rounds < ROUNDS_MAX; o.rounds++) {
        uint64_t demand = FREE_RATE * (100 - noise + prng_below(&prng, 2 * noise + 1)) / 100;
        uint64_t written = t.limit != 0 ? MIN(t.limit, demand) : demand;
        /* The other member is absent. */
        uint64_t speeds[] = {0, speed * (100 - noise + prng_below(&prng, 2 * noise + 1)) / 100};

        cr_assert(t.limit == 0 || t.limit >= t.free_rate / 2);
        o.limited_rounds += t.limit != 0;
        backlog += (int64_t)written - (int64_t)speeds[1];
        backpressure_update(&t, written, speeds, ARRAY_LEN(speeds));
    }
    cr_assert_eq(backpressure_update(&t, FREE_RATE, NULL, 0), 0);
    return o;
}

Test(backpressure, a_member_of_similar_speed_catches_up)
{
    for (uint64_t seed = 1; seed <= 50; seed++)
        for (uint64_t percent = 80; percent <= 130; percent += 5) {
            struct outcome o = play(FREE_RATE * percent / 100, seed % 16, seed);

            cr_assert_lt(o.rounds, 10 * 300, "seed %d, %d %%", (int)seed, (int)percent);
        }
    cr_expect_lt(play(FREE_RATE, 0, 1).rounds, 5 * 300);
    cr_expect_lt(play(FREE_RATE * 2 / 3, 0, 1).rounds, 10 * 300);
}

Test(backpressure, a_member_that_gains_by_itself_or_is_hopeless_limits_nobody)
{
    cr_expect_eq(play(FREE_RATE * 5 / 4, 0, 1).limited_rounds, 0);
    cr_expect_eq(play(FREE_RATE / 4, 10, 1).limited_rounds, 0);
    cr_expect_eq(play(0, 0, 1).limited_rounds, 0);
    cr_expect_lt(play(FREE_RATE / 2, 5, 1).limited_rounds, ROUNDS_MAX / 100);
}

Test(backpressure, a_member_at_a_fixed_distance_is_rarely_tried)
{
    struct backpressure t = {0};
    uint64_t limited_rounds = 0;

    for (int i = 0; i < ROUNDS_MAX; i++) {
        uint64_t written = t.limit != 0 ? t.limit : FREE_RATE;

        limited_rounds += backpressure_update(&t, written, &written, 1) != 0;
    }
    cr_expect_lt(limited_rounds, ROUNDS_MAX / 100);
}

Test(backpressure, the_limit_ends_when_the_member_hangs)
{
    struct backpressure t = {0};

    for (int i = 0; i < 3; i++)
        backpressure_update(&t, FREE_RATE, &(uint64_t){FREE_RATE}, 1);
    cr_assert_eq(t.limit, FREE_RATE * 3 / 4);
    cr_assert_eq(backpressure_update(&t, t.limit, &(uint64_t){0}, 1), 0);
}

Test(backpressure, the_room_lasts_until_the_snapshot_is_active)
{
    static const struct {
        struct backpressure_transfer transfer;
        uint64_t speed;
    } rows[] = {
        {{8000, 0, 100, 10, 100, 10100}, 10},  {{8000, 5000, 100, 10, 100, 10100}, 20},
        {{8000, 0, 0, 10, 100, 10100}, 0},     {{8000, 0, 100, 0, 0, 10100}, 0},
        {{8000, 0, 100, 10, 20000, 10100}, 0}, {{8000, 10000, 100, 10, 100, 10100}, 0},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        cr_expect_eq(backpressure_transfer_speed(&rows[i].transfer), rows[i].speed, "row %zu", i);
}

Test(backpressure, a_meter_counts_from_report_to_report)
{
    struct meter m = {0};

    meter_note(&m, 5000, 100);
    meter_note(&m, 5300, 400);
    meter_note(&m, 5300, 600);
    cr_expect_eq(meter_take(&m), 1000);
    cr_expect_eq(meter_take(&m), 0);
    meter_note(&m, 0, 700);
    cr_expect_eq(meter_take(&m), 0, "the member has restarted");
}

static uint64_t round_of(struct backpressure *t, uint64_t write_rate, uint64_t entry_bytes)
{
    backpressure_note_bytes(t, write_rate * entry_bytes);
    return backpressure_update(t, write_rate, &(uint64_t){5}, 1);
}

Test(backpressure, a_limit_for_large_writes_ends_when_small_ones_come)
{
    struct backpressure t = {0};

    for (int i = 0; i < 3; i++)
        round_of(&t, 6, 1000000);
    cr_assert_eq(t.limit, 3);
    cr_assert_eq(round_of(&t, 3, 1000000), 3);
    cr_assert_eq(round_of(&t, 3, 100), 0);
    cr_assert_eq(round_of(&t, FREE_RATE, 100), 0);
}

/* Returns the round in which a member counts as caught up, or 0. */
static uint64_t settling_round(uint64_t lag_rounds, bool had_transfer)
{
    struct lag l;

    lag_init(&l, 100 * FREE_RATE);
    for (uint64_t i = 1; i < ROUNDS_MAX; i++)
        if (lag_update(&l, (100 + i) * FREE_RATE, (100 + i - lag_rounds) * FREE_RATE, had_transfer))
            return i;
    return 0;
}

Test(backpressure, a_member_that_stays_a_few_seconds_behind_has_caught_up)
{
    cr_expect_eq(settling_round(2, false), 3, "A limit would begin after this round.");
    cr_expect_eq(settling_round(LAG_ROUNDS, false), 4);
    cr_expect_eq(settling_round(LAG_ROUNDS + 1, false), 0);
    cr_expect_eq(settling_round(1, true), 60);
}
