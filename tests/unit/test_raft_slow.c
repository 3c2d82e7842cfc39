/* Slow disks and links cost time, but neither an election nor a second copy of an entry. */
#include <criterion/criterion.h>
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "tests/unit/raft_net.h"

TestSuite(raft_slow, .timeout = 60);

/* Every fsync of member i takes fsync_ticks[i] ticks. Returns the first leader, or 0. */
static raft_id run_until_leader(struct net *n, const size_t *fsync_ticks, size_t ticks)
{
    size_t writing[NET_NODES + 1] = {0}, done_at[NET_NODES + 1] = {0};

    for (raft_id id = 1; id <= n->count; id++)
        n->nodes[id].hold_disk = fsync_ticks[id] != 0;
    for (size_t now = 0; now < ticks && net_leader(n) == 0; now++) {
        net_tick(n, 1);
        for (raft_id id = 1; id <= n->count; id++) {
            struct node *nd = &n->nodes[id];

            if (now < done_at[id])
                continue;
            net_write_held(n, id, writing[id]);
            writing[id] = nd->held_count;
            for (size_t i = 0; i < nd->held_count; i++)
                if (nd->held[i].must_sync)
                    done_at[id] = now + fsync_ticks[id];
        }
        net_run(n);
    }
    return net_leader(n);
}

Test(raft_slow, an_election_waits_for_its_votes)
{
    static const size_t disks[][4] = {{0, 25, 25, 25}, {0, 0, 25, 25}, {0, 12, 25, 40}};

    for (size_t i = 0; i < ARRAY_LEN(disks); i++) {
        struct net *n = net_new(3);

        raft_campaign(net_raft(n, 1));
        cr_assert_eq(run_until_leader(n, disks[i], 100), 1, "row %zu", i);
        cr_assert_eq(raft_get_term(net_raft(n, 1)), 2, "row %zu", i);
        net_free(n);
    }
}

Test(raft_slow, late_votes_lengthen_the_timeout)
{
    static const size_t disks[] = {0, 0, 25, 25};
    struct net *n = net_new_conf(3, 3, &(struct raft_config){.no_pre_vote = true});

    raft_hold_back(net_raft(n, 2), true);
    raft_hold_back(net_raft(n, 3), true);
    cr_assert_eq(run_until_leader(n, disks, 200), 1);
    net_free(n);
}

Test(raft_slow, a_transfer_does_not_wait_for_the_last_acknowledgement)
{
    struct net *n = net_new(3);

    net_elect(n, 1);
    n->nodes[3].hold_disk = true;
    cr_assert_eq(net_propose(n, 1, "x"), 0);
    cr_assert_eq(raft_transfer_leader(net_raft(n, 1), 3), 0);
    net_tick(n, 2);
    cr_assert_eq(raft_get_state(net_raft(n, 3)), RAFT_CANDIDATE);
    cr_assert_eq(n->nodes[3].sent[RAFT_MSG_VOTE], 0);
    net_write_held(n, 3, NET_HELD);
    net_run(n);
    cr_assert_eq(net_leader(n), 3);
    net_free(n);
}

Test(raft_slow, the_others_replace_a_transferee_whose_disk_hangs)
{
    struct net *n = net_new(3);

    net_elect(n, 1);
    n->nodes[3].hold_disk = true;
    cr_assert_eq(raft_transfer_leader(net_raft(n, 1), 3), 0);
    net_tick(n, 20);
    cr_assert_eq(raft_get_state(net_raft(n, 3)), RAFT_FOLLOWER);
    cr_assert_eq(net_propose(n, net_leader(n), "x"), 0);
    cr_assert_eq(net_commit(n, net_leader(n)), 3);
    net_free(n);
}

static size_t entries_to_3;

static bool drop_appends_to_3(const struct raft_msg *m)
{
    if (m->type != RAFT_MSG_APPEND || m->to != 3)
        return false;
    entries_to_3 += m->entry_count;
    return true;
}

/* The leader cannot tell appends that are lost from those that heartbeats have overtaken. */
Test(raft_slow, heartbeat_responses_do_not_cause_a_second_copy)
{
    for (int probing = 0; probing < 2; probing++) {
        struct net *n = net_new(3);

        entries_to_3 = 0;
        n->drop = probing ? drop_appends_to_3 : NULL;
        net_elect(n, 1);
        n->drop = drop_appends_to_3;
        cr_assert_eq(net_propose(n, 1, "x"), 0);
        net_tick(n, 50);
        cr_assert_eq(entries_to_3, 1);
        n->drop = NULL;
        net_tick(n, 2);
        cr_assert_eq(n->nodes[3].applied, 2);
        net_free(n);
    }
}

Test(raft_slow, a_commit_index_does_not_wait_behind_large_entries)
{
    struct net *n = net_new_conf(3, 3, &(struct raft_config){.append_bytes_max = 32});
    struct raft_proposed p;

    net_elect(n, 1);
    n->nodes[1].hold_disk = n->nodes[2].hold_disk = true;
    cr_assert_eq(net_propose(n, 1, "x"), 0);
    cr_assert_eq(net_commit(n, 3), 1);
    n->drop = drop_appends_to_3;
    net_write_held(n, 1, NET_HELD);
    cr_assert_eq(raft_propose(net_raft(n, 1), RAFT_ENTRY_NORMAL, BYTES_LIT("large"), &p), 0);
    net_run(n);
    cr_assert_eq(net_commit(n, 3), 2);
    net_free(n);
}

Test(raft_slow, a_slow_disk_gets_more_than_one_window_per_fsync)
{
    struct raft_config config = {
        .append_bytes_max = 8, .inflight_bytes_max = 16, .uncommitted_bytes_max = 48};
    struct net *n = net_new_conf(3, 3, &config);
    struct raft_progress p;

    net_elect(n, 1);
    n->nodes[3].hold_disk = true;
    for (int i = 0; i < 10; i++)
        cr_assert_eq(net_propose(n, 1, "12345678"), 0);
    cr_assert(raft_get_progress(net_raft(n, 1), 3, &p));
    cr_assert_eq(p.inflight_bytes, 16);
    net_tick(n, 5);
    cr_assert(raft_get_progress(net_raft(n, 1), 3, &p));
    cr_assert_eq(p.inflight_bytes, 48);
    n->nodes[3].hold_disk = false;
    net_write_held(n, 3, NET_HELD);
    net_run(n);
    cr_assert_eq(n->nodes[3].applied, 11);
    net_free(n);
}

Test(raft_slow, a_ready_without_write_leaves_the_promises_behind)
{
    struct net *n = net_new(3);
    struct raft_entry *e = raft_entry_new(2, 2, RAFT_ENTRY_NORMAL, BYTES_LIT("x"));
    struct raft_msg m = {.type = RAFT_MSG_HEARTBEAT, .from = 1, .to = 2, .term = 2};
    struct raft_ready rd = {0};

    net_elect(n, 1);
    cr_assert_eq(net_inject(n, m), 0);
    m.type = RAFT_MSG_APPEND;
    m.log_index = m.entry_count = 1;
    m.log_term = 2;
    m.entries = &e;
    cr_assert_eq(net_inject(n, m), 0);
    cr_assert(raft_take_ready_without_write(net_raft(n, 2), &rd));
    cr_assert_not(raft_ready_has_write(&rd));
    cr_assert_eq(rd.message_after_count, 0);
    cr_assert_eq(rd.message_now_count, 1);
    cr_assert_eq(rd.messages_now[0].type, RAFT_MSG_HEARTBEAT_RESP);
    raft_ready_clear(&rd);
    cr_assert_not(raft_take_ready_without_write(net_raft(n, 2), &rd));
    raft_take_ready(net_raft(n, 2), &rd);
    cr_assert_eq(rd.entry_count, 1);
    cr_assert_eq(rd.message_after_count, 1);
    raft_ready_fini(&rd);
    raft_entry_unref(e);
    net_free(n);
}

Test(raft_slow, large_entries_leave_room_for_small_ones)
{
    static const uint8_t large[1024];
    struct raft_config config = {.uncommitted_bytes_max = 4 * sizeof(large)};
    struct net *n = net_new_conf(3, 3, &config);
    struct raft_proposed p;
    size_t count = 0;

    net_elect(n, 1);
    while (raft_propose(net_raft(n, 1), 0, bytes_of(large, sizeof(large)), &p) == 0)
        count++;
    cr_assert_eq(count, 4);
    for (count = 0; raft_propose(net_raft(n, 1), 0, BYTES_LIT("x"), &p) == 0;)
        count++;
    cr_assert_eq(count, config.uncommitted_bytes_max / 16);
    net_free(n);
}

Test(raft_slow, a_leader_whose_disk_hangs_does_not_fill_its_memory)
{
    struct raft_config config = {.uncommitted_bytes_max = 200, .window_bytes = 100};
    struct net *n = net_new_conf(3, 3, &config);
    int accepted = 0;

    net_elect(n, 1);
    n->nodes[1].hold_disk = true;
    while (accepted < 20 && net_propose(n, 1, "12345678") == 0)
        accepted++;
    cr_assert_eq(net_commit(n, 1), (raft_index)accepted + 1);
    cr_assert_eq(net_propose(n, 1, "x"), OUT_TOO_MANY_REQUESTS);
    net_write_held(n, 1, NET_HELD);
    cr_assert_eq(net_propose(n, 1, "x"), 0);
    net_free(n);
}
