/* Which membership change a leader lets into its log: etcd's strict-reconfig-check, row by row. */
#include <criterion/criterion.h>
#include <stdio.h>
#include <string.h>

#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "raftd/members/reconfig.h"
#include "raftd/members/table.h"

/* Members are letters: 'a' is the leader. V: a started voter, v: one that never started; L, l:
 * learners; X: removed. Ids are 1 for the first, and so on; URLs http://<id>:1. */
struct world {
    const char *members;
    const char *connected; /* per member: '+' long enough, '~' only now, '-' not */
    uint64_t match;        /* of every learner */
    bool lax;
    uint64_t learners_max;
    /* Per member: 'k' repairs its keyspace, 'w' its WAL, 'c' catches up, 's' is slow, 'f' has a full disk, else serving. */
    const char *states;
    const char *versions; /* per member: the digit of its known table; NULL: forks are allowed */
    uint64_t newest_voter, newest_voter_version;
};

static enum member_state state(void *user, uint64_t id)
{
    const struct world *w = user;

    switch (w->states != NULL ? w->states[id - 1] : '.') {
    case 'k':
        return MEMBER_REPAIRING_KEYSPACE;
    case 'w':
        return MEMBER_REPAIRING_WAL;
    case 'c':
        return MEMBER_CATCHING_UP;
    case 'f':
        return MEMBER_DISK_FULL;
    case 's':
        return MEMBER_SLOW;
    default:
        return MEMBER_SERVING;
    }
}

static bool connected(void *user, uint64_t id)
{
    const struct world *w = user;

    return w->connected[id - 1] == '+';
}

static bool seen(void *user, uint64_t id)
{
    const struct world *w = user;

    return id <= strlen(w->connected) && w->connected[id - 1] != '-';
}

static bool match(void *user, uint64_t id, uint64_t *ret_index)
{
    const struct world *w = user;

    if (id > strlen(w->members) || w->members[id - 1] == 'X')
        return false;
    *ret_index = strchr("Ll", w->members[id - 1]) != NULL ? w->match : 1000;
    return true;
}

static uint64_t known_version(void *user, uint64_t id)
{
    const struct world *w = user;

    return (uint64_t)(w->versions[id - 1] - '0');
}

static int check(const struct world *w, enum proto_conf_op op, uint64_t id, const char *url)
{
    struct buf list = BUF_INIT;
    struct raftd_members members = {0};
    struct reconfig_view view = {.members = &members,
                                 .self = 1,
                                 .strict = !w->lax,
                                 .learners_max = w->learners_max != 0 ? w->learners_max : 1,
                                 .leader_match = 1000,
                                 .connected = connected,
                                 .seen = seen,
                                 .state = state,
                                 .match = match,
                                 .known_version = w->versions != NULL ? known_version : NULL,
                                 .newest_voter = w->newest_voter,
                                 .newest_voter_version = w->newest_voter_version,
                                 .user = (void *)(uintptr_t)w};
    struct proto_conf_change change = {.op = op, .member = {.id = id, .peer_urls = bytes_str(url)}};
    int out;

    for (size_t i = 0; w->members[i] != '\0'; i++) {
        char urls[32];

        snprintf(urls, sizeof(urls), "http://%zu:1", i + 1);
        proto_member_encode(
            &list, &(struct proto_member){.id = i + 1,
                                          .is_learner = strchr("Ll", w->members[i]) != NULL,
                                          .removed = w->members[i] == 'X',
                                          .name = bytes_str(strchr("VL", w->members[i]) ? "n" : ""),
                                          .peer_urls = bytes_str(urls)});
    }
    cr_assert_eq(raftd_members_load(&members, buf_bytes(&list)), 0);
    out = reconfig_check(&view, &change);
    raftd_members_fini(&members);
    buf_fini(&list);
    return out;
}

Test(reconfig, table)
{
    static const struct {
        struct world world;
        enum proto_conf_op op;
        uint64_t id;
        const char *url;
        int expected;
    } rows[] = {
        /* clang-format off */
        /* adding voters */
        {{"V", "+", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", 0},
        {{"Vv", "+-", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1",
         OUT_MEMBER_NOT_ENOUGH_STARTED},
        {{"VV", "++", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", 0},
        /* who runs has started, published or not */
        {{"v", "+", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", 0},
        {{"vvv", "+++", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", 0},
        {{"VVv", "++~", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", OUT_UNHEALTHY},
        {{"VV", "+~", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", OUT_UNHEALTHY},
        {{"VVV", "++-", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", OUT_UNHEALTHY},
        {{"VVv", "++-", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1",
         OUT_MEMBER_NOT_ENOUGH_STARTED},
        /* a quorum of the enlarged cluster is enough */
        {{"VVVv", "+++-", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", 0},
        {{"VVVV", "++--", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", OUT_UNHEALTHY},
        {{"VVVVV", "++++-", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", 0},
        {{"VVVVV", "++++-", .match = 0}, PROTO_CONF_ADD_LEARNER, 9, "http://x:1", 0},
        {{"VVVVV", "+++--", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", OUT_UNHEALTHY},
        {{"VVVVV", "+++~-", .match = 0}, PROTO_CONF_ADD_LEARNER, 9, "http://x:1", OUT_UNHEALTHY},
        /* learners do not count */
        {{"VVL", "++-", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", 0},
        {{"VVX", "++-", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", 0},
        {{"VVV", "++-", .lax = true}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", 0},
        {{"Vv", "+-", .lax = true}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", 0},
        {{"VVV", "+++", .match = 0}, PROTO_CONF_ADD_VOTER, 2, "http://x:1", OUT_MEMBER_EXIST},
        {{"VVV", "+++", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://2:1", OUT_PEER_URL_EXIST},
        /* health comes first */
        {{"VVV", "++-", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://2:1", OUT_UNHEALTHY},
        {{"VVV", "+++", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://x:1,http://3:1",
         OUT_PEER_URL_EXIST},
        /* the address of a removed one is free again */
        {{"VVX", "++-", .match = 0}, PROTO_CONF_ADD_VOTER, 9, "http://3:1", 0},
        /* adding learners */
        {{"V", "+", .match = 0}, PROTO_CONF_ADD_LEARNER, 9, "http://x:1", 0},
        {{"Vv", "+-", .match = 0}, PROTO_CONF_ADD_LEARNER, 9, "http://x:1", OUT_UNHEALTHY},
        {{"VL", "+-", .match = 0}, PROTO_CONF_ADD_LEARNER, 9, "http://x:1", OUT_TOO_MANY_LEARNERS},
        {{"VL", "+-", .learners_max = 2}, PROTO_CONF_ADD_LEARNER, 9, "http://x:1", 0},
        {{"VL", "+-", .lax = true}, PROTO_CONF_ADD_LEARNER, 9, "http://x:1",
         OUT_TOO_MANY_LEARNERS},
        {{"VL", "+-", .match = 0}, PROTO_CONF_ADD_LEARNER, 9, "http://2:1", OUT_PEER_URL_EXIST},
        /* removing */
        {{"V", "+", .match = 0}, PROTO_CONF_REMOVE, 1, "", OUT_MEMBER_NOT_ENOUGH_STARTED},
        {{"V", "+", .match = 0}, PROTO_CONF_REMOVE, 77, "", OUT_MEMBER_NOT_FOUND},
        {{"VV", "++", .match = 0}, PROTO_CONF_REMOVE, 2, "", 0},
        {{"VV", "+-", .match = 0}, PROTO_CONF_REMOVE, 2, "", 0},
        {{"VVV", "+++", .match = 0}, PROTO_CONF_REMOVE, 1, "", 0},
        {{"VVV", "+++", .match = 0}, PROTO_CONF_REMOVE, 3, "", 0},
        {{"VVV", "++-", .match = 0}, PROTO_CONF_REMOVE, 3, "", 0}, /* the one that is down */
        {{"VVV", "++-", .match = 0}, PROTO_CONF_REMOVE, 2, "", OUT_UNHEALTHY},
        {{"VVV", "++~", .match = 0}, PROTO_CONF_REMOVE, 2, "", OUT_UNHEALTHY},
        {{"VVV", "++-", .lax = true}, PROTO_CONF_REMOVE, 2, "", 0},
        {{"Vvv", "+--", .match = 0}, PROTO_CONF_REMOVE, 1, "", OUT_MEMBER_NOT_ENOUGH_STARTED},
        {{"Vv", "+-", .match = 0}, PROTO_CONF_REMOVE, 2, "", 0},
        {{"VVL", "+--", .match = 0}, PROTO_CONF_REMOVE, 3, "", 0}, /* a learner always */
        {{"VX", "+-", .match = 0}, PROTO_CONF_REMOVE, 2, "", OUT_MEMBER_NOT_FOUND},
        /* full disks: no healthy member is given up, and the cluster can still move off them */
        {{"VVV", "+++", .states = "..f"}, PROTO_CONF_REMOVE, 2, "", OUT_UNHEALTHY},
        {{"VVV", "+++", .states = "..f"}, PROTO_CONF_REMOVE, 3, "", 0},
        {{"VVV", "+++", .states = "fff"}, PROTO_CONF_REMOVE, 3, "", 0},
        {{"VVV", "++-", .states = "fff"}, PROTO_CONF_REMOVE, 3, "", 0},
        {{"VVV", "+++", .states = "fff"}, PROTO_CONF_ADD_LEARNER, 9, "http://x:1", 0},
        {{"VL", "++", .match = 1000, .states = "f."}, PROTO_CONF_PROMOTE, 2, "", 0},
        {{"VL", "++", .match = 1000, .states = ".f"}, PROTO_CONF_PROMOTE, 2, "",
         OUT_LEARNER_NOT_READY},
        /* promoting */
        {{"VL", "++", .match = 900}, PROTO_CONF_PROMOTE, 2, "", 0},
        {{"VL", "++", .match = 899}, PROTO_CONF_PROMOTE, 2, "", OUT_LEARNER_NOT_READY},
        {{"VL", "++", .match = 899, .lax = true}, PROTO_CONF_PROMOTE, 2, "",
         OUT_LEARNER_NOT_READY},
        {{"VL", "++", .match = 1000}, PROTO_CONF_PROMOTE, 1, "", OUT_MEMBER_NOT_LEARNER},
        {{"VL", "++", .match = 1000}, PROTO_CONF_PROMOTE, 77, "", OUT_MEMBER_NOT_FOUND},
        {{"VvvL", "+--+", .match = 1000}, PROTO_CONF_PROMOTE, 4, "",
         OUT_MEMBER_NOT_ENOUGH_STARTED},
        {{"VvvL", "+--+", .match = 1000, .lax = true}, PROTO_CONF_PROMOTE, 4, "", 0},
        /* members that are connected, but not healthy */
        {{"VVV", "+++", .states = "..w"}, PROTO_CONF_REMOVE, 2, "", OUT_UNHEALTHY},
        {{"VVV", "+++", .states = "..k"}, PROTO_CONF_REMOVE, 2, "", OUT_UNHEALTHY},
        {{"VVV", "+++", .states = "..c"}, PROTO_CONF_REMOVE, 1, "", OUT_UNHEALTHY},
        {{"VVV", "+++", .states = "..s"}, PROTO_CONF_REMOVE, 2, "", 0},
        {{"VVV", "+++", .states = "..w"}, PROTO_CONF_REMOVE, 3, "", 0},
        {{"VVV", "+~+", .states = "..k"}, PROTO_CONF_REMOVE, 3, "", 0},
        {{"VVV", "+++", .states = ".kk"}, PROTO_CONF_REMOVE, 3, "", 0},
        {{"VVV", "+-+", .states = "..k"}, PROTO_CONF_REMOVE, 3, "", OUT_UNHEALTHY}, /* it votes */
        {{"VVV", "+++", .states = "kkc"}, PROTO_CONF_REMOVE, 3, "", OUT_UNHEALTHY},
        {{"VVV", "+++", .states = "..w", .lax = true}, PROTO_CONF_REMOVE, 2, "", 0},
        {{"VV", "++", .states = ".k", .lax = true}, PROTO_CONF_REMOVE, 1, "", OUT_UNHEALTHY},
        {{"VVVVV", "+++++", .states = "....w"}, PROTO_CONF_REMOVE, 2, "", 0},
        {{"VVV", "+++", .states = "..w"}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", OUT_UNHEALTHY},
        {{"VVV", "+++", .states = "k.."}, PROTO_CONF_ADD_VOTER, 9, "http://x:1", OUT_UNHEALTHY},
        {{"VL", "++", .match = 1000, .states = ".w"}, PROTO_CONF_PROMOTE, 2, "",
         OUT_LEARNER_NOT_READY},
        {{"VL", "+-", .match = 1000}, PROTO_CONF_PROMOTE, 2, "", OUT_LEARNER_NOT_READY},
        {{"VVVL", "++++", .match = 1000, .states = "..w."}, PROTO_CONF_PROMOTE, 4, "", 0},
        {{"VVVL", "++++", .match = 1000, .states = ".kw."}, PROTO_CONF_PROMOTE, 4, "",
         OUT_UNHEALTHY},
        /* removals that allow a fork with an absent member */
        {{"VVVVV", "++++-", .versions = "55555"}, PROTO_CONF_REMOVE, 4, "", 0},
        {{"VVVXV", "+++--", .versions = "66605"}, PROTO_CONF_REMOVE, 3, "", OUT_UNHEALTHY},
        {{"VVVXV", "+++--", .versions = "66605", .lax = true}, PROTO_CONF_REMOVE, 3, "", 0},
        {{"VVVXV", "+++--", .versions = "66606"}, PROTO_CONF_REMOVE, 3, "", 0},
        {{"VVVXV", "+++-+", .versions = "66605"}, PROTO_CONF_REMOVE, 3, "", 0},
        {{"VVVXV", "+++--", .versions = "66605"}, PROTO_CONF_REMOVE, 5, "", 0},
        {{"VVVXVL", "+++--+", .versions = "666056"}, PROTO_CONF_REMOVE, 6, "", 0},
        {{"VVVXVV", "++---+", .versions = "777057"}, PROTO_CONF_REMOVE, 3, "", OUT_UNHEALTHY},
        {{"VVVXVV", "++---+", .versions = "777057"}, PROTO_CONF_REMOVE, 5, "", 0},
        {{"VVVV", "++-+", .versions = "4434"}, PROTO_CONF_REMOVE, 2, "", OUT_UNHEALTHY},
        {{"VVVVV", "+++--", .versions = "55555"}, PROTO_CONF_REMOVE, 4, "", 0},
        {{"VVVXVV", "+++---", .versions = "777066"}, PROTO_CONF_REMOVE, 5, "", 0},
        {{"VVVXVV", "+++---", .versions = "777044"}, PROTO_CONF_REMOVE, 5, "", OUT_UNHEALTHY},
        {{"VVVXVV", "+++---", .versions = "777045"}, PROTO_CONF_REMOVE, 5, "", OUT_UNHEALTHY},
        /* the newest voter was not in the absent one's table */
        {{"VVVXVv", "+++---", .versions = "777057", 6, 7}, PROTO_CONF_REMOVE, 6, "", 0},
        {{"VVVXVv", "+++---", .versions = "777057"}, PROTO_CONF_REMOVE, 6, "", OUT_UNHEALTHY},
        {{"VVVXVV", "+++--+", .versions = "777057", 6, 7}, PROTO_CONF_REMOVE, 3, "", OUT_UNHEALTHY},
        {{"VVXVV", "++--+", .versions = "66056", 5, 5}, PROTO_CONF_REMOVE, 5, "", OUT_UNHEALTHY},
        /* moving */
        {{"VVV", "+--", .match = 0}, PROTO_CONF_UPDATE, 2, "http://x:1", 0},
        {{"VVV", "+--", .match = 0}, PROTO_CONF_UPDATE, 2, "http://2:1", 0},
        {{"VVV", "+--", .match = 0}, PROTO_CONF_UPDATE, 2, "http://3:1", OUT_PEER_URL_EXIST},
        {{"VVV", "+--", .match = 0}, PROTO_CONF_UPDATE, 2, "", OUT_MEMBER_BAD_URLS},
        {{"VVV", "+--", .match = 0}, PROTO_CONF_UPDATE, 77, "http://x:1", OUT_MEMBER_NOT_FOUND},
        {{"VVX", "+--", .match = 0}, PROTO_CONF_UPDATE, 3, "http://x:1", OUT_MEMBER_NOT_FOUND},
        /* clang-format on */
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        int out = check(&rows[i].world, rows[i].op, rows[i].id, rows[i].url);

        cr_expect_eq(out, rows[i].expected, "row %zu (%s, %s, op %d): %s instead of %s", i,
                     rows[i].world.members, rows[i].world.connected, (int)rows[i].op,
                     outcome_name(out), outcome_name(rows[i].expected));
    }
}

/* ---- a search for forks ---- */

enum { HISTORY_MEMBERS = 14, HISTORY_STEPS = 60, HISTORY_SEEDS = 2000 };

struct history {
    char members[HISTORY_MEMBERS + 1], connected[HISTORY_MEMBERS + 1]; /* as in struct world */
    int has[HISTORY_MEMBERS]; /* the version of each member's newest table */
    int version;
    uint64_t newest_voter, newest_voter_version;
    unsigned int voters[2 * HISTORY_MEMBERS + 1]; /* of each version's table, as bits */
};

/* All that are connected store it. */
static void commit_change(struct history *h)
{
    h->version++;
    for (size_t i = 0; h->members[i] != '\0'; i++) {
        h->voters[h->version] |= (unsigned int)(h->members[i] == 'V') << i;
        if (h->connected[i] == '+')
            h->has[i] = h->version;
    }
}

/* A removed member can return with any of its tables. A voter elects nobody who is behind it. */
static bool allows_fork_with_voter(const struct history *h)
{
    for (int version = 1; version < h->version; version++) {
        int removed = 0, behind = 0;

        for (size_t i = 0; h->members[i] != '\0'; i++) {
            if ((h->voters[version] >> i & 1) == 0)
                continue;
            removed += h->members[i] == 'X';
            behind += h->members[i] == 'V' && h->has[i] <= version;
        }
        if (behind != 0 && 2 * (removed + behind) > __builtin_popcount(h->voters[version]))
            return true;
    }
    return false;
}

/* Whether no absent voter is further behind than this absent one, and the others have a quorum. */
static bool is_due_for_removal(const struct history *h, size_t absent)
{
    int present = 0;

    for (size_t i = 0; h->members[i] != '\0'; i++) {
        if (h->members[i] == 'V' && h->has[i] < h->has[absent])
            return false;
        present += h->connected[i] == '+';
    }
    return h->connected[absent] == '-' && 2 * present > __builtin_popcount(h->voters[h->version]);
}

static void try_change(struct history *h, struct prng *random, bool forgets, size_t i)
{
    char notes[HISTORY_MEMBERS];
    const struct world w = {h->members, h->connected, .versions = notes,
                            .newest_voter = h->newest_voter,
                            .newest_voter_version = h->newest_voter_version};
    bool adds = h->members[i] == '\0';

    for (size_t k = 0; k < HISTORY_MEMBERS; k++)
        notes[k] = (char)('0' + h->has[k] - (forgets ? (int)prng_below(random, 3) : 0));
    if (check(&w, adds ? PROTO_CONF_ADD_VOTER : PROTO_CONF_REMOVE, i + 1, "http://x:1") != 0) {
        cr_assert(adds || forgets || !is_due_for_removal(h, i), "%s, %s: %zu stays", h->members,
                  h->connected, i + 1);
        return;
    }
    h->members[i] = adds ? 'V' : 'X';
    h->connected[i] = adds ? '+' : '-';
    commit_change(h);
    if (adds) {
        h->newest_voter = i + 1;
        h->newest_voter_version = (uint64_t)h->version;
    }
}

/* Outdated notes allow no fork, and with exact ones the absent members can be removed in turn. */
Test(reconfig, search)
{
    int removals = 0;

    for (uint64_t seed = 0; seed < HISTORY_SEEDS; seed++) {
        struct history h = {0};
        size_t founders = 3 + seed % 7;
        struct prng random;

        prng_init(&random, seed);
        memset(h.members, 'V', founders);
        memset(h.connected, '+', founders);
        h.version = (int)founders - 1;
        commit_change(&h);
        for (int step = 0; step < HISTORY_STEPS; step++) {
            size_t i = 1 + prng_below(&random, MIN(strlen(h.members), (size_t)HISTORY_MEMBERS - 1));

            if (h.members[i] == 'X')
                continue;
            if (h.members[i] == '\0' || prng_below(&random, 2) == 0) {
                try_change(&h, &random, seed % 2 == 0, i);
                removals += h.members[i] == 'X';
            } else if (h.connected[i] == '+') {
                h.connected[i] = '-';
            } else if (prng_below(&random, 2) == 0) {
                h.connected[i] = '+';
                h.has[i] = h.version;
            }
            if (allows_fork_with_voter(&h))
                cr_assert_fail("seed %d: %s, %s", (int)seed, h.members, h.connected);
        }
    }
    cr_expect_gt(removals, HISTORY_SEEDS);
}
