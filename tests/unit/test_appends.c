/* Figures of append requests between members. */
#include <criterion/criterion.h>

#include "lib/util/macros.h"
#include "raftd/replication/appends.h"

enum { MS = 1000000 };

static struct proto_append_follower figures(const struct appends *a, uint64_t id)
{
    struct proto_append_follower f;

    appends_tell_follower(a, id, &f);
    return f;
}

Test(appends, times_from_sending_to_the_acknowledgement)
{
    static struct appends a;
    struct proto_append_follower f = figures(&a, 7);

    cr_expect(f.member_id == 7 && f.timed == 0 && f.succeeded == 0);
    appends_sent(&a, 7, 10, 100, 5 * MS);
    appends_sent(&a, 7, 12, 100, 6 * MS); /* on its way with the one that is timed */
    appends_acknowledged(&a, 7, 9, 7 * MS);
    cr_expect_eq(figures(&a, 7).timed, 0u, "it is about an older one");
    appends_acknowledged(&a, 7, 12, 9 * MS);
    appends_sent(&a, 7, 13, 100, 20 * MS);
    appends_acknowledged(&a, 7, 13, 22 * MS);
    f = figures(&a, 7);
    cr_expect(f.succeeded == 3 && f.failed == 0 && f.timed == 2);
    cr_expect(f.current_ns == 2 * MS && f.average_ns == 3 * MS && f.deviation_ns == MS);
    cr_expect(f.minimum_ns == 2 * MS && f.maximum_ns == 4 * MS);

    /* what went wrong is counted, and not timed */
    appends_sent(&a, 7, 14, 100, 30 * MS);
    appends_failed(&a, 7);
    appends_acknowledged(&a, 7, 14, 900 * MS);
    f = figures(&a, 7);
    cr_expect(f.failed == 1 && f.timed == 2 && f.maximum_ns == 4 * MS);
}

Test(appends, rates_are_those_of_the_newest)
{
    static struct append_flow none;
    static struct appends a;
    struct proto_append_flow f;

    appends_tell_flow(&none, 1, &f);
    cr_expect(f.total == 0 && f.requests == 0);
    for (uint64_t i = 0; i < 500; i++)
        appends_received(&a, i < 300 ? 1000 : 10, i * MS);
    appends_tell_flow(&a.received, 600 * MS, &f);
    cr_expect(f.total == 500 && f.requests == 200 && f.bytes == 2000 && f.within_ns == 199 * MS);
    appends_tell_flow(&a.received, 1500 * MS, &f);
    cr_expect(f.total == 500 && f.requests == 0, "older than a second");
}

Test(appends, more_followers_than_there_can_be)
{
    static struct appends a;

    for (uint64_t id = 1; id <= RAFT_MEMBERS_MAX + 5; id++) {
        appends_sent(&a, id, 1, 1, 1);
        appends_acknowledged(&a, id, 1, 2);
        appends_failed(&a, id);
        appends_acknowledged(&a, 1, 1, 2);
    }
    cr_expect_eq(figures(&a, RAFT_MEMBERS_MAX).timed, 1u);
    cr_expect_eq(figures(&a, RAFT_MEMBERS_MAX + 1).timed, 1u);
    cr_expect_eq(figures(&a, 1).timed, 1u, "it is still a member");
    cr_expect_eq(figures(&a, 2).timed, 0u, "it has made room");
}
