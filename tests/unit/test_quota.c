/* The forecast of compactions against real ones, and the thresholds of the quota. */
#include <criterion/criterion.h>
#include <stdio.h>

#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "stored/kv/disk/kv_forecast.h"
#include "stored/upkeep/quota_notice.h"
#include "stored/upkeep/quota_policy.h"
#include "tests/unit/kv_harness.h"

static uint64_t used_bytes(const struct harness *h)
{
    struct kv_stats stats;

    kv_get_stats(h->kv, &stats);
    return stats.record_bytes;
}

static void change_some(struct harness *h, struct prng *prng, int count)
{
    for (int i = 0; i < count; i++) {
        char key[16], value[400] = "";

        snprintf(key, sizeof(key), "k%u", (unsigned int)prng_below(prng, 1 + prng_below(prng, 40)));
        memset(value, 'v', prng_below(prng, sizeof(value)));
        if (prng_below(prng, 6) == 0)
            harness_delete(h, key, prng_below(prng, 8) == 0 ? "k3" : "");
        else
            harness_put(h, key, value);
    }
}

static uint64_t compact(struct harness *h, int64_t revision)
{
    uint64_t before = used_bytes(h);

    harness_compact(h, revision);
    harness_finish_compaction(h);
    return before - used_bytes(h);
}

Test(quota, the_forecast_names_the_lowest_revision_that_frees_enough)
{
    for (uint64_t seed = 1; seed <= 200; seed++) {
        struct harness h;
        struct prng prng;

        prng_init(&prng, seed);
        harness_init(&h, false);
        for (int round = 0; round < 3; round++) {
            struct kv_forecast *f;
            uint64_t wanted, freed;
            int64_t revision;

            change_some(&h, &prng, 200);
            wanted = 1 + prng_below(&prng, used_bytes(&h) - kv_live_bytes(h.kv));
            f = kv_forecast_new(h.kv);
            while (kv_forecast_step(f, h.kv, 1 + prng_below(&prng, 30)))
                change_some(&h, &prng, 1);
            revision = kv_forecast_revision(f, wanted);
            kv_forecast_free(f);
            freed = compact(&h, revision - 1);
            cr_assert_lt(freed, wanted, "seed %d", (int)seed);
            cr_assert_geq(freed + compact(&h, revision), wanted, "seed %d", (int)seed);
        }
        harness_fini(&h);
    }
}

Test(quota, thresholds)
{
    static const struct {
        uint64_t used, live, free_bytes;
        bool is_leader;
        uint64_t want;
    } rows[] = {
        {750, 0, 0, true, 0},      {751, 0, 0, true, 151},   {790, 0, 0, false, 0},
        {791, 0, 0, false, 191},   {900, 800, 0, true, 0},   {901, 800, 0, true, 51},
        {1000, 995, 0, true, 0},   {1200, 1100, 0, true, 0}, {1000, 1000, 1, true, 0},
        {910, 880, 100, true, 10}, {930, 910, 100, true, 0}, {700, 100, 500, false, 200},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct quota_usage u = {.quota = 1000, .used = rows[i].used, .live = rows[i].live};

        cr_assert_eq(quota_bytes_to_compact(&u, rows[i].free_bytes, rows[i].is_leader),
                     rows[i].want, "row %zu", i);
    }
    cr_assert_eq(quota_bytes_to_compact(&(struct quota_usage){.used = 5000}, 0, true), 0);
}

Test(quota, the_warning_has_hysteresis_and_a_rate_limit)
{
    static const struct {
        uint64_t at_s, used;
        enum quota_news want;
    } rows[] = {
        {1, 80, QUOTA_NEWS_NONE},    {2, 81, QUOTA_NEWS_HIGH},    {100, 71, QUOTA_NEWS_NONE},
        {200, 99, QUOTA_NEWS_NONE},  {3602, 81, QUOTA_NEWS_HIGH}, {3603, 70, QUOTA_NEWS_NORMAL},
        {3604, 90, QUOTA_NEWS_NONE}, {3605, 10, QUOTA_NEWS_NONE}, {3662, 90, QUOTA_NEWS_HIGH},
    };
    struct quota_notice notice = {0};

    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        cr_assert_eq(quota_notice_usage(&notice,
                                        &(struct quota_usage){.quota = 100, .used = rows[i].used},
                                        rows[i].at_s * 1000),
                     rows[i].want, "row %zu", i);
}
