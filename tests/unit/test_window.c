/* The three parts of an admission window, each alone. test_fair.c tests them together. */
#include <criterion/criterion.h>

#include "lib/flow/admission/window.h"
#include "lib/util/macros.h"

#define MS UINT64_C(1000000)
#define PERIOD (UINT64_C(1) << 31)

Test(window_latency, responses_only_lower_the_base)
{
    struct window_latency l = {0};

    window_latency_note(&l, 80 * MS);
    window_latency_note(&l, 160 * MS);
    cr_expect(l.state == BASE_OBSERVED && l.base_ns == 80 * MS && l.mean_ns == 90 * MS);
    window_latency_note(&l, 60 * MS);
    cr_expect_eq(l.base_ns, 60 * MS);
    window_latency_note_probe(&l, 60 * MS, BASE_RISE_NONE);
    window_latency_note(&l, MS);
    cr_expect_eq(l.base_ns, 60 * MS, "one quick response does not overrule a probe");
    for (int i = 0; i < 20; i++)
        window_latency_note(&l, MS);
    cr_expect_lt(l.base_ns, 30 * MS);
    window_latency_reset(&l);
    window_latency_note(&l, 500 * MS);
    cr_expect(l.base_ns == 500 * MS && l.mean_ns == 500 * MS);
}

Test(window_latency, probes_raise_the_base_as_far_as_they_may)
{
    static const struct {
        enum base_rise rise;
        uint64_t first_ms, second_ms, base_us;
    } rows[] = {
        {BASE_RISE_NONE, 50, 50, 8000},   {BASE_RISE_NONE, 50, 3, 3000},
        {BASE_RISE_PARTLY, 8, 50, 9000},  {BASE_RISE_PARTLY, 8, 12, 8500},
        {BASE_RISE_FULLY, 40, 50, 40000}, {BASE_RISE_FULLY, 8, 50, 8000},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct window_latency l = {0};

        window_latency_note(&l, 8 * MS);
        window_latency_note_probe(&l, rows[i].first_ms * MS, rows[i].rise);
        window_latency_note_probe(&l, rows[i].second_ms * MS, rows[i].rise);
        cr_expect_eq(l.base_ns, rows[i].base_us * 1000, "row %zu", i);
    }
}

Test(window_latency, the_target_is_the_slack_or_a_multiple_above_the_base)
{
    static const uint64_t rows[][2] = {{1, 21}, {15, 45}, {100, 220}};

    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        cr_expect_eq(
            window_latency_target_ns(&(struct window_latency){.base_ns = rows[i][0] * MS}, 20 * MS),
            rows[i][1] * MS);
}

Test(window_probe, names_the_cause)
{
    static const struct {
        enum probe_mode mode;
        unsigned int samples;
        uint64_t ms; /* 120 before the probe */
        enum latency_cause cause;
    } rows[] = {
        {PROBE_LOCAL, 8, 39, CAUSE_OWN_REQUESTS}, {PROBE_COMMON, 1, 39, CAUSE_OWN_REQUESTS},
        {PROBE_LOCAL, 8, 40, CAUSE_OTHER_LOAD},   {PROBE_LOCAL, 8, 120, CAUSE_OTHER_LOAD},
        {PROBE_COMMON, 8, 89, CAUSE_OTHER_LOAD},  {PROBE_COMMON, 8, 90, CAUSE_DISK_OR_LINK},
        {PROBE_COMMON, 7, 120, CAUSE_OTHER_LOAD}, {PROBE_COMMON, 8, 0, CAUSE_OTHER_LOAD},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct window_probe p = {0};

        window_probe_start(&p, &(struct window_probe_args){rows[i].mode, 800, 120 * MS, MS});
        cr_expect_eq(p.limit, 101);
        for (unsigned int n = 0; n < rows[i].samples; n++)
            cr_expect_eq(window_probe_enter(&p), 1);
        cr_expect_not(window_probe_leave(&p, 0, MS, 120 * MS), "that request was no sample");
        for (unsigned int n = 1; n <= rows[i].samples; n++)
            cr_expect_eq(window_probe_leave(&p, 1, rows[i].ms * MS, MS), n == rows[i].samples);
        cr_expect_eq(window_probe_enter(&p), 0);
        cr_expect_eq(window_probe_end(&p), rows[i].cause, "row %zu", i);
        cr_expect_not(window_probe_runs(&p));
    }
}

Test(window_probe, starts_once_for_each_moment_of_the_wall_clock)
{
    const uint64_t offset_ns = 300 * MS, moment_ns = 5 * PERIOD - offset_ns;
    struct window_probe_args args = {PROBE_COMMON, 800, 80 * MS, moment_ns - 1};
    struct window_probe p = {0};

    cr_expect_not(window_probe_start_in_step(&p, &args, PERIOD, offset_ns, moment_ns - 80 * MS));
    args.now_ns = moment_ns + MS;
    cr_expect(window_probe_start_in_step(&p, &args, PERIOD, offset_ns, moment_ns - 80 * MS));
    cr_expect_eq(p.opens_ns, moment_ns + 70 * MS);
    cr_expect_not(window_probe_is_overdue(&p, 20 * MS, args.now_ns + 340 * MS));
    cr_expect(window_probe_is_overdue(&p, 20 * MS, args.now_ns + 341 * MS));
    window_probe_end(&p);
    cr_expect_not(window_probe_start_in_step(&p, &args, PERIOD, offset_ns, moment_ns - 80 * MS));
}

Test(window_size, follows_the_ratio_of_target_and_latency)
{
    static const struct {
        uint64_t latency_ms, used_max;
        bool may_grow;
        uint64_t size; /* 1050 before */
    } rows[] = {
        {10, 1000, true, 1150}, {1, 1000, true, 1350},  {10, 1000, false, 1050},
        {10, 100, true, 1050},  {25, 1000, true, 1030}, {2000, 1000, true, 1000},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct window_size s;

        window_size_reset(&s, 1000, 0);
        s.current = 1050;
        s.used_max = rows[i].used_max;
        window_size_adjust(
            &s, &(struct window_response){100, rows[i].latency_ms * MS, 20 * MS, rows[i].may_grow});
        cr_expect_eq(s.current, rows[i].size, "row %zu", i);
    }
}

Test(window_size, a_lowered_floor_stays_low_until_it_is_restored)
{
    struct window_size s;

    window_size_reset(&s, 1000, 0);
    window_size_set_full_floor(&s, 250);
    cr_expect(s.floor == 250 && s.current == 1000);
    window_size_set_full_floor(&s, 1000);
    cr_expect_eq(s.floor, 1000);
    window_size_cut(&s, 100);
    window_size_set_full_floor(&s, 250);
    window_size_set_full_floor(&s, 1000);
    cr_expect(s.floor == 26 && s.current == 100);
    window_size_restore_floor(&s);
    cr_expect(s.floor == 1000 && s.current == 1000);
}

Test(window_size, the_best_throughput_fades)
{
    struct window_size s;

    window_size_reset(&s, 1000, 0);
    window_size_note_served(&s, 128000, 128 * MS);
    cr_expect_eq(window_size_for_throughput(&s, 20 * MS), 20000);
    for (uint64_t ms = 256; ms <= 6000; ms += 128)
        window_size_note_served(&s, 1, ms * MS);
    cr_expect_eq(window_size_for_throughput(&s, 20 * MS) / 1000, 9);
}
