/* Who holds something else than the others: the rules of upkeep/contents.h and keyspace/hashes.h. */
#include <criterion/criterion.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/differences.h"
#include "raftd/keyspace/fingerprints.h"
#include "raftd/keyspace/hashes.h"
#include "raftd/members/table.h"
#include "raftd/peer/peer_msg.h"
#include "raftd/raftd_conf.h"
#include "raftd/self.h"
#include "raftd/upkeep/contents.h"

enum { INDEX = 100 };

/*
 * Members are letters. A, B, C: answered, and holds this. r: is reading. s: up, and told nothing of
 * this entry. o: up, its answer is to an older entry. a, d: down; a had answered A, d nothing.
 * R: was reading when it went down.
 */
static struct contents_answer answer(char letter)
{
    struct contents_answer a = {.is_up = strchr("adR", letter) == NULL};

    if (letter >= 'A' && letter <= 'C')
        a.told = (struct proto_contents){INDEX, (uint64_t)letter};
    else if (letter == 'a')
        a.told = (struct proto_contents){INDEX, 'A'};
    else if (letter == 'r' || letter == 'R')
        a.told = (struct proto_contents){INDEX, 0};
    else if (letter == 'o')
        a.told = (struct proto_contents){INDEX - 1, 'B'};
    return a;
}

/* odd: a 1 for each one that is. NULL: to be waited for. */
static const struct row {
    const char *members, *odd, *odd_late;
} rows[] = {
    {"AAA", "000", "000"},
    {"AAB", "001", "001"},
    {"BAA", "100", "100"}, /* the leader itself */
    {"AaB", "001", "001"},
    {"AABCA", "00110", "00110"},
    {"A", "0", "0"},
    /* nobody can tell */
    {"AB", "11", "11"},
    {"ABC", "111", "111"},
    {"AABB", "1111", "1111"},
    /* somebody reads: it takes as long as it takes */
    {"AAr", NULL, NULL},
    {"ABr", NULL, NULL},
    {"rAA", NULL, NULL},
    /* restarted, behind, or sent another member's state: not accused, and not waited for long */
    {"AAs", NULL, "000"},
    {"AAo", NULL, "000"},
    {"Aoo", NULL, "000"},
    {"AABs", NULL, "0000"}, /* A is held by two of four */
    {"AAABs", NULL, "00010"},
    {"ABs", NULL, "000"}, /* it may tell next time who is right */
    /* down */
    {"AAd", NULL, "000"},
    {"AAR", NULL, "000"},
    {"ABd", NULL, "110"},
    {"AABd", NULL, "0010"},
    {"AABdd", NULL, "00100"},
};

static void check(const struct row *row, bool late)
{
    const char *odd = late ? row->odd_late : row->odd;
    struct contents_answer list[8];
    size_t count = strlen(row->members);

    for (size_t i = 0; i < count; i++)
        list[i] = answer(row->members[i]);
    cr_expect_eq(contents_judge(list, count, INDEX, late), odd != NULL, "%s, late %d", row->members,
                 late);
    for (size_t i = 0; odd != NULL && i < count; i++)
        cr_expect_eq(list[i].is_odd, odd[i] == '1', "%s, late %d: member %zu", row->members, late,
                     i);
}

Test(corruption, verdicts)
{
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        check(&rows[i], false);
        check(&rows[i], true);
    }
}

Test(corruption, divergence_ends_with_the_last_member_that_differs)
{
    struct raftd_member list[] = {{.id = 1}, {.id = 2}, {.id = 3}};
    const struct raftd_members members = {list, ARRAY_LEN(list)};
    const struct raftd_conf conf = {0};
    const struct raftd_self self = {.conf = &conf, .member_id = 1};
    char dir[] = "/tmp/conclave-differences-XXXXXX";
    struct differences *d = differences_new(mkdtemp(dir), false);
    struct hashes *h =
        hashes_new(&(struct hashes_args){.self = &self, .members = &members, .differences = d});

    hashes_note_chain(h, INDEX, 'A');
    hashes_on_peer(h, 2, &(struct peer_hash){.index = INDEX, .chain_hash = 'B'});
    hashes_on_peer(h, 3, &(struct peer_hash){.index = INDEX, .chain_hash = 'C'});
    cr_assert(hashes_diverged(h));
    hashes_forget(h, 2);
    hashes_tick(h);
    cr_assert(hashes_diverged(h));
    list[2].removed = true;
    hashes_tick(h);
    cr_assert_not(hashes_diverged(h));
    cr_assert(hashes_forbid_reads(h), "no majority has agreed");
    list[1].removed = true;
    hashes_tick(h);
    cr_assert_not(hashes_forbid_reads(h));
    hashes_free(h);
    differences_free(d);
    cr_assert_eq(rmdir(dir), 0);
}

Test(corruption, the_only_voter_has_not_diverged_from_a_learner)
{
    struct raftd_member list[] = {{.id = 1}, {.id = 2}, {.id = 3, .is_learner = true}};
    const struct raftd_members members = {list, ARRAY_LEN(list)};
    const struct raftd_conf conf = {0};
    const struct raftd_self self = {.conf = &conf, .member_id = 1};
    char dir[] = "/tmp/conclave-differences-XXXXXX";
    struct differences *d = differences_new(mkdtemp(dir), false);
    struct hashes *h =
        hashes_new(&(struct hashes_args){.self = &self, .members = &members, .differences = d});

    hashes_note_chain(h, INDEX, 'A');
    hashes_on_peer(h, 2, &(struct peer_hash){.index = INDEX, .chain_hash = 'B'});
    hashes_on_peer(h, 3, &(struct peer_hash){.index = INDEX, .chain_hash = 'B'});
    cr_assert(hashes_forbid_reads(h));
    cr_assert_eq(hashes_confirmed_index(h), 0);
    list[1].removed = true;
    hashes_tick(h);
    cr_assert_not(hashes_forbid_reads(h));
    cr_assert_eq(hashes_confirmed_index(h), INDEX, "learners have no vote");
    hashes_free(h);
    differences_free(d);
    cr_assert_eq(rmdir(dir), 0);
}

Test(corruption, only_recent_hashes_confirm_a_chain_since_a_time)
{
    struct raftd_member list[] = {{.id = 1}, {.id = 2}, {.id = 3}};
    const struct raftd_members members = {list, ARRAY_LEN(list)};
    const struct raftd_conf conf = {0};
    const struct raftd_self self = {.conf = &conf, .member_id = 1};
    char dir[] = "/tmp/conclave-differences-XXXXXX";
    struct differences *d = differences_new(mkdtemp(dir), false);
    struct hashes *h =
        hashes_new(&(struct hashes_args){.self = &self, .members = &members, .differences = d});
    uint64_t gap_ms;

    hashes_note_chain(h, INDEX, 'A');
    hashes_on_peer(h, 2, &(struct peer_hash){.index = INDEX, .chain_hash = 'A'});
    hashes_on_peer(h, 3, &(struct peer_hash){.index = INDEX, .chain_hash = 'A'});
    cr_assert(hashes_is_confirmed_since(h, INDEX, 0));
    for (gap_ms = clock_monotonic_ms() + 1; clock_monotonic_ms() < gap_ms;)
        continue;
    hashes_on_peer(h, 2, &(struct peer_hash){.index = INDEX + 1, .chain_hash = 'B'});
    cr_assert_not(hashes_is_confirmed_since(h, INDEX, gap_ms), "a later index cannot be compared");
    hashes_on_peer(h, 3, &(struct peer_hash){.index = INDEX, .chain_hash = 'A'});
    cr_assert(hashes_is_confirmed_since(h, INDEX, gap_ms));
    cr_assert_not(hashes_is_confirmed_since(h, INDEX + 1, gap_ms));
    hashes_free(h);
    differences_free(d);
    cr_assert_eq(rmdir(dir), 0);
}

Test(corruption, members_are_compared_after_many_replacements)
{
    struct raftd_member list[2 * RAFT_MEMBERS_MAX] = {{.id = 1}};
    struct raftd_members members = {list, 1};
    const struct raftd_conf conf = {0};
    const struct raftd_self self = {.conf = &conf, .member_id = 1};
    char dir[] = "/tmp/conclave-differences-XXXXXX";
    struct differences *d = differences_new(mkdtemp(dir), false);
    struct hashes *h =
        hashes_new(&(struct hashes_args){.self = &self, .members = &members, .differences = d});

    hashes_note_chain(h, INDEX, 'A');
    for (uint64_t id = 2; id <= ARRAY_LEN(list); id++) {
        list[members.count++] = (struct raftd_member){.id = id};
        hashes_on_peer(h, id, &(struct peer_hash){.index = INDEX, .chain_hash = 'A'});
        cr_assert(hashes_chain_agrees(h, id, 0), "member %d", (int)id);
        list[members.count - 1].removed = id != 2;
    }
    cr_assert(hashes_chain_agrees(h, 2, 0), "the member that has stayed");
    hashes_free(h);
    differences_free(d);
    cr_assert_eq(rmdir(dir), 0);
}

Test(corruption, a_difference_outlasts_the_other_keyspace)
{
    struct raftd_member list[] = {{.id = 1}, {.id = 2}, {.id = 3}};
    const struct raftd_members members = {list, ARRAY_LEN(list)};
    const struct raftd_conf conf = {0};
    const struct raftd_self self = {.conf = &conf, .member_id = 1};
    char dir[] = "/tmp/conclave-differences-XXXXXX";
    struct differences *d = differences_new(mkdtemp(dir), false);
    struct hashes *h =
        hashes_new(&(struct hashes_args){.self = &self, .members = &members, .differences = d});

    hashes_note_chain(h, INDEX, 'A');
    hashes_on_peer(h, 2, &(struct peer_hash){.index = INDEX, .chain_hash = 'B'});
    cr_assert(differences_exist(d), "from the first sight");
    hashes_forget(h, 2);
    hashes_on_peer(h, 3, &(struct peer_hash){.index = INDEX, .chain_hash = 'A', .is_copy = true});
    cr_assert(differences_exist(d));
    cr_assert_not(hashes_may_be_source(h, 3), "a copy");
    hashes_on_peer(h, 2, &(struct peer_hash){.index = INDEX, .chain_hash = 'B'});
    cr_assert(hashes_may_be_source(h, 2), "a voter withholds its keyspace itself");
    hashes_on_peer(h, 3, &(struct peer_hash){.index = INDEX, .chain_hash = 'A'});
    cr_assert_not(differences_exist(d));
    hashes_on_peer(h, 3, &(struct peer_hash){.index = INDEX, .chain_hash = 'A', .is_copy = true});
    cr_assert_not(differences_exist(d), "a later snapshot reopens nothing");
    hashes_free(h);
    differences_free(d);
    cr_assert_eq(rmdir(dir), 0);
}

Test(corruption, a_difference_outlasts_a_failed_write_and_a_restart)
{
    struct raftd_member list[] = {{.id = 1}, {.id = 2}, {.id = 3}, {.id = 4, .is_learner = true}};
    const struct raftd_members members = {list, ARRAY_LEN(list)};
    const struct raftd_conf conf = {0};
    const struct raftd_self self = {.conf = &conf, .member_id = 1};
    char dir[] = "/tmp/conclave-differences-XXXXXX";
    struct differences *d = differences_new(mkdtemp(dir), false);
    struct hashes *h;

    cr_assert_eq(rmdir(dir), 0);
    differences_note(d, DIFFERENCE_CHAIN, INDEX);
    cr_assert_not(differences_forbid_reads(d), "a majority may yet decide");
    cr_assert_eq(mkdir(dir, 0700), 0);
    differences_retry(d);
    differences_free(d);

    d = differences_new(dir, false);
    h = hashes_new(&(struct hashes_args){.self = &self, .members = &members, .differences = d});
    hashes_note_chain(h, INDEX - 1, 'A');
    hashes_note_chain(h, INDEX, 'B');
    hashes_on_peer(h, 2, &(struct peer_hash){.index = INDEX - 1, .chain_hash = 'A'});
    cr_assert(hashes_forbid_reads(h), "an earlier agreement proves nothing");
    hashes_on_peer(h, 4, &(struct peer_hash){.index = INDEX, .chain_hash = 'B'});
    cr_assert(hashes_forbid_reads(h), "nor does a learner");
    hashes_on_peer(h, 3, &(struct peer_hash){.index = INDEX, .chain_hash = 'B', .is_copy = true});
    cr_assert(hashes_forbid_reads(h), "nor a copy");
    hashes_on_peer(h, 2, &(struct peer_hash){.index = INDEX, .chain_hash = 'B', .is_copy = true});
    cr_assert_not(hashes_forbid_reads(h), "all voters agree");
    hashes_free(h);
    differences_free(d);
    cr_assert_eq(rmdir(dir), 0);
}

Test(corruption, a_difference_outlasts_a_restart_on_a_full_disk)
{
    char dir[] = "/tmp/conclave-differences-XXXXXX";
    struct differences *d = differences_new(mkdtemp(dir), false);
    struct rlimit usual;

    signal(SIGXFSZ, SIG_IGN);
    cr_assert_eq(getrlimit(RLIMIT_FSIZE, &usual), 0);
    cr_assert_eq(setrlimit(RLIMIT_FSIZE, &(struct rlimit){0, usual.rlim_max}), 0);
    differences_note(d, DIFFERENCE_FINGERPRINT, INDEX);
    cr_assert_eq(setrlimit(RLIMIT_FSIZE, &usual), 0);
    differences_free(d);

    d = differences_new(dir, false);
    cr_assert_neq(differences_index(d, DIFFERENCE_FINGERPRINT), 0);
    differences_settle_all(d, INDEX);
    differences_free(d);
    cr_assert_eq(rmdir(dir), 0);
}

Test(corruption, copies_make_no_majority_of_fingerprints)
{
    struct fingerprint_report voters[] = {
        {1, false, {INDEX, 'C', 5, 'a', 0}},
        {2, false, {INDEX, 'C', 5, 'b', 0}},
        {3, true, {INDEX, 'C', 5, 'a', 0}},
    };
    struct fingerprint_verdict v;

    for (size_t i = 0; i < ARRAY_LEN(voters); i++) {
        cr_assert(fingerprints_judge(voters, ARRAY_LEN(voters), &voters[i], &v));
        cr_expect(v.reference == 0 && !v.is_confirmed, "voter %zu", i);
    }
    voters[1].told.digest = 'a';
    voters[1].is_copy = true;
    cr_assert(fingerprints_judge(voters, ARRAY_LEN(voters), &voters[2], &v));
    cr_expect(v.is_confirmed);
}

/* A voter is a digest (a capital has a higher v2 index) and a count of grants, or "--" without a fingerprint of this entry. Its verdict is
 * the reference, followed by "!" if it is the next to be repaired. */
static const struct {
    const char *voters, *verdicts;
} fingerprint_rows[] = {
    {"a5a5a5", "0 0 0 "},
    {"a5a5a3", "0 0 1!"},
    {"a7a3a5", "2!0 2 "},
    {"b3a7a5", "3!3 0 "}, /* What clients can see outranks the lowest count. */
    {"a7b3c5", "2!0 2 "},
    {"a7a3", "2!0 "},
    {"a5b5", "0 0 "}, /* no majority, and no sign of a migration */
    {"a5b5c5", "0 0 0 "},
    {"a5b5b5", "2!0 0 "},
    {"a9a9a9b1b1", "0 0 0 1 1!"},
    {"a4a4A9", "3 3!0 "}, /* The majority has skipped an expiry and refused a write. */
    {"A5a5a5", "2!0 0 "}, /* With equal counts the majority wins. */
    {"a7a3--", NULL},
};

Test(corruption, fingerprints_choose_one_reference)
{
    for (size_t row = 0; row < ARRAY_LEN(fingerprint_rows); row++) {
        const char *text = fingerprint_rows[row].voters, *wanted = fingerprint_rows[row].verdicts;
        struct fingerprint_report voters[5], learner = {9, false, {INDEX, 'C', 0, 'z', 0}};
        struct fingerprint_verdict v;
        size_t count = strlen(text) / 2;

        for (size_t i = 0; i < count; i++)
            voters[i] = (struct fingerprint_report){
                i + 1,
                false,
                {text[2 * i] == '-' ? 0 : INDEX, 'C', (uint64_t)text[2 * i + 1],
                 (uint64_t)text[2 * i] | 0x20, text[2 * i] < 'a'}};
        for (size_t i = 0; i < count; i++) {
            cr_assert_eq(fingerprints_judge(voters, count, &voters[i], &v), wanted != NULL, "%s",
                         text);
            if (wanted == NULL)
                continue;
            cr_expect_eq(v.reference, (uint64_t)(wanted[2 * i] - '0'), "%s: voter %zu", text,
                         i + 1);
            cr_expect_eq(v.is_next, wanted[2 * i + 1] == '!', "%s: voter %zu", text, i + 1);
        }
        if (wanted != NULL)
            cr_expect(fingerprints_judge(voters, count, &learner, &v) && v.is_next, "%s", text);
        voters[0].told.chain_hash = 'D';
        cr_expect_not(fingerprints_judge(voters, count, &voters[1], &v), "%s", text);
    }
}
