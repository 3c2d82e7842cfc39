/* The record of revision times, its view, its file, the cluster's clock, and raftd's bound. */
#include <criterion/criterion.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/datadir/names.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"
#include "raftd/keyspace/commit_time.h"
#include "stored/times/time_clock.h"
#include "stored/times/time_file.h"
#include "stored/times/time_record.h"
#include "stored/times/time_view.h"

#define EPOCH INT64_C(1800000000000)
#define HOUR INT64_C(3600000)
#define YEAR (8760 * HOUR)

/* Times are uptimes, which a right clock is EPOCH ahead of. */
static void observe(struct time_record *r, int64_t revision, int64_t at, int64_t error_ms)
{
    time_record_observe(r, revision, (struct time_now){EPOCH + at + error_ms - 1, at}, 1);
}

static struct time_view view_at(struct time_record *r, int64_t at, int64_t error_ms)
{
    struct time_view v = {0};

    time_view_update(&v, &(struct time_view_args){.record = r,
                                                  .now = {EPOCH + at + error_ms, at},
                                                  .revision = r->marks[r->count - 1].last,
                                                  .usable_revision = INT64_MAX});
    return v;
}

static int64_t revision_at(const struct time_view *v, int64_t at)
{
    return time_view_revision_at(v, EPOCH + at);
}

Test(times, a_time_resolves_to_a_revision_of_at_most_a_second_before)
{
    enum { COUNT = 3000 };

    for (uint64_t seed = 1; seed <= 20; seed++) {
        CLEANUP(time_record_fini) struct time_record r = {0};
        static int64_t made[COUNT + 2];
        struct time_view v;
        struct prng prng;

        prng_init(&prng, seed);
        for (int64_t i = 1; i <= COUNT; i++) {
            made[i] =
                made[i - 1] + 1 + (int64_t)prng_below(&prng, prng_below(&prng, 9) ? 300 : 9000);
            observe(&r, i, made[i], 0);
        }
        made[COUNT + 1] = made[COUNT] + HOUR;
        cr_assert_leq(r.count, (size_t)made[COUNT] / 1000 + 1);
        v = view_at(&r, made[COUNT + 1], 0);
        for (int64_t i = 1; i <= COUNT; i++) {
            int64_t at = made[i] + (int64_t)prng_below(&prng, (uint64_t)(made[i + 1] - made[i]));
            int64_t found = revision_at(&v, at), late = time_view_time_of(&v, i) - EPOCH - made[i];
            int64_t early = EPOCH + made[i] - time_view_earliest_of(&v, i);

            cr_assert(found <= i && (found == i || made[found + 1] > at - 1000), "seed %lu", seed);
            cr_assert(late >= 0 && late < 1000, "seed %lu", seed);
            cr_assert(early > 0 && early <= 1000, "seed %lu", seed);
        }
        time_view_fini(&v);
    }
}

Test(times, a_replay_has_no_time_but_bounds_the_later_ones)
{
    CLEANUP(time_record_fini) struct time_record r = {0};
    struct time_view v;

    observe(&r, 1, 1000, 0);
    time_record_observe(&r, 9, (struct time_now){EPOCH + HOUR, HOUR}, TIME_WIDTH_UNKNOWN);
    observe(&r, 10, 2 * HOUR, 0);
    v = view_at(&r, 3 * HOUR, 0);
    cr_expect_eq(time_view_time_of(&v, 5), 0);
    cr_expect_eq(time_view_earliest_of(&v, 5), 0);
    cr_expect_eq(revision_at(&v, HOUR / 2), 0);
    cr_expect_eq(revision_at(&v, HOUR + 60000), 9);
    time_view_fini(&v);

    /* Another member saw the end of it. */
    cr_assert(time_record_merge(&r, &(struct time_mark){8, 9, EPOCH + 9000, 9000, 5, 0}, 1, false));
    v = view_at(&r, 3 * HOUR, 0);
    cr_expect_eq(time_view_time_of(&v, 7), 0);
    cr_expect_eq(time_view_time_of(&v, 8), EPOCH + 9000);
    cr_expect_eq(revision_at(&v, 5000), 0);
    cr_expect_eq(revision_at(&v, HOUR / 2), 9);
    time_view_fini(&v);
    cr_expect(
        !time_record_merge(&r, &(struct time_mark){2, 3, EPOCH + 2 * HOUR, 0, 5, 0}, 1, false),
        "a time after the replay is refuted");
}

/* The only clock is wrong for the revisions 3 and 4, and then set right. */
Test(times, a_wrong_clock_costs_only_its_own_period)
{
    static const int64_t errors[] = {HOUR, YEAR, -HOUR, -YEAR};

    for (size_t i = 0; i < ARRAY_LEN(errors); i++) {
        CLEANUP(time_record_fini) struct time_record r = {0};
        struct time_view v;

        for (int64_t revision = 1; revision <= 6; revision++) {
            if (revision == 3 || revision == 5)
                time_record_note_step(&r, revision == 3 ? errors[i] : -errors[i]);
            observe(&r, revision, revision * 60000, revision == 3 || revision == 4 ? errors[i] : 0);
        }
        v = view_at(&r, 2 * YEAR / 1000, 0);
        for (int64_t revision = 1; revision <= 6; revision++) {
            bool is_wrong = revision == 3 || revision == 4;

            cr_expect_eq(time_view_time_of(&v, revision), is_wrong ? 0 : EPOCH + revision * 60000);
            cr_expect_eq(revision_at(&v, revision * 60000 + 30000),
                         is_wrong || revision == 2 ? 0 : revision, "row %zu", i);
        }
        time_view_fini(&v);
        cr_expect_eq(time_record_revision_at_uptime(&r, 200000), 3);
    }
}

Test(times, the_time_that_a_clock_skipped_is_unknown)
{
    CLEANUP(time_record_fini) struct time_record r = {0};
    struct time_view v;

    observe(&r, 1, 1000, -HOUR);
    time_record_note_step(&r, HOUR);
    v = view_at(&r, 60000, 0);
    cr_expect_eq(revision_at(&v, 0), 0);
    cr_expect_eq(revision_at(&v, 2000), 1);
    cr_expect_eq(time_view_oldest_ms(&v), EPOCH + 1000);
    time_view_fini(&v);
}

/* The clock stood still while the host was down, so the earlier marks have the same offset. */
Test(times, a_correction_spares_the_marks_of_earlier_processes)
{
    CLEANUP(time_record_fini) struct time_record r = {0};

    observe(&r, 1, 1000, 0);
    observe(&r, 2, 9000, 0);
    time_record_correct(&r, (struct time_now){EPOCH + 5000, 5000}, HOUR);
    cr_expect_eq(r.marks[0].end_ms, EPOCH + 1000);
    cr_expect_eq(r.marks[1].end_ms, EPOCH + 9000 + HOUR);
}

enum { REVISIONS = 60 };

/* Fills `marks`, and `by_revision` with the mark of each revision. */
static size_t random_marks(struct prng *prng, struct time_mark *marks,
                           struct time_mark *by_revision)
{
    size_t count = 0;

    memset(by_revision, 0, REVISIONS * sizeof(*by_revision));
    for (int64_t first = 1, last; (last = first + (int64_t)prng_below(prng, 6)) < REVISIONS;
         first = last + 1) {
        if (prng_below(prng, 3) == 0)
            continue;
        marks[count] = (struct time_mark){.first = first,
                                          .last = last,
                                          .end_ms = 1 + (int64_t)prng_below(prng, 1000000),
                                          .width_ms = prng_below(prng, 2) ? 0 : 9000};
        for (int64_t i = first; i <= last; i++)
            by_revision[i] = marks[count];
        count++;
    }
    return count;
}

Test(times, merging_chooses_for_each_revision_as_a_model_does)
{
    for (uint64_t seed = 1; seed <= 2000; seed++) {
        CLEANUP(time_record_fini) struct time_record r = {0};
        struct time_mark marks[REVISIONS], sides[2][REVISIONS];
        bool prefers_new = seed % 2;
        struct prng prng;
        size_t count = 0;

        prng_init(&prng, seed);
        for (int side = 0; side < 2; side++) {
            count = random_marks(&prng, marks, sides[side]);
            time_record_merge(&r, marks, count, prefers_new);
        }
        cr_assert(!time_record_merge(&r, marks, count, prefers_new), "seed %lu", seed);
        for (size_t i = 1; i < r.count; i++)
            cr_assert(r.marks[i - 1].last < r.marks[i].first &&
                      r.marks[i].first <= r.marks[i].last);
        for (int64_t i = 1; i < REVISIONS; i++) {
            const struct time_mark *a = &sides[prefers_new][i], *b = &sides[!prefers_new][i];
            bool b_wins = a->first == 0 ||
                          (b->first != 0 && b->width_ms < a->width_ms && b->end_ms <= a->end_ms);
            size_t at = time_record_find(&r, i);

            cr_assert_eq(at < r.count && r.marks[at].first <= i ? r.marks[at].end_ms : 0,
                         (b_wins ? b : a)->end_ms, "seed %lu, revision %ld", seed, i);
        }
    }
}

Test(times, an_updated_view_equals_a_new_one)
{
    for (uint64_t seed = 1; seed <= 200; seed++) {
        CLEANUP(time_record_fini) struct time_record r = {0};
        CLEANUP(time_view_fini) struct time_view v = {0};
        struct time_view_args args = {.record = &r, .now = {EPOCH, 0}};
        struct prng prng;

        prng_init(&prng, seed);
        for (int step = 0; step < 200; step++) {
            CLEANUP(time_view_fini) struct time_view fresh = {0};
            int64_t passed_ms = (int64_t)prng_below(&prng, 1500);
            int64_t some = 1 + (int64_t)prng_below(&prng, (uint64_t)args.revision + 1);
            int64_t step_ms = prng_below(&prng, 2) ? HOUR : -HOUR;
            uint32_t width_ms = prng_below(&prng, 3) ? 1 : TIME_WIDTH_UNKNOWN;

            args.now =
                (struct time_now){args.now.wall_ms + passed_ms, args.now.uptime_ms + passed_ms};
            args.usable_revision = args.revision += 2;
            time_record_observe(&r, args.revision, args.now, width_ms);
            switch (prng_below(&prng, 40)) {
            case 0:
                time_record_trim(&r, args.compact_revision = MAX(args.compact_revision, some));
                break;
            case 1:
                time_record_truncate(&r, some);
                break;
            case 2:
                time_record_correct(&r, (struct time_now){EPOCH, 0}, step_ms);
                break;
            case 3:
                args.now.wall_ms += step_ms;
                break;
            case 4:
                args.usable_revision = some;
                break;
            case 5:
                time_record_merge(
                    &r, &(struct time_mark){some, some + 1, EPOCH + step_ms, 0, width_ms, 0}, 1,
                    true);
                break;
            }
            time_view_update(&v, &args);
            cr_assert_eq(r.unchanged_count, r.count);
            time_view_update(&fresh, &args);
            cr_assert_eq(v.count, fresh.count, "seed %lu, step %d", seed, step);
            for (int64_t i = 1; i <= args.revision; i += 7)
                if (time_view_time_of(&v, i) != time_view_time_of(&fresh, i))
                    cr_assert_fail("seed %lu, step %d", seed, step);
        }
    }
}

Test(times, the_record_is_bounded_and_still_serves_compaction)
{
    CLEANUP(time_record_fini) struct time_record r = {0};
    int64_t seconds = TIME_MARKS_MAX * 3 / 2;
    size_t most = 0;

    for (int64_t i = 1; i <= seconds; i++) {
        observe(&r, i, i * 1000, 0);
        most = MAX(most, r.count);
    }
    cr_assert_eq(most, TIME_MARKS_MAX);
    for (int64_t i = 1; i <= seconds; i += seconds / 7) {
        int64_t found = time_record_revision_at_uptime(&r, i * 1000);

        cr_assert(found <= i && found >= i - (i > r.thinned_revision ? 0 : 3600));
    }
    time_record_trim(&r, seconds - 9);
    cr_assert_eq(r.count, 10);
}

Test(times, the_clock_follows_a_majority)
{
    static const struct {
        bool was_confirmed; /* at 0 */
        size_t count, voters;
        int64_t offsets[5], wanted; /* The leader's is the first. */
        bool is_confirmed;
    } rows[] = {
        {false, 1, 1, {YEAR}, YEAR, false},     {true, 1, 1, {YEAR}, YEAR, false},
        {false, 1, 3, {YEAR}, YEAR, false},     {false, 2, 3, {YEAR, 0}, YEAR, false},
        {false, 3, 3, {YEAR, 0, 40}, 40, true}, {false, 3, 3, {-HOUR, 0, 40}, 0, true},
        {false, 2, 3, {0, 40}, 0, true},        {true, 1, 3, {YEAR}, 0, true},
        {true, 2, 3, {0, -YEAR}, 0, true},      {true, 2, 2, {HOUR, 0}, 0, true},
        {true, 2, 3, {HOUR, HOUR}, HOUR, true}, {true, 4, 4, {HOUR, HOUR, 0, 0}, 0, true},
        {true, 3, 3, {100, 0, 0}, 100, true},   {true, 5, 5, {YEAR, HOUR, 0, 0, 0}, 0, true},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct time_clock c = {.own_ms = rows[i].offsets[0], .is_confirmed = rows[i].was_confirmed};
        int64_t offsets[5];

        memcpy(offsets, rows[i].offsets, sizeof(offsets));
        time_clock_vote(&c, offsets, rows[i].count, rows[i].voters);
        cr_expect_eq(time_clock_offset_ms(&c), rows[i].wanted, "row %zu", i);
        cr_expect_eq(c.is_confirmed, rows[i].is_confirmed, "row %zu", i);
    }
}

Test(times, the_file_keeps_its_size_and_what_is_sound)
{
    char dir[] = "/tmp/test_times.XXXXXX";
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_TIMES, mkdtemp(dir));
    CLEANUP(time_record_fini) struct time_record r = {0};
    struct time_file_args args = {loop_new(), dir, &r, .no_fsync = true};
    struct time_file *f;
    int64_t uptime_ms;
    struct stat st;
    int fd;

    for (int64_t run = 0, revision = 0; run < 20; run++) {
        f = time_file_open(&args, &uptime_ms);
        cr_assert_eq(uptime_ms, run * HOUR);
        cr_assert(time_file_claim(f, 7, 0));
        cr_assert_eq(time_record_revision_at_uptime(&r, INT64_MAX), revision);
        for (int i = 0; i < 2000; i++) {
            observe(&r, ++revision, uptime_ms + i * 500, 0);
            time_record_trim(&r, revision - 199);
            loop_run_once(args.loop, 0);
        }
        time_file_close(f, uptime_ms + HOUR);
        time_record_fini(&r);
        cr_assert(stat(path, &st) == 0 && st.st_size < 7000 * 44);
    }
    f = time_file_open(&args, &uptime_ms);
    time_record_trim(&r, 40000 - 199);
    cr_assert_eq(r.count, 100);
    cr_assert(time_file_claim(f, 7, 0));
    time_record_correct(&r, (struct time_now){0}, 0); /* has the file rewritten */
    time_file_close(f, uptime_ms);
    time_record_fini(&r);

    fd = open(path, O_WRONLY);
    cr_assert(pwrite(fd, "\xff\xff", 2, 44 * 50 + 17) == 2 && close(fd) == 0);
    f = time_file_open(&args, &uptime_ms);
    cr_assert_eq(r.count, 99);
    cr_assert(!time_file_claim(f, 7, 1));
    cr_assert_eq(r.count, 0);
    time_file_close(f, uptime_ms);
    f = time_file_open(&args, &uptime_ms);
    cr_assert(r.count == 0 && time_file_claim(f, 7, 1));
    time_file_close(f, uptime_ms);
    loop_free(args.loop);
    tree_remove(dir);
}

Test(times, a_follower_vouches_only_while_it_keeps_up)
{
    struct commit_time_state s = {.term = 2, .last_index = 9, .commit_index = 9, .sent_index = 9};
    struct commit_time c = {0};

    for (s.now_ms = 100; s.now_ms <= 2000; s.now_ms += 100) {
        commit_time_follow(&c, &s, 9);
        cr_assert_eq(commit_time_bound_ms(&c, 9, 2), s.now_ms > 1000 ? s.now_ms : 0);
    }
    s.now_ms = 60000; /* It was paused. */
    commit_time_follow(&c, &s, 9);
    cr_assert_eq(commit_time_bound_ms(&c, 9, 2), 2000);
    commit_time_follow(&c, &s, 10);
    cr_assert_eq(commit_time_bound_ms(&c, 9, 2), 0);
}

Test(times, a_leader_vouches_only_for_its_own_term)
{
    struct commit_time c = {0};

    commit_time_lead(&c, &(struct commit_time_state){.now_ms = 100, .term = 3, .commit_index = 9});
    cr_assert_eq(commit_time_bound_ms(&c, 0, 2), 0);
    cr_assert_eq(commit_time_bound_ms(&c, 5, 3), 100);
    commit_time_lead(&c, &(struct commit_time_state){
                             .now_ms = 9000, .term = 3, .commit_index = 10, .sent_index = 7});
    cr_assert_eq(commit_time_bound_ms(&c, 7, 3), 100); /* The delivery is behind. */
    cr_assert_eq(commit_time_bound_ms(&c, 9, 3), 9000);
    cr_assert_eq(commit_time_bound_ms(&c, 10, 4), 0);
}
