/* The steps of auto-membership, case by case. */
#include <criterion/criterion.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/boot_cluster.h"
#include "raftd/members/enrollment.h"
#include "raftd/members/table.h"

enum { UNLISTED_MS = 5000 };

#define AB "a=https://a:1,b=https://b:1"
#define ABC AB ",c=https://c:1"

/* Members 1 and 2 are the voters a and b, and there. Member 3 at c's URL is what the row says. */
static const struct row {
    const char *what, *wanted;
    enum proto_conf_op third; /* its last change; 0: it never was a member */
    const char *name;
    struct replacement_health health;
    uint64_t applicant; /* at the third place */
    const char *steps;
} rows[] = {
    {"complete", ABC, PROTO_CONF_ADD_VOTER, "c", {0, true}, 0, ""},
    {"listed and away", ABC, PROTO_CONF_ADD_VOTER, "c", {UINT64_MAX, false}, 0, ""},
    {"a free place", ABC, 0, "", {0}, 0, ""},
    {"an applicant", ABC, 0, "", {0}, 9, "add 9;"},
    {"its former self", ABC, PROTO_CONF_ADD_VOTER, "c", {100, false}, 9, "remove 3;"},
    {"its former self takes part", ABC, PROTO_CONF_ADD_VOTER, "c", {0, true}, 9, ""},
    {"its former self is a learner", ABC, PROTO_CONF_ADD_LEARNER, "", {100, false}, 9, "remove 3;"},
    {"its former self is removed", ABC, PROTO_CONF_REMOVE, "c", {100, false}, 9, "add 9;"},
    {"it was added", ABC, PROTO_CONF_ADD_LEARNER, "", {100, false}, 3, ""},
    {"its ID was removed", ABC, PROTO_CONF_REMOVE, "", {0}, 3, ""},
    {"a ready learner", ABC, PROTO_CONF_ADD_LEARNER, "c", {0, true}, 0, "promote 3;"},
    {"a lagging learner", ABC, PROTO_CONF_ADD_LEARNER, "c", {0, false}, 0, ""},
    {"an absent learner", ABC, PROTO_CONF_ADD_LEARNER, "c", {100, true}, 0, ""},
    {"an unnamed learner", ABC, PROTO_CONF_ADD_LEARNER, "", {0, true}, 0, ""},
    {"an unlisted learner", AB, PROTO_CONF_ADD_LEARNER, "c", {0, true}, 0, ""},
    {"unlisted and there", AB, PROTO_CONF_ADD_VOTER, "c", {0, true}, 0, ""},
    {"unlisted and restarting", AB, PROTO_CONF_ADD_VOTER, "c", {UNLISTED_MS - 1, true}, 0, ""},
    {"unlisted and away", AB, PROTO_CONF_ADD_VOTER, "c", {UNLISTED_MS, true}, 0, "remove 3;"},
    {"another spelling", AB ",c=https://x:1", PROTO_CONF_ADD_VOTER, "c", {UINT64_MAX, true}, 0, ""},
    {"another name", AB ",x=https://c:1", PROTO_CONF_ADD_VOTER, "c", {UINT64_MAX, true}, 0, ""},
    {"a new host", AB ",c=https://x:1", PROTO_CONF_ADD_VOTER, "c", {100, true}, 9, "remove 3;"},
    {"adding comes first",
     AB ",d=https://d:1",
     PROTO_CONF_ADD_VOTER,
     "c",
     {UNLISTED_MS, true},
     9,
     "add 9;remove 3;"},
};

static struct replacement_health health_of(void *user, uint64_t id)
{
    return id == 3 ? *(const struct replacement_health *)user
                   : (struct replacement_health){0, true};
}

static uint64_t find_fork_risk(void *user, uint64_t id)
{
    return 0;
}

static void change(struct raftd_members *members, enum proto_conf_op op, uint64_t id,
                   const char *name)
{
    CLEANUP(freep) char *url = xasprintf("https://%c:1", (int)('a' + id - 1));
    const struct proto_conf_change c = {
        .op = op, .member = {.id = id, .name = bytes_str(name), .peer_urls = bytes_str(url)}};

    cr_assert_eq(raftd_members_apply(members, &c), 0);
}

static void check(const struct row *row)
{
    static const char *const verbs[] = {[PROTO_CONF_ADD_LEARNER] = "add",
                                        [PROTO_CONF_PROMOTE] = "promote",
                                        [PROTO_CONF_REMOVE] = "remove"};
    CLEANUP(raftd_members_fini) struct raftd_members members = {0};
    CLEANUP(boot_cluster_fini) struct boot_cluster wanted = {0};
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    struct replacement_health health = row->health;
    const uint64_t applicants[] = {0, 0, row->applicant};
    const struct enrollment_view view = {&members,  &wanted,        applicants, UNLISTED_MS,
                                         health_of, find_fork_risk, &health};
    struct enrollment_step steps[ENROLLMENT_STEPS_MAX];

    cr_assert_eq(boot_cluster_parse(row->wanted, &wanted, &error), 0);
    change(&members, PROTO_CONF_ADD_VOTER, 1, "a");
    change(&members, PROTO_CONF_ADD_VOTER, 2, "b");
    if (row->third == PROTO_CONF_REMOVE)
        change(&members, PROTO_CONF_ADD_VOTER, 3, row->name);
    if (row->third != 0)
        change(&members, row->third, 3, row->name);
    for (size_t i = 0, count = enrollment_list_steps(&view, steps); i < count; i++)
        buf_appendf(&text, "%s %" PRIu64 ";", verbs[steps[i].op], steps[i].id);
    buf_append_u8(&text, '\0');
    cr_expect_str_eq((const char *)text.data, row->steps, "%s: %s", row->what, text.data);
}

Test(enrollment, steps)
{
    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        check(&rows[i]);
}
