/*
 * The uploader's decisions. Every combination of the flags is tried with times on both sides of each
 * threshold, and checked against properties that the archive relies on. The times are literal, for
 * the default period of 8 s, so that a changed constant fails a test.
 */
#include <criterion/criterion.h>

#include "archive/upload/uploader_role.h"
#include "lib/util/macros.h"

enum { PERIOD = 8000, STEP = PERIOD / 4, NOW = 100000000, NEVER = NOW };

/* Criterion reports every assertion to its runner, which is too slow for millions of cases. */
#define CHECK(condition)                                                                           \
    do {                                                                                           \
        if (!(condition))                                                                          \
            cr_assert_fail("case %zu: %s", c.number, #condition);                                  \
    } while (0)
#define CHECK_IF(premise, conclusion) CHECK(!(premise) || (conclusion))

struct test_case {
    size_t number, rest;
    struct uploader_state s;
    struct uploader_facts f;
};

/* A case's number is read as digits of mixed bases. A rest means that all cases have been made. */
static unsigned int choose(struct test_case *c, size_t count)
{
    size_t digit = c->rest % count;

    c->rest /= count;
    return (unsigned int)digit;
}

#define CHOOSE_TIME(c, ages) (NOW - (ages)[choose(c, ARRAY_LEN(ages))])

static bool next_standby(struct test_case *c, size_t number)
{
    static const uint64_t ages[] = {0,     3999,  4000,  11999, 12000, 14000,  20000,
                                    24000, 79999, 80000, 95999, 96000, 1280000};
    static const uint64_t read_ages[] = {0, 3999, 4000, 31999, 32000};
    static const int64_t revisions[] = {0, 9, 10};
    static const uint64_t indexes[] = {0, 19, 20};

    *c = (struct test_case){.number = number, .rest = number, .s.role = UPLOADER_STANDBY};
    c->f.period_ms = PERIOD;
    c->f.member = c->s.awaited = (struct uploader_position){10, 20};
    c->f.head.revision = revisions[choose(c, 3)];
    c->f.head.lease_index = indexes[choose(c, 3)];
    c->f.rank = choose(c, 5);
    c->f.has_quorum = choose(c, 2);
    c->f.head_names_member = choose(c, 2);
    c->s.takeovers = choose(c, 5);
    c->s.awaited_ms = CHOOSE_TIME(c, ages);
    c->s.changed_ms = CHOOSE_TIME(c, ages);
    c->s.read_ms = CHOOSE_TIME(c, read_ages);
    return c->rest == 0;
}

static bool next_uploader(struct test_case *c, size_t number)
{
    static const uint64_t ages[] = {0, 6999, 7000, 8000, 32000, NEVER};
    static const uint64_t cut_off_ages[] = {31999, 32000, NEVER};
    static const uint64_t read_ages[] = {39999, 40000};
    bool *flags[] = {&c->f.is_final,           &c->f.has_quorum,      &c->f.head_has_time,
                     &c->f.has_sealed_segment, &c->f.has_revisions,   &c->f.is_segment_full,
                     &c->f.has_lost_revisions, &c->f.is_feed_checked, &c->f.has_lease_changes,
                     &c->f.is_lease_log_full,  &c->f.are_leases_read, &c->s.is_unpublished};

    *c = (struct test_case){.number = number, .rest = number, .s.role = UPLOADER_UPLOADING};
    c->f.period_ms = PERIOD;
    c->f.has_feed = c->f.head_names_member = true;
    c->f.head.revision = 10;
    c->f.member.revision = 9 + choose(c, 3);
    for (size_t i = 0; i < ARRAY_LEN(flags); i++)
        *flags[i] = choose(c, 2);
    c->s.sealed_ms = CHOOSE_TIME(c, ages);
    c->s.published_ms = CHOOSE_TIME(c, ages);
    c->s.cut_off_ms = CHOOSE_TIME(c, cut_off_ages);
    c->s.read_ms = CHOOSE_TIME(c, read_ages);
    return c->rest == 0;
}

static enum uploader_action action_of(struct test_case c, uint64_t now_ms)
{
    return uploader_decide(&c.s, &c.f, now_ms).action;
}

static bool takes_over(struct test_case c, uint64_t now_ms)
{
    return action_of(c, now_ms) == UPLOADER_TAKE_OVER;
}

static bool is_complete(const struct uploader_facts *f)
{
    return f->head.revision == 10 && f->head.lease_index == 20;
}

Test(standby, leaves_a_working_uploader_alone)
{
    struct test_case c;

    for (size_t i = 0; next_standby(&c, i); i++) {
        struct uploader_decision d = uploader_decide(&c.s, &c.f, NOW);
        bool is_taking = d.action == UPLOADER_TAKE_OVER;
        uint64_t unchanged = NOW - c.s.changed_ms, lagging = NOW - c.s.awaited_ms;

        CHECK(is_taking || d.action == UPLOADER_WAIT || d.action == UPLOADER_READ_HEAD);
        CHECK(is_taking == (d.reason != TAKEOVER_NONE));
        CHECK(!d.skips_comparison);
        CHECK_IF(c.f.head.revision == 0 && !c.f.has_quorum, !is_taking);
        if (c.f.head.revision == 0 || c.f.head_names_member)
            continue;
        CHECK_IF(is_complete(&c.f) && (unchanged < 80000 || !c.f.has_quorum), !is_taking);
        CHECK_IF(lagging < 12000 && unchanged < 80000, !is_taking);
        CHECK_IF(unchanged < 12000 && lagging < 96000, !is_taking);
        CHECK_IF(c.s.takeovers > 0 && unchanged < 24000 && lagging < 192000, !is_taking);
    }
}

Test(standby, replaces_an_uploader_that_has_failed)
{
    struct test_case c;

    for (size_t i = 0; next_standby(&c, i); i++) {
        uint64_t unchanged = NOW - c.s.changed_ms, lagging = NOW - c.s.awaited_ms;
        uint64_t first_wait = 12000 + 2000 * c.f.rank;
        bool is_taking = takes_over(c, NOW);

        if (c.f.head.revision == 0) {
            CHECK_IF(c.f.has_quorum && unchanged >= 4000 * c.f.rank, is_taking);
            continue;
        }
        CHECK_IF(c.f.head_names_member, is_taking);
        CHECK_IF(c.f.has_quorum && unchanged >= 80000 + 8000 * c.f.rank, is_taking);
        if (is_complete(&c.f))
            continue;
        /* These hold without a quorum too: the last member must save what it has. */
        CHECK_IF(c.s.takeovers == 0 && MIN(unchanged, lagging) >= first_wait, is_taking);
        CHECK_IF(c.s.takeovers == 0 && lagging >= 8 * first_wait, is_taking);
        CHECK_IF(lagging >= 64 * first_wait, is_taking);
    }
}

Test(standby, goes_by_rank_and_keeps_its_decision)
{
    struct test_case c;

    for (size_t i = 0; next_standby(&c, i); i++) {
        struct test_case later_rank = c, more_takeovers = c;

        later_rank.f.rank++;
        more_takeovers.s.takeovers++;
        CHECK_IF(takes_over(later_rank, NOW), takes_over(c, NOW));
        CHECK_IF(takes_over(more_takeovers, NOW), takes_over(c, NOW));
        CHECK_IF(takes_over(c, NOW), takes_over(c, NOW + STEP));
    }
}

Test(standby, reads_the_head_first_and_then_regularly)
{
    struct test_case c;

    for (size_t i = 0; next_standby(&c, i); i++) {
        uint64_t unread = NOW - c.s.read_ms;
        enum uploader_action action = action_of(c, NOW);

        CHECK_IF(unread >= (is_complete(&c.f) ? 32000 : 4000), action != UPLOADER_WAIT);
        CHECK_IF(unread < (is_complete(&c.f) ? 32000 : 4000), action != UPLOADER_READ_HEAD);
        c.s.read_ms = c.s.changed_ms = 0;
        CHECK(action_of(c, NOW) == UPLOADER_READ_HEAD);
    }
}

Test(standby, does_nothing_when_it_stops_or_is_displaced)
{
    struct test_case c;

    for (size_t i = 0; next_standby(&c, i); i++) {
        c.f.is_final = true;
        CHECK(action_of(c, NOW) == UPLOADER_WAIT);
        c.s.role = UPLOADER_DISPLACED;
        CHECK(action_of(c, NOW) == UPLOADER_WAIT);
        c.f.is_final = false;
        CHECK(action_of(c, NOW) == UPLOADER_WAIT);
    }
}

/* The cluster makes a revision in each step. Once a period, the uploader adds up to `speed` of them
 * to the head. Returns when the standby takes over, or 0 if it does not within an hour. */
static uint64_t run_standby(unsigned int rank, int64_t speed, enum takeover_reason *ret_reason)
{
    struct uploader_state s = {.read_ms = NOW, .changed_ms = NOW};
    struct uploader_facts f = {
        .period_ms = PERIOD, .member = {1, 0}, .head = {1, 0}, .rank = rank, .has_quorum = true};

    for (uint64_t elapsed = 0; elapsed < 3600000; elapsed += STEP) {
        f.member.revision += elapsed == 0 ? 1000 : 1;
        if (speed > 0 && elapsed > 0 && elapsed % PERIOD == 0) {
            f.head.revision = MIN(f.head.revision + speed, f.member.revision);
            s.changed_ms = NOW + elapsed;
        }
        s = uploader_track(s, &f, NOW + elapsed);
        *ret_reason = uploader_decide(&s, &f, NOW + elapsed).reason;
        if (*ret_reason != TAKEOVER_NONE)
            return elapsed;
    }
    return 0;
}

Test(standby, measures_the_lag_under_constant_writes)
{
    for (unsigned int rank = 0; rank < 5; rank++) {
        enum takeover_reason reason;

        run_standby(rank, INT32_MAX, &reason);
        cr_assert_eq(reason, TAKEOVER_NONE);
        cr_assert_eq(run_standby(rank, 0, &reason), 12000 + 2000 * rank);
        cr_assert_eq(reason, TAKEOVER_STALLED);
        cr_assert_eq(run_standby(rank, 1, &reason), 8 * (12000 + 2000 * rank));
        cr_assert_eq(reason, TAKEOVER_SLOW);
    }
}

/* The first time after NOW at which the case leads to the action, in whole seconds. */
static uint64_t seconds_until(struct test_case c, enum uploader_action action)
{
    uint64_t seconds = 0;

    while (seconds < 3600 && action_of(c, NOW + 1000 * seconds) != action)
        seconds++;
    return seconds;
}

static struct test_case fresh_standby(unsigned int rank, int64_t head_revision)
{
    return (struct test_case){
        .s = {.read_ms = NOW, .changed_ms = NOW, .awaited = {10, 0}, .awaited_ms = NOW},
        .f = {.period_ms = PERIOD,
              .member = {10, 0},
              .head = {head_revision, 0},
              .rank = rank,
              .has_quorum = true}};
}

/* Members that took over at the same moment would all upload the same segments. */
Test(standby, lets_each_lower_rank_go_first)
{
    for (unsigned int rank = 0; rank < 5; rank++) {
        cr_assert_eq(seconds_until(fresh_standby(rank, 0), UPLOADER_TAKE_OVER), 4 * rank);
        cr_assert_eq(seconds_until(fresh_standby(rank, 9), UPLOADER_TAKE_OVER), 12 + 2 * rank);
        cr_assert_eq(seconds_until(fresh_standby(rank, 10), UPLOADER_TAKE_OVER), 80 + 8 * rank);
    }
}

Test(standby, doubles_its_wait_for_the_first_three_takeovers)
{
    static const uint64_t waits_s[] = {12, 24, 48, 96, 96};
    struct test_case c = fresh_standby(0, 9);

    c.f.has_quorum = false; /* Otherwise the rule for a silent head would end the wait at 80 s. */
    for (c.s.takeovers = 0; c.s.takeovers < ARRAY_LEN(waits_s); c.s.takeovers++)
        cr_assert_eq(seconds_until(c, UPLOADER_TAKE_OVER), waits_s[c.s.takeovers]);
}

Test(standby, forgets_the_takeovers_once_the_head_has_caught_up)
{
    struct uploader_state s = {.awaited = {10, 20}, .awaited_ms = 5, .takeovers = 2};
    struct uploader_facts f = {.period_ms = PERIOD, .member = {15, 25}, .head = {10, 19}};

    s = uploader_track(s, &f, NOW);
    cr_assert(s.takeovers == 2 && s.awaited_ms == 5 && s.awaited.revision == 10);
    f.head.lease_index = 20;
    s = uploader_track(s, &f, NOW);
    cr_assert(s.takeovers == 0 && s.awaited_ms == NOW);
    cr_assert(s.awaited.revision == 15 && s.awaited.lease_index == 25);
}

Test(uploader, claims_nothing_that_it_does_not_know)
{
    struct test_case c;

    for (size_t i = 0; next_uploader(&c, i); i++) {
        struct uploader_decision d = uploader_decide(&c.s, &c.f, NOW);
        bool holds_revisions = c.f.has_revisions || c.f.has_sealed_segment;

        CHECK(d.action != UPLOADER_TAKE_OVER);
        /* A restore trusts the head's time, so nothing may have happened up to then. */
        if (d.action == UPLOADER_CONFIRM_IDLE) {
            CHECK(c.f.has_quorum && c.f.member.revision == c.f.head.revision);
            CHECK(c.f.is_feed_checked && c.f.are_leases_read && !c.f.has_lost_revisions);
        }
        /* Recording a gap replaces the feed, which would discard what it holds. */
        CHECK_IF(d.action == UPLOADER_RECORD_GAP, c.f.has_lost_revisions && !holds_revisions);
        CHECK_IF(d.action == UPLOADER_UPLOAD_SEGMENT, holds_revisions);
        CHECK_IF(d.action == UPLOADER_UPLOAD_LEASES, c.f.has_lease_changes);
        CHECK_IF(d.skips_comparison, c.f.is_final && (holds_revisions || c.f.has_lease_changes));
    }
}

Test(uploader, holds_nothing_back_for_long)
{
    struct test_case c;

    for (size_t i = 0; next_uploader(&c, i); i++) {
        struct uploader_decision d = uploader_decide(&c.s, &c.f, NOW);
        bool is_segment = d.action == UPLOADER_UPLOAD_SEGMENT, acts = d.action != UPLOADER_WAIT;
        bool is_backlog = c.f.has_revisions && !c.f.has_quorum && NOW - c.s.cut_off_ms < 32000;

        CHECK_IF(c.f.has_revisions, action_of(c, NOW + 32000) == UPLOADER_UPLOAD_SEGMENT);
        CHECK_IF(c.f.is_final && c.f.has_revisions, is_segment && d.skips_comparison);
        CHECK_IF(c.f.is_final && c.f.has_lease_changes, acts && d.skips_comparison);
        if (is_backlog && !c.f.is_final) {
            CHECK(!acts);
            continue;
        }
        CHECK_IF(c.f.has_sealed_segment, is_segment);
        CHECK_IF(c.f.has_revisions && c.f.is_segment_full, is_segment);
        CHECK_IF(c.f.has_revisions && NOW - c.s.sealed_ms >= 7000, is_segment);
        CHECK_IF(c.f.has_lost_revisions, is_segment || d.action == UPLOADER_RECORD_GAP);
        CHECK_IF(c.f.has_lease_changes && c.f.is_lease_log_full, acts);
        CHECK_IF(c.f.has_lease_changes && NOW - c.s.published_ms >= 7000, acts);
        CHECK_IF(c.s.is_unpublished || NOW - c.s.read_ms >= 40000, acts);
        /* An idle uploader must show life well before a standby's 80 s are over. */
        if (c.f.has_quorum && c.f.member.revision == 10 && c.f.is_feed_checked &&
            c.f.are_leases_read && !c.f.has_lost_revisions && !is_segment)
            CHECK_IF(c.f.is_final || !c.f.head_has_time || NOW - c.s.published_ms >= 32000,
                     d.action == UPLOADER_CONFIRM_IDLE);
    }
}

Test(uploader, makes_no_request_within_a_period_without_a_cause)
{
    struct test_case c;

    for (size_t i = 0; next_uploader(&c, i); i++) {
        bool has_cause = c.f.is_final || c.f.has_sealed_segment || c.f.is_segment_full ||
                         c.f.is_lease_log_full || c.f.has_lost_revisions || !c.f.head_has_time ||
                         c.s.is_unpublished || NOW - c.s.read_ms >= 40000;

        CHECK_IF(!has_cause && NOW - MIN(c.s.sealed_ms, c.s.published_ms) < 7000,
                 action_of(c, NOW) == UPLOADER_WAIT);
    }
}

/* It has just read and written the head, and sealed its last segment `idle_ms` before that. */
static struct test_case idle_uploader(uint64_t idle_ms)
{
    return (struct test_case){.s = {.role = UPLOADER_UPLOADING,
                                    .read_ms = NOW,
                                    .sealed_ms = NOW - idle_ms,
                                    .published_ms = NOW},
                              .f = {.period_ms = PERIOD,
                                    .member = {10, 20},
                                    .head = {10, 20},
                                    .has_quorum = true,
                                    .head_names_member = true,
                                    .head_has_time = true,
                                    .has_feed = true,
                                    .is_feed_checked = true,
                                    .are_leases_read = true}};
}

Test(uploader, writes_the_head_less_often_the_longer_the_cluster_is_idle)
{
    cr_assert_eq(seconds_until(idle_uploader(0), UPLOADER_CONFIRM_IDLE), 8);
    cr_assert_eq(seconds_until(idle_uploader(8000), UPLOADER_CONFIRM_IDLE), 8);
    cr_assert_eq(seconds_until(idle_uploader(16000), UPLOADER_CONFIRM_IDLE), 16);
    cr_assert_eq(seconds_until(idle_uploader(3600000), UPLOADER_CONFIRM_IDLE), 32);
}

/* Otherwise a restore by time could not reach the changes that the lease log holds. */
Test(uploader, advances_the_time_of_an_idle_head_with_each_lease_log)
{
    struct test_case c = idle_uploader(3600000);

    c.f.has_lease_changes = true;
    cr_assert_eq(seconds_until(c, UPLOADER_CONFIRM_IDLE), 7);
}

Test(uploader, seals_one_segment_a_period_whenever_the_head_was_written)
{
    struct test_case c = idle_uploader(0);

    c.f.member.revision++;
    c.f.has_revisions = true;
    cr_assert_eq(seconds_until(c, UPLOADER_UPLOAD_SEGMENT), 7);
    c.s.published_ms = NOW - 32000;
    cr_assert_eq(seconds_until(c, UPLOADER_UPLOAD_SEGMENT), 7);
}

Test(uploader, makes_only_a_final_attempt_once_displaced)
{
    struct test_case c;

    for (size_t i = 0; next_uploader(&c, i); i++) {
        enum uploader_action otherwise = action_of(c, NOW);

        c.s.role = UPLOADER_DISPLACED;
        CHECK(action_of(c, NOW) == (c.f.is_final ? otherwise : UPLOADER_WAIT));
    }
}

/* Revisions that it had when it lost the quorum have known times. Those that come later do not. */
Test(uploader, waits_for_the_quorum_only_with_a_backlog)
{
    struct test_case c = {.s = {.role = UPLOADER_UPLOADING, .cut_off_ms = 5},
                          .f = {.period_ms = PERIOD, .has_feed = true, .has_quorum = true}};

    c.s = uploader_track(c.s, &c.f, NOW);
    cr_assert_eq(c.s.cut_off_ms, 0);
    c.f.has_quorum = false;
    c.f.has_revisions = true;
    c.s = uploader_track(c.s, &c.f, NOW);
    cr_assert_eq(action_of(c, NOW), UPLOADER_UPLOAD_SEGMENT);

    c.f.has_revisions = false;
    c.s = uploader_track(c.s, &c.f, NOW);
    c.f.has_revisions = true;
    c.s = uploader_track(c.s, &c.f, NOW + 31999);
    cr_assert_eq(action_of(c, NOW + 31999), UPLOADER_WAIT);
    cr_assert_eq(action_of(c, NOW + 32000), UPLOADER_UPLOAD_SEGMENT);
}

Test(uploader, gives_way_only_to_a_head_that_is_as_far)
{
    cr_assert_eq(uploader_judge_head(10, 9, false), HEAD_IS_BEHIND);
    cr_assert_eq(uploader_judge_head(10, 10, true), HEAD_IS_OWN);
    cr_assert_eq(uploader_judge_head(10, 10, false), HEAD_IS_TAKEN);
    cr_assert_eq(uploader_judge_head(10, 11, false), HEAD_IS_TAKEN);
}
