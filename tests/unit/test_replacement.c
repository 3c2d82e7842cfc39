/* The rules for replacing a lost member, case by case and over random failures; the list of spares. */
#include <criterion/criterion.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/replacement.h"
#include "raftd/members/spares.h"
#include "raftd/members/table.h"

enum { AFTER_MS = 60000, STEPS = 400 };

static struct raftd_members members;
static struct replacement_health healths[STEPS + 8]; /* by place in the table */

static uint64_t risky_id; /* whose removal would allow a fork */

static void fini(void)
{
    raftd_members_fini(&members);
}

TestSuite(replacement, .fini = fini);

static struct replacement_health *health(uint64_t id)
{
    return &healths[raftd_members_find(&members, id) - members.list];
}

static struct replacement_health health_of(void *user, uint64_t id)
{
    return *health(id);
}

static bool risks_fork(void *user, uint64_t id)
{
    return id == risky_id;
}

static void change(enum proto_conf_op op, uint64_t id)
{
    CLEANUP(freep) char *url = xasprintf("http://h%" PRIu64 ":1", id);
    const struct proto_conf_change c = {.op = op,
                                        .member = {.id = id,
                                                   .name = BYTES_LIT("name"),
                                                   .peer_urls = bytes_str(url),
                                                   .client_urls = BYTES_LIT("")}};

    cr_assert_eq(raftd_members_apply(&members, &c), 0);
    if (op == PROTO_CONF_ADD_VOTER || op == PROTO_CONF_ADD_LEARNER)
        *health(id) = (struct replacement_health){0};
}

static void make_voters(uint64_t count)
{
    for (uint64_t id = 1; id <= count; id++)
        change(PROTO_CONF_ADD_VOTER, id);
}

static struct replacement_step take_step(uint64_t after_ms)
{
    struct replacement_step step = replacement_next(&(struct replacement_view){
        .members = &members, .after_ms = after_ms, .health = health_of, .risks_fork = risks_fork});

    if (step.action == REPLACEMENT_ADD)
        change(PROTO_CONF_ADD_LEARNER, step.successor);
    else if (step.action == REPLACEMENT_REMOVE)
        change(PROTO_CONF_REMOVE, step.lost);
    else if (step.action == REPLACEMENT_PROMOTE)
        change(PROTO_CONF_PROMOTE, step.successor);
    else if (step.action == REPLACEMENT_CALL_OFF || step.action == REPLACEMENT_DROP)
        change(PROTO_CONF_REMOVE, step.successor);
    return step;
}

static uint64_t expect(enum replacement_action action)
{
    struct replacement_step step = take_step(AFTER_MS);

    cr_assert_eq(step.action, action, "step %d instead of %d", step.action, action);
    return step.successor;
}

Test(replacement, ids_of_successors_stay)
{
    cr_assert_eq(replacement_successor_id(1, 0), UINT64_C(0x9e3779b97f4a7c01));
    cr_assert_eq(replacement_successor_id(UINT64_C(1) << 32, 2), UINT64_C(0x1d81f5ce7f4a7c03));
}

Test(replacement, lost_members_are_replaced_one_at_a_time)
{
    make_voters(5);
    health(4)->away_ms = health(5)->away_ms = AFTER_MS - 1;
    expect(REPLACEMENT_WAIT);
    health(4)->away_ms = health(5)->away_ms = AFTER_MS;
    cr_assert_eq(take_step(0).action, REPLACEMENT_WAIT, "it is off unless configured");
    for (uint64_t lost = 4; lost <= 5; lost++) {
        uint64_t successor = expect(REPLACEMENT_ADD);

        expect(REPLACEMENT_WAIT);
        health(successor)->caught_up = true;
        expect(REPLACEMENT_REMOVE);
        expect(REPLACEMENT_PROMOTE);
        cr_assert(replacement_has_successor(&members, lost));
    }
    expect(REPLACEMENT_WAIT);
}

Test(replacement, a_member_stays_replaced_when_its_successor_is_replaced)
{
    uint64_t first;

    make_voters(3);
    health(3)->away_ms = AFTER_MS;
    first = expect(REPLACEMENT_ADD);
    health(first)->caught_up = true;
    expect(REPLACEMENT_REMOVE);
    health(first)->away_ms = AFTER_MS;
    health(expect(REPLACEMENT_ADD))->caught_up = true;
    expect(REPLACEMENT_REMOVE);
    expect(REPLACEMENT_PROMOTE);
    cr_assert(replacement_has_successor(&members, 3));
}

Test(replacement, a_member_that_returns_stays)
{
    make_voters(3);
    health(3)->away_ms = AFTER_MS;
    health(expect(REPLACEMENT_ADD))->caught_up = true;
    health(3)->away_ms = 1; /* a new leader counts anew */
    expect(REPLACEMENT_WAIT);
    health(3)->away_ms = 0;
    expect(REPLACEMENT_CALL_OFF);
    cr_assert_not(replacement_has_successor(&members, 3));
    expect(REPLACEMENT_WAIT);
}

Test(replacement, learners_of_an_operator_are_left_alone)
{
    make_voters(3);
    change(PROTO_CONF_ADD_LEARNER, 9);
    health(9)->caught_up = true;
    expect(REPLACEMENT_WAIT);
    health(9)->away_ms = AFTER_MS;
    expect(REPLACEMENT_WAIT);
}

Test(replacement, attempts_are_limited)
{
    make_voters(3);
    health(3)->away_ms = AFTER_MS;
    for (int i = 0; i < REPLACEMENT_ATTEMPTS_MAX; i++) {
        health(expect(REPLACEMENT_ADD))->away_ms = AFTER_MS;
        expect(REPLACEMENT_DROP);
    }
    expect(REPLACEMENT_GIVE_UP);
}

Test(replacement, no_step_allows_a_fork)
{
    uint64_t successor;

    make_voters(5);
    risky_id = 4;
    health(4)->away_ms = AFTER_MS;
    expect(REPLACEMENT_HOLD);
    health(5)->away_ms = AFTER_MS;
    successor = expect(REPLACEMENT_ADD);
    cr_assert_eq(successor, replacement_successor_id(5, 0));
    health(successor)->caught_up = true;
    risky_id = 5;
    expect(REPLACEMENT_HOLD);
    risky_id = 0;
    expect(REPLACEMENT_REMOVE);
}

struct census {
    size_t voters, there, learners;
};

static struct census census(void)
{
    struct census n = {0};

    for (size_t i = 0; i < members.count; i++) {
        bool votes = !members.list[i].removed && !members.list[i].is_learner;

        n.voters += votes;
        n.there += votes && healths[i].away_ms == 0;
        n.learners += !members.list[i].removed && members.list[i].is_learner;
    }
    return n;
}

Test(replacement, no_failure_costs_the_quorum_or_a_seat)
{
    static const uint64_t aways[] = {0, 0, 0, 1, AFTER_MS, AFTER_MS};

    for (uint64_t seed = 1; seed <= 100; seed++) {
        size_t seats = seed % 2 == 0 ? 3 : 5;
        struct prng prng;

        prng_init(&prng, seed);
        make_voters(seats);
        for (int i = 0; i < STEPS; i++) {
            struct census before, after;

            for (size_t k = 1; k < members.count; k++)
                if (prng_below(&prng, 4) == 0)
                    healths[k] = (struct replacement_health){
                        aways[prng_below(&prng, ARRAY_LEN(aways))], i % 3 != 0};
            before = census();
            if (take_step(AFTER_MS).action == REPLACEMENT_WAIT)
                continue;
            after = census();
            if (before.there <= before.voters / 2 || after.there <= after.voters / 2 ||
                after.there < before.there || after.voters + 1 < seats || after.voters > seats ||
                after.learners > 2)
                cr_assert_fail("seed %" PRIu64 ", step %d", seed, i);
        }
        for (size_t k = 0; k < members.count; k++)
            healths[k] = (struct replacement_health){.caught_up = true};
        for (int i = 0; i < 3; i++)
            take_step(AFTER_MS);
        cr_assert(census().voters == seats && census().learners == 0, "seed %" PRIu64, seed);
        fini();
    }
}

Test(replacement, offers_are_checked_bounded_and_forgotten)
{
    const struct spare *usable[SPARES_MAX];
    struct spares spares = {0};

    make_voters(3);
    cr_assert_null(spares_offer(&spares, BYTES_LIT(""), 0));
    cr_assert_null(spares_offer(&spares, BYTES_LIT("no URL"), 0));
    for (int i = 1; i <= 2 * SPARES_MAX; i++) {
        CLEANUP(freep) char *url = xasprintf(" http://h%d:1", i);

        cr_assert_eq(spares_offer(&spares, bytes_str(url), 0) != NULL, i <= SPARES_MAX);
    }
    cr_assert_eq(spares_usable(&spares, &members, usable), SPARES_MAX - 3);
    spares_withdraw(&spares, BYTES_LIT("http://h7:1"));
    cr_assert_eq(spares.count, (size_t)SPARES_MAX - 1);
    cr_assert_not_null(spares_offer(&spares, BYTES_LIT("http://h7:1"), 0));
    cr_assert_null(spares_offer(&spares, BYTES_LIT("http://h7:1"), 1));
    spares_expire(&spares, SPARES_OFFER_MS);
    cr_assert_eq(spares_usable(&spares, &members, usable), 1);
    cr_assert_str_eq(usable[0]->peer_urls, "http://h7:1");
    spares_fini(&spares);
}
