/* The table of member states, the decision between them, and the choice of a better leader. */
#include <criterion/criterion.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/proto/member_state.h"
#include "lib/util/macros.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/xmalloc.h"
#include "raftd/state/served.h"
#include "raftd/state/standing.h"
#include "raftd/state/successor.h"

static const char *yes(bool value)
{
    return value ? "yes" : "no";
}

Test(member_state, the_manual_shows_the_table)
{
    static const char *const serves[] = {"nothing", "recovery", "keep-alives", "all"};
    static const char *const counts[] = {"no", "as a vote", "for now", "fully"};
    static const char *const leads[] = {"never", "last", "if elected", "freely"};
    CLEANUP(buf_fini) struct buf page = BUF_INIT;
    const char *table;

    cr_assert_eq(small_file_read(SOURCE_DIR "/docs/reference/status-api.md", &page), 0);
    buf_append_u8(&page, '\0');
    table = strstr((const char *)page.data, "| takes connections |");
    cr_assert_not_null(table);
    for (enum member_state state = 0; state < MEMBER_STATE_COUNT; state++) {
        const struct member_rules *r = member_rules(state);
        CLEANUP(freep) char *head = xasprintf("\n| `%s` |", r->name);
        CLEANUP(freep)
        char *cells = xasprintf("| %s | %s | %s | %s | %s | %s | %s |\n", yes(r->takes_connections),
                                serves[r->service], yes(r->keeps_streams), yes(r->is_healthy),
                                counts[r->counts], leads[r->leads], yes(r->is_proxied));
        const char *row = strstr(table, head);

        cr_assert_not_null(row, "no row for %s", r->name);
        cr_expect_eq(strncmp(strchr(row + strlen(head), '|'), cells, strlen(cells)), 0,
                     "the row of %s should end with %s", r->name, cells);
    }
}

/* ---- the decision ---- */

struct member {
    struct standing s;
    struct standing_facts f;
};

/* It has just started with 10 entries, all of which it has applied. */
static struct member restarted(void)
{
    return (struct member){.f = {.now_ms = 1000,
                                 .heartbeat_ms = 100,
                                 .election_ms = 1000,
                                 .request_timeout_ms = 7000,
                                 .has_keyspace = true,
                                 .is_named = true,
                                 .applied_index = 10,
                                 .replay_index = 10,
                                 .served_index = 10,
                                 .is_overtaken = true}};
}

static enum member_state after(struct member *m, uint64_t ms)
{
    for (uint64_t end_ms = m->f.now_ms + ms; m->f.now_ms < end_ms; m->f.now_ms += 100)
        standing_update(&m->s, &m->f);
    return standing_update(&m->s, &m->f);
}

static struct member serving(void)
{
    struct member m = restarted();

    m.f.has_quorum = true;
    m.f.start_index = m.f.leader_applied_index = 10;
    cr_assert_eq(after(&m, 0), MEMBER_SERVING);
    m.f.keyspace_has_served = true;
    return m;
}

Test(member_state, a_start_waits_for_the_read_index)
{
    struct member m = restarted();

    m.f.has_quorum = true;
    cr_expect_eq(after(&m, 60000), MEMBER_CATCHING_UP);
    m.f.start_index = 20;
    cr_expect_eq(after(&m, 60000), MEMBER_CATCHING_UP);
    m.f.keyspace_is_stalled = true;
    cr_expect_eq(after(&m, 60000), MEMBER_CATCHING_UP);
    m.f.keyspace_is_stalled = false;
    m.f.applied_index = 20;
    cr_expect_eq(after(&m, 0), MEMBER_SERVING);
}

Test(member_state, a_start_without_a_quorum_serves_nothing_older)
{
    struct member sure = restarted(), unsure = restarted(), new = restarted();

    cr_expect_eq(after(&sure, 1000), MEMBER_CATCHING_UP);
    cr_expect_eq(after(&sure, 1000), MEMBER_NO_QUORUM);
    unsure.f.served_index = 11;
    cr_expect_eq(after(&unsure, 1000), MEMBER_REPLAYING);
    cr_expect_eq(after(&unsure, 60000), MEMBER_IN_DOUBT);
    unsure.f.has_quorum = true;
    cr_expect_eq(after(&unsure, 60000), MEMBER_REPLAYING);
    unsure.f.applied_index = 11;
    cr_expect_eq(after(&unsure, 0), MEMBER_CATCHING_UP);
    new.f.is_named = false;
    cr_expect_eq(after(&new, 60000), MEMBER_JOINING);
}

Test(member_state, a_member_lags_until_it_keeps_pace)
{
    struct member m = serving();

    m.f.leader_applied_index = 20;
    cr_expect_eq(after(&m, 5000), MEMBER_SERVING);
    cr_expect_eq(after(&m, 1500), MEMBER_LAGGING);
    m.f.applied_index = 20;
    m.f.leader_applied_index = 30;
    cr_expect_eq(after(&m, 1000), MEMBER_LAGGING);
    m.f.applied_index = 30;
    m.f.leader_applied_index = 40;
    cr_expect_eq(after(&m, 0), MEMBER_SERVING);
}

Test(member_state, a_member_is_hung_only_if_the_others_move_on)
{
    struct member m = serving();

    m.f.keyspace_is_stalled = true;
    cr_expect_eq(after(&m, 60000), MEMBER_STALLED);
    m.f.leader_applied_index = 20;
    cr_expect_eq(after(&m, 6500), MEMBER_HUNG);
    m.f.receives_snapshot = true;
    cr_expect_eq(after(&m, 0), MEMBER_LAGGING);
    m.f.receives_snapshot = m.f.keyspace_is_stalled = false;
    cr_expect_eq(after(&m, 0), MEMBER_LAGGING);
    m.f.disk_busy_ms = 7000;
    cr_expect_eq(after(&m, 0), MEMBER_HUNG);
    m.f.receives_snapshot = true;
    cr_expect_eq(after(&m, 0), MEMBER_HUNG);
}

Test(member_state, a_stored_that_makes_slow_progress_is_not_hung)
{
    struct member m = serving();

    m.f.leader_applied_index = 20;
    cr_expect_eq(after(&m, 6500), MEMBER_LAGGING);
    for (int i = 0; i < 3; i++) {
        m.f.keyspace_is_stalled = true;
        cr_expect_eq(after(&m, 13000), MEMBER_LAGGING);
        m.f.keyspace_is_stalled = false;
        cr_expect_eq(after(&m, 0), MEMBER_LAGGING);
    }
}

Test(member_state, a_member_that_gets_no_entries_is_hung)
{
    struct member m = serving();

    m.f.leader_applied_index = 20;
    cr_expect_eq(after(&m, 19000), MEMBER_LAGGING);
    m.f.applied_index++;
    cr_expect_eq(after(&m, 13000), MEMBER_LAGGING);
    m.f.has_quorum = false;
    cr_expect_eq(after(&m, 1500), MEMBER_NO_QUORUM);
    m.f.has_quorum = m.f.receives_snapshot = true;
    cr_expect_eq(after(&m, 60000), MEMBER_LAGGING);
    m.f.receives_snapshot = false;
    cr_expect_eq(after(&m, 0), MEMBER_LAGGING);
    cr_expect_eq(after(&m, 1000), MEMBER_HUNG);
    m.f.has_quorum = false;
    cr_expect_eq(after(&m, 1500), MEMBER_HUNG);
    cr_expect_eq(after(&m, 1000), MEMBER_NO_QUORUM);
    m.f.has_quorum = true;
    m.f.applied_index = 20;
    cr_expect_eq(after(&m, 0), MEMBER_SERVING);
}

Test(member_state, a_stored_that_stalls_alone_needs_no_writes_to_count)
{
    struct member m = serving();

    m.f.keyspace_is_stalled = m.f.other_is_healthy = true;
    cr_expect_eq(after(&m, 6500), MEMBER_STALLED);
    cr_expect_eq(after(&m, 1000), MEMBER_LAGGING);
    cr_expect_eq(after(&m, 7000), MEMBER_HUNG);
}

Test(member_state, a_member_is_cut_off_only_if_the_others_may_have_a_quorum)
{
    for (int i = 0; i < 3; i++) {
        struct member m = serving();

        m.f.has_quorum = false;
        m.f.misses_quorum = i == 1;
        m.f.other_is_healthy = i == 2;
        m.f.now_ms += 60000; /* a pause of its own */
        cr_expect_eq(after(&m, 1500), MEMBER_NO_QUORUM);
        cr_expect_eq(after(&m, 1000), i == 0 ? MEMBER_NO_QUORUM : MEMBER_CUT_OFF);
        m.f.has_quorum = true;
        cr_expect_eq(after(&m, 0), MEMBER_SERVING);
    }
}

Test(member_state, a_member_that_differs_sends_its_clients_to_a_healthy_one)
{
    struct member m = serving();

    m.f.keyspace_differs = true;
    m.f.other_is_healthy = false;
    cr_expect_eq(after(&m, 0), MEMBER_DISPUTED);
    m.f.other_is_healthy = true;
    cr_expect_eq(after(&m, 0), MEMBER_DIFFERING);
    m.f.keyspace_differs = false;
    cr_expect_eq(after(&m, 0), MEMBER_SERVING);
}

Test(member_state, a_backlog_after_an_absence_counts_at_once)
{
    struct member m = serving();

    m.f.has_quorum = false;
    cr_expect_eq(after(&m, 3000), MEMBER_NO_QUORUM);
    m.f.has_quorum = true;
    m.f.leader_applied_index = 20;
    cr_expect_eq(after(&m, 300), MEMBER_LAGGING);
}

Test(member_state, only_a_disk_that_is_slower_than_a_quorum_is_slow)
{
    static const struct {
        uint64_t own_ms, quorum_ms, for_ms;
        enum member_state expected;
    } rows[] = {
        {650, 1, 0, MEMBER_SLOW},
        {200, 1, 1000, MEMBER_SERVING},
        {200, 1, 2000, MEMBER_SLOW},
        {40, 0, 60000, MEMBER_SERVING},
        {2000, 1000, 60000, MEMBER_SERVING},
        {2000, UINT64_MAX, 60000, MEMBER_SERVING},
        {7000, 7000, 0, MEMBER_STALLED},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct member m = serving();

        m.f.disk_ms = m.f.disk_busy_ms = rows[i].own_ms;
        m.f.quorum_disk_ms = rows[i].quorum_ms;
        cr_expect_eq(after(&m, rows[i].for_ms), rows[i].expected, "row %zu", i);
    }
}

/* ---- member/served ---- */

static uint64_t reopened(struct served *s, const char *dir, uint64_t last_index)
{
    served_fini(s);
    cr_assert_eq(served_open(s, dir, last_index, false), 0);
    return s->index;
}

Test(member_state, the_bound_on_what_was_served_counts_once_and_for_one_log)
{
    char dir[] = "/tmp/served-XXXXXX";
    struct served s = {0};

    cr_assert_not_null(mkdtemp(dir));
    cr_expect_eq(reopened(&s, dir, 5), 5);
    served_note(&s, 7);
    served_write(&s, 9, false);
    cr_expect_eq(reopened(&s, dir, 9), 7);
    served_write(&s, 9, true);
    cr_expect_eq(reopened(&s, dir, 9), 7);
    cr_expect_eq(reopened(&s, dir, 9), 9);
    served_write(&s, 11, true);
    cr_expect_eq(reopened(&s, dir, 12), 12);
    served_write(&s, 14, false);
    cr_expect_eq(served_withdraw(&s), 0);
    cr_expect_eq(reopened(&s, dir, 14), 14);
    served_fini(&s);
    cr_expect_eq(rmdir(dir), 0);
}

/* ---- a better leader ---- */

Test(successor, only_a_better_member_is_offered_leadership)
{
    static const struct {
        bool disk_is_slow;
        struct successor_candidate candidate;
        uint64_t expected;
    } rows[] = {
        {false, {2, MEMBER_SERVING, 1, 100, true, 0}, 0},
        {false, {2, MEMBER_SERVING, 2, 100, true, 0}, 2},
        {false, {2, MEMBER_SERVING, 2, 100, false, 0}, 0},
        {false, {2, MEMBER_SERVING, 2, 99, true, 0}, 0},
        {false, {2, MEMBER_CATCHING_UP, 2, 100, true, 0}, 0},
        {true, {2, MEMBER_SERVING, 0, 100, false, 0}, 2},
        {true, {2, MEMBER_SERVING, 0, 100, false, 600}, 0},
        {true, {2, MEMBER_SLOW, 2, 100, true, 0}, 0},
        {true, {2, MEMBER_REPAIRING_KEYSPACE, 2, 100, true, 0}, 0},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct successor_search search = {0};
        struct successor_view view = {1000, 1000, 100,  1, rows[i].disk_is_slow, &rows[i].candidate,
                                      1,    1000, false};

        cr_expect_eq(successor_search_tick(&search, &view), rows[i].expected, "row %zu", i);
    }
}

Test(successor, a_leaver_prefers_priority_only_among_those_that_keep_up)
{
    const struct successor_candidate list[] = {
        {.id = 2, .state = MEMBER_SERVING, .priority = 2, .match_index = 90},
        {.id = 3, .state = MEMBER_SERVING, .priority = 0, .match_index = 100},
    };

    cr_expect_eq(successor_best(list, 2, 90), 2);
    cr_expect_eq(successor_best(list, 2, 91), 3);
}

Test(successor, failed_offers_become_rare)
{
    const struct successor_candidate candidate = {2, MEMBER_SERVING, 2, 100, true, 0};
    struct successor_view view = {1000, 1000, 100, 1, false, &candidate, 1, 0, false};
    struct successor_search search = {0};
    unsigned int offers = 0;

    for (; view.now_ms < 61000; view.now_ms += 100)
        offers += successor_search_tick(&search, &view) != 0;
    cr_expect_eq(offers, 5); /* after 0, 2, 6, 14 and 30 s */
}

Test(successor, each_relapse_doubles_the_wait)
{
    struct steadiness_facts f = {.now_ms = 1000, .election_ms = 1000, .reaches_quorum = true};
    struct steadiness s = {0};

    for (uint64_t expected_ms = 3000; expected_ms <= 24000; expected_ms *= 2) {
        uint64_t from_ms = f.now_ms;

        for (f.state = MEMBER_SERVING; !steadiness_update(&s, &f);)
            f.now_ms += 100;
        cr_expect_eq(f.now_ms - from_ms, expected_ms);
        f.state = MEMBER_SLOW;
        cr_expect_not(steadiness_update(&s, &f));
    }
}

Test(successor, the_wait_begins_again_when_a_link_returns)
{
    struct steadiness_facts f = {
        .now_ms = 1000, .election_ms = 1000, .state = MEMBER_SERVING, .reaches_quorum = true};
    struct steadiness s = {0};

    for (f.heard_count = 1; f.heard_count <= 2; f.heard_count++) {
        uint64_t from_ms = f.now_ms;

        while (!steadiness_update(&s, &f))
            f.now_ms += 100;
        cr_expect_eq(f.now_ms - from_ms, 3000);
    }
}
