/* The throttle of writes, in a closed loop with a store whose reclaiming has a given speed. */
#include <criterion/criterion.h>

#include "lib/util/macros.h"
#include "stored/upkeep/throttle.h"

#define MB UINT64_C(1000000)
#define GB (1000 * MB)

struct store {
    uint64_t used, stored;
    uint64_t writes, reclaims; /* bytes a second */
    bool has_backup;           /* No file is freed. */
};

struct outcome {
    uint64_t disk_bytes_max, writes_min;
};

static struct outcome run(struct store s, uint64_t seconds)
{
    enum { STEPS_PER_S = 10 };
    struct outcome o = {.writes_min = s.writes};
    struct throttle t = {0};
    uint64_t disk = s.stored;

    for (uint64_t step = 0; step < seconds * STEPS_PER_S; step++) {
        struct throttle_sample sample = {.now_ms = step * 1000 / STEPS_PER_S,
                                         .disk_bytes = disk,
                                         .stored_bytes = s.stored,
                                         .garbage_bytes = s.stored - s.used,
                                         .used_bytes = s.used,
                                         .is_large = true,
                                         .is_reclaiming = true};
        struct throttle_pauses pauses = throttle_update(&t, &sample);
        uint64_t pause = MAX(pauses.engine, pauses.entries);
        uint64_t writes = MIN(s.writes, (UINT64_C(1000000) << 20) / MAX(pause, 1));

        s.stored += writes / STEPS_PER_S;
        s.stored -= MIN(s.reclaims / STEPS_PER_S, s.stored - s.used);
        disk = s.has_backup ? disk + writes / STEPS_PER_S : s.stored;
        o.disk_bytes_max = MAX(o.disk_bytes_max, disk);
        o.writes_min = MIN(o.writes_min, writes);
    }
    return o;
}

Test(throttle, writes_follow_slow_reclaiming_and_the_files_stay_bounded)
{
    for (uint64_t used = 2 * GB; used <= 32 * GB; used *= 4) {
        for (uint64_t reclaims = 6 * MB; reclaims < 100 * MB; reclaims *= 2) {
            struct outcome o = run((struct store){used, used, 200 * MB, reclaims, false}, 36000);

            cr_expect_leq(o.disk_bytes_max, used * 9 / 4 + 128 * MB);
            if (reclaims < 25 * MB)
                cr_expect_geq(o.writes_min, reclaims * 9 / 10);
        }
    }
}

Test(throttle, writes_that_reclaiming_keeps_up_with_are_not_slowed)
{
    struct store s = {.used = 8 * GB, .stored = 12 * GB, .writes = 90 * MB, .reclaims = 100 * MB};

    cr_expect_eq(run(s, 3600).writes_min, s.writes);
}

Test(throttle, a_mass_deletion_leaves_writes_25_mb_a_second)
{
    struct store s = {.used = GB, .stored = 30 * GB, .writes = 200 * MB, .reclaims = 30 * MB};

    cr_expect_geq(run(s, 3600).writes_min, 25 * MB);
}

Test(throttle, files_that_a_backup_keeps_leave_writes_25_mb_a_second)
{
    struct store s = {4 * GB, 6 * GB, 50 * MB, 60 * MB, .has_backup = true};
    struct outcome o = run(s, 3600);

    cr_expect_gt(o.disk_bytes_max, 10 * s.used);
    cr_expect_geq(o.writes_min, 25 * MB);
}

Test(throttle, tiny_records_without_garbage_do_not_pause_entries)
{
    struct throttle t = {0};

    for (uint64_t used = GB; used < 4 * GB; used += 100 * MB) {
        struct throttle_sample s = {.disk_bytes = 3 * used,
                                    .stored_bytes = 3 * used,
                                    .garbage_bytes = used / 3,
                                    .used_bytes = used,
                                    .is_large = true,
                                    .is_reclaiming = true};

        cr_assert_eq(throttle_update(&t, &s).entries, 0);
    }
}

static uint64_t pause_of_small_store(uint64_t used, uint64_t disk)
{
    const struct throttle_sample sample = {.disk_bytes = disk,
                                           .stored_bytes = disk,
                                           .garbage_bytes = disk - used,
                                           .cheap_bytes = disk - used,
                                           .used_bytes = used,
                                           .is_reclaiming = true};

    return throttle_update(&(struct throttle){0}, &sample).engine;
}

Test(throttle, a_small_store_is_slowed_little_until_it_nears_its_bound)
{
    uint64_t full = pause_of_small_store(400 * MB, 900 * MB);

    cr_expect_eq(pause_of_small_store(400 * MB, 405 * MB), 0);
    cr_expect_gt(pause_of_small_store(400 * MB, 440 * MB), 0);
    cr_expect_lt(pause_of_small_store(400 * MB, 440 * MB), full / 4);
    /* Here the bound comes first. */
    cr_expect_eq(pause_of_small_store(40 * MB, 170 * MB), full);
}
