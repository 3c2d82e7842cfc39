/* The rules by which a proxy chooses its cluster, and the connection for a call. */
#include <criterion/criterion.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "lib/api/methods.h"
#include "lib/util/macros.h"
#include "lib/util/fs/tree.h"
#include "proxyd/upstream/pin.h"
#include "proxyd/upstream/traffic.h"

enum { OLD = 7, NEW = 8, OTHER = 9 };

#define IN(incarnation)                                                                            \
    {                                                                                              \
        .is_known = true, .number = (incarnation)                                                  \
    }

Test(proxy_upstream, which_cluster_is_served)
{
    /* clang-format off */
    static const struct {
        const char *what;
        uint64_t pinned, chosen;
        size_t endpoints, members;
        bool is_complete;
        struct pin_vote votes[4];
    } cases[] = {
        {"a first majority", 0, OLD, 3, 3, false,
         {{OLD, 1, 5, true, {0}}, {OLD, 2, 5, true, {0}}}},
        {"the first to respond", 0, 0, 3, 3, false, {{NEW, 3, 1, true, {0}}}},
        {"the only one reachable", 0, OLD, 3, 3, true, {{OLD, 1, 5, false, {0}}}},
        {"a first tie", 0, OLD, 3, 3, true, {{NEW, 3, 1, true, {0}}, {OLD, 1, 5, false, {0}}}},
        {"a wiped host alone", OLD, OLD, 3, 3, true, {{NEW, 3, 9, true, {0}}}},
        {"two wiped hosts", OLD, OLD, 3, 3, true,
         {{NEW, 3, 9, true, {0}}, {OTHER, 2, 9, true, {0}}}},
        {"one host with three URLs", OLD, OLD, 5, 3, true,
         {{NEW, 3, 9, true, {0}}, {NEW, 3, 9, true, {0}}, {NEW, 3, 9, true, {0}}}},
        {"half of the members", OLD, OLD, 4, 4, true,
         {{NEW, 1, 9, true, {0}}, {NEW, 2, 9, true, {0}}}},
        {"a restore", OLD, NEW, 3, 3, true, {{NEW, 1, 9, false, {0}}, {NEW, 2, 9, false, {0}}}},
        {"a restore of an empty backup", OLD, NEW, 3, 3, true,
         {{NEW, 1, 1, true, IN(7)}, {NEW, 2, 1, true, IN(7)}}},
        {"an empty cluster of etcd", OLD, OLD, 3, 3, true,
         {{NEW, 1, 1, true, {0}}, {NEW, 2, 1, true, {0}}}},
        {"a re-created cluster that has been written to", OLD, OLD, 3, 3, true,
         {{NEW, 1, 9, true, IN(0)}, {NEW, 2, 9, true, IN(0)}}},
        {"a member left out", OLD, NEW, 3, 3, true,
         {{NEW, 1, 9, true, {0}}, {NEW, 2, 9, true, {0}}, {OLD, 3, 20, false, {0}}}},
        {"the old cluster serves", OLD, OLD, 3, 3, true,
         {{NEW, 1, 9, true, {0}}, {NEW, 2, 9, true, {0}}, {OLD, 3, 20, true, {0}}}},
        {"a single member, restored", OLD, NEW, 1, 1, true, {{NEW, 1, 9, true, {0}}}},
        {"a single member, wiped", OLD, OLD, 1, 1, true, {{NEW, 1, 1, true, {0}}}},
        {"a server without an ID", OLD, OLD, 1, 1, true, {{0, 1, 9, true, {0}}}},
    };
    /* clang-format on */

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct pin_ballot ballot = {.votes = cases[i].votes,
                                    .endpoint_count = cases[i].endpoints,
                                    .member_count = cases[i].members,
                                    .is_complete = cases[i].is_complete};

        while (cases[i].votes[ballot.vote_count].member_id != 0)
            ballot.vote_count++;
        cr_expect_eq(pin_choose(&(struct pin){.cluster_id = cases[i].pinned}, &ballot),
                     cases[i].chosen, "%s", cases[i].what);
    }
}

Test(proxy_upstream, a_managed_proxy_follows_no_wiped_or_former_cluster)
{
    struct pin pin = {.cluster_id = OLD};
    struct pin_vote votes[] = {
        {NEW, 1, 1, true, IN(0)}, {OLD, 2, 9, true, IN(0)}, {OLD, 3, 9, true, IN(0)}};
    struct pin_ballot ballot = {.votes = votes,
                                .vote_count = 1,
                                .endpoint_count = 3,
                                .member_count = 3,
                                .is_outage = true,
                                .is_managed = true};

    cr_expect(pin_choose(&pin, &ballot) == OLD, "a wiped host");
    votes[0].incarnation.number = 5;
    cr_expect(pin_choose(&pin, &ballot) == NEW, "a restore of an empty backup");
    pin_leave_cluster(&pin);
    pin.cluster_id = NEW;
    votes[0].has_leader = false;
    ballot.vote_count = 3;
    cr_expect(pin_choose(&pin, &ballot) == NEW, "the former members still run");
    pin_leave_cluster(&pin);
    pin.cluster_id = OTHER;
    cr_expect(pin_choose(&pin, &ballot) == OTHER, "after another restore");
    votes[0] = (struct pin_vote){OTHER + 1, 1, 9, true, IN(6)};
    cr_expect(pin_choose(&pin, &ballot) == OTHER + 1, "they do not hide a third restore");
}

Test(proxy_upstream, former_clusters_outlast_a_restart)
{
    char dir[] = "/tmp/conclave-left-XXXXXX", proxy[64], none[] = "", *text;
    struct cluster_list saved = {.cluster_id = OTHER, .left_clusters = {{NEW, OLD}}}, loaded;
    struct cluster_origin origin = {none, none};

    cr_assert_not_null(mkdtemp(dir));
    snprintf(proxy, sizeof(proxy), "%s/proxy", dir);
    cr_assert(mkdir(proxy, 0700) == 0);
    url_list_add(&saved.peers, BYTES_LIT("https://10.0.0.1:2380"));
    text = cluster_list_format(&saved, &origin);
    cr_expect(cluster_list_save(dir, text) == 0);
    free(text);
    cr_expect(cluster_list_load(dir, &loaded, &origin) == 0);
    cr_expect_arr_eq(&loaded.left_clusters, &saved.left_clusters, sizeof(saved.left_clusters));
    cluster_origin_fini(&origin);
    cluster_list_fini(&loaded);
    cluster_list_fini(&saved);
    tree_remove(dir);
}

Test(proxy_upstream, only_an_outage_moves_to_another_incarnation)
{
    const struct pin pin = {.cluster_id = OLD, .incarnation = IN(0)};
    struct pin_vote votes[] = {{OLD, 3, 9, true, IN(7)}, {OLD, 1, 5, false, IN(0)}};
    struct pin_ballot ballot = {
        .votes = votes, .vote_count = 2, .endpoint_count = 3, .member_count = 3};

    cr_expect(pin_choose_incarnation(&pin, &ballot).number == 0, "an election");
    ballot.is_outage = true;
    cr_expect(pin_choose_incarnation(&pin, &ballot).number == 7, "a rescue");
    votes[1].has_leader = true;
    cr_expect(pin_choose_incarnation(&pin, &ballot).number == 0, "its own has a leader");
    cr_expect(pin_admits(&pin, &(struct identity){.cluster_id = OLD}), "a member of etcd");
}

Test(proxy_upstream, an_outage_does_not_lead_back_to_a_former_incarnation)
{
    const struct pin pin = {.cluster_id = OLD, .incarnation = IN(7), .left = 5};
    const uint64_t formers[] = {0, 5};

    for (size_t i = 0; i < ARRAY_LEN(formers); i++) {
        struct pin_vote votes[] = {{OLD, 2, 9, true, IN(formers[i])},
                                   {OLD, 3, 9, true, IN(formers[i])}};
        struct pin_ballot ballot = {.votes = votes,
                                    .vote_count = 2,
                                    .endpoint_count = 3,
                                    .member_count = 3,
                                    .is_outage = true};

        cr_expect(pin_choose_incarnation(&pin, &ballot).number == 7, "the rescued member reboots");
        ballot.endpoint_count = 2;
        cr_expect(pin_choose_incarnation(&pin, &ballot).number == formers[i],
                  "all endpoints agree");
    }
}

#define KEY "\n\1a"
#define KEYS KEY "\22\1b"

Test(proxy_upstream, lists_do_not_share_a_connection_with_writes)
{
    static const uint8_t large[100000];
    const struct {
        const struct etcd_method *method;
        struct bytes message;
        enum traffic traffic;
    } cases[] = {
        {&etcd_method_put, BYTES_LIT(KEY), TRAFFIC_SHORT},
        {&etcd_method_put, bytes_of(large, sizeof(large)), TRAFFIC_UPLOAD},
        {&etcd_method_range, BYTES_LIT(KEY), TRAFFIC_GET},
        {&etcd_method_range, BYTES_LIT(KEYS), TRAFFIC_BULK},
        {&etcd_method_range, BYTES_LIT(KEYS "\30\1"), TRAFFIC_GET}, /* limit 1 */
        {&etcd_method_delete, BYTES_LIT(KEYS), TRAFFIC_SHORT},
        {&etcd_method_delete, BYTES_LIT(KEYS "\30\1"), TRAFFIC_BULK}, /* prev_kv */
        {&etcd_method_txn, BYTES_LIT("\32\5\n\3" KEY), TRAFFIC_SHORT},
        {&etcd_method_txn, BYTES_LIT("\32\10\n\6" KEYS), TRAFFIC_BULK},
        {&etcd_method_txn, BYTES_LIT("\22\14\42\12\32\10\n\6" KEYS), TRAFFIC_BULK}, /* nested */
        {&etcd_method_snapshot, BYTES_EMPTY, TRAFFIC_BULK},
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++)
        cr_expect_eq(traffic_of_call(cases[i].method, cases[i].message), cases[i].traffic, "%zu",
                     i);
}
