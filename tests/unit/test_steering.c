/* When gatewayd takes a daemon for failed, and a call for one that has come back. */
#include <criterion/criterion.h>

#include "gatewayd/backend/liveness.h"
#include "gatewayd/refused_calls.h"
#include "lib/util/macros.h"

enum daemon { DOWN, SILENT, WORKS };

static bool fails_after(struct liveness *l, enum daemon daemon, unsigned int ticks)
{
    for (unsigned int i = 0; i < ticks; i++)
        if (liveness_tick(l, daemon != DOWN) && daemon == WORKS)
            liveness_on_heard(l);
    return liveness_has_failed(l);
}

Test(liveness, quick_restarts_are_no_failure)
{
    struct liveness l = {0};

    for (int i = 0; i < 20; i++) {
        cr_expect_not(fails_after(&l, WORKS, 20));
        liveness_on_lost(&l);
        cr_expect_not(fails_after(&l, DOWN, 4));
    }
    cr_expect(fails_after(&l, DOWN, 1));
}

Test(liveness, silence_counts_until_a_response)
{
    struct liveness l = {0};

    cr_expect_not(fails_after(&l, SILENT, 6));
    cr_expect(fails_after(&l, SILENT, 1));
    liveness_on_lost(&l);
    cr_expect(liveness_has_failed(&l));
    liveness_on_heard(&l);
    cr_expect_not(liveness_has_failed(&l));
}

Test(liveness, a_crash_loop_lasts_through_short_lives)
{
    struct liveness l = {0};

    for (int i = 1; i <= 10; i++) {
        liveness_on_lost(&l);
        cr_expect_eq(fails_after(&l, WORKS, 4), i >= 5);
    }
    cr_expect_not(fails_after(&l, WORKS, 1));
}

Test(liveness, a_crash_right_after_an_outage_is_a_loop)
{
    for (unsigned int life_ticks = 0; life_ticks <= 2; life_ticks++) {
        struct liveness l = {0};

        liveness_on_lost(&l);
        cr_expect(fails_after(&l, DOWN, 5));
        liveness_on_heard(&l);
        cr_expect_not(fails_after(&l, WORKS, life_ticks));
        liveness_on_lost(&l);
        cr_expect_eq(liveness_crashes(&l), life_ticks < 2);
        cr_expect_not(fails_after(&l, WORKS, 5));
    }
}

Test(liveness, a_second_hang_is_a_loop)
{
    struct liveness l = {0};

    for (int i = 0; i < 5; i++) {
        liveness_on_heard(&l);
        cr_expect_eq(fails_after(&l, WORKS, 10), i >= 2);
        cr_expect(fails_after(&l, SILENT, 60));
        liveness_on_lost(&l);
    }
    cr_expect(fails_after(&l, WORKS, 19));
    cr_expect_not(fails_after(&l, WORKS, 1));
}

Test(refused_calls, only_the_same_call_has_come_back)
{
    static const struct {
        uint64_t first_deadline_ms;
        struct call_sighting next;
        unsigned int count;
    } rows[] = {
        {31000, {1, 3000, 31000, 0}, 1},
        {31000, {1, 3000, 31100, 0}, 1},
        {31000, {2, 3000, 31000, 0}, 0},
        {31000, {1, 3000, 33000, 0}, 0},
        {31000, {1, 1400, 31400, 0}, 0},
        {31000, {1, 1010, 31000, 0}, 0},
        {31000, {1, 3000, 0, 0}, 0},
        {901000, {1, 3000, 903000, 0}, 0},
        {901000, {1, 25000, 902000, 0}, 1},
        {0, {1, 3000, 0, 0}, 1},
        {0, {1, 5000, 0, 0}, 0},
        {0, {1, 3000, 31000, 0}, 0},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct refused_calls calls = {0};

        refused_calls_add(&calls, &(struct call_sighting){1, 1000, rows[i].first_deadline_ms, 0});
        cr_expect_eq(refused_calls_count(&calls, &rows[i].next), rows[i].count, "row %zu", i);
        refused_calls_clear(&calls);
    }
}

Test(refused_calls, a_refusal_gives_a_call_without_a_deadline_longer_to_come_back)
{
    struct refused_calls calls = {0};

    refused_calls_add(&calls, &(struct call_sighting){.now_ms = 1000, .refusal_ms = 1300});
    cr_expect_eq(refused_calls_count(&calls, &(struct call_sighting){.now_ms = 5000}), 1);
    cr_expect_eq(refused_calls_count(&calls, &(struct call_sighting){.now_ms = 7000}), 0);
    refused_calls_clear(&calls);
}
