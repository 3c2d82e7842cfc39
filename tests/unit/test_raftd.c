/* raftd processes as a member sees them: through its links. Nothing acknowledged is lost, nothing
 * is executed twice or in another order, whatever is killed. */
#include <criterion/criterion.h>
#include <dirent.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>
#include "lib/daemon/daemon.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "tests/unit/raftd_cluster.h"

TestSuite(raftd, .timeout = 120);

static void start_all(struct cluster *c)
{
    for (int i = 0; i < c->count; i++)
        node_start(&c->nodes[i]);
    WAIT(c, cluster_leader(c) != NULL);
    for (int i = 0; i < c->count; i++)
        WAIT(c, c->nodes[i].gateway_up && c->nodes[i].stored_up);
}

/* Proposes `count` puts through n, a few hundred in flight; all must be executed. */
static void write_many(struct node *n, enum proto_kind kind, int count)
{
    struct cluster *c = n->c;
    uint64_t first = c->last_request + 1, settled = first;

    for (int i = 0; i < count; i++) {
        node_propose(n, kind, BYTES_LIT("some value that is put"));
        WAIT(c, c->last_request - settled < 300 || (request_settled(c, settled) && settled++));
    }
    for (uint64_t id = first; id <= c->last_request; id++) {
        WAIT(c, request_settled(c, id));
        cr_assert_eq(c->done[id], 1, "request %lu failed: %s", (unsigned long)id,
                     outcome_name(c->failed[id]));
    }
}

static void put_many(struct node *n, int count)
{
    write_many(n, PROTO_KIND_PUT, count);
}

Test(raftd, single_member)
{
    struct cluster *c = cluster_new(1, NULL);
    struct node *n = &c->nodes[0];

    start_all(c);
    cr_expect_eq(n->role.state, PROTO_RAFT_LEADER);
    put_many(n, 1000);
    WAIT(c, n->role.local_reads);
    node_barrier(n);
    WAIT(c, n->barrier_done == n->barrier_sent);
    cr_expect_eq(n->barrier.outcome, OUT_OK);
    cr_expect_geq(n->barrier.index, 1000);
    WAIT(c, n->state.members.count == 1 && strcmp(n->state.members.list[0].name, "n0") == 0);

    node_kill(n, SIGKILL);
    WAIT(c, !n->stored_up && !n->gateway_up);
    node_start(n);
    WAIT(c, cluster_leader(c) == n && n->gateway_up);
    put_many(n, 100);

    node_kill(n, SIGTERM);
    cr_expect(WIFEXITED(n->exit_status) && WEXITSTATUS(n->exit_status) == 0);
    cluster_free(c);
}

/* Leases need a leader's stored: who misses it lets another one lead, and still votes. */
Test(raftd, leader_without_stored)
{
    struct cluster *c = cluster_new(3, NULL);
    struct node *old;

    start_all(c);
    old = cluster_leader(c);
    node_stored_stop(old);
    WAIT(c, cluster_leader(c) != NULL && cluster_leader(c) != old);
    put_many(cluster_leader(c), 100);
    node_stored_start(old);
    WAIT(c, old->state.applied >= 100);
    cluster_free(c);
}

/* Whoever has the only stored finds himself leading, wherever he stands in the list of members. */
Test(raftd, the_only_one_with_a_stored_leads)
{
    struct cluster *c = cluster_new(3, NULL);

    start_all(c);
    for (int i = 0; i < 3; i++) {
        struct node *a = &c->nodes[(i + 1) % 3], *b = &c->nodes[(i + 2) % 3];

        node_stored_stop(a);
        node_stored_stop(b);
        WAIT(c, c->nodes[i].role.state == PROTO_RAFT_LEADER);
        node_stored_start(a);
        node_stored_start(b);
        WAIT(c, a->stored_up && b->stored_up && cluster_leader(c) != NULL);
    }
    cluster_free(c);
}

/* A stored that lost what it had not synced gets it again, up to all of it. */
Test(raftd, stored_falls_back)
{
    struct cluster *c = cluster_new(1, NULL);
    struct node *n = &c->nodes[0];
    uint64_t last;

    start_all(c);
    put_many(n, 500);
    last = n->state.applied;
    node_stored_stop(n);
    raftd_members_fini(&n->state.members);
    n->state = (struct fake_state){0};
    n->delivered = 0;
    node_stored_start(n);
    WAIT(c, n->state.applied >= last);
    cr_expect_geq(n->delivered, last);
    put_many(n, 100);

    /* and while raftd is restarted, too */
    node_kill(n, SIGKILL);
    WAIT(c, !n->stored_up && !n->gateway_up); /* what it sent before is executed */
    last = n->state.applied;
    raftd_members_fini(&n->state.members);
    n->state = (struct fake_state){0};
    node_start(n);
    WAIT(c, n->state.applied >= last && cluster_leader(c) == n && n->gateway_up);
    put_many(n, 100);
    cluster_free(c);
}

Test(raftd, three_members)
{
    struct cluster *c = cluster_new(3, NULL);
    struct node *leader, *old;

    start_all(c);
    for (int i = 0; i < 3; i++)
        put_many(&c->nodes[i], 300);
    for (int i = 0; i < 3; i++) {
        node_barrier(&c->nodes[i]);
        WAIT(c, c->nodes[i].barrier_done == c->nodes[i].barrier_sent);
        cr_expect_eq(c->nodes[i].barrier.outcome, OUT_OK);
        cr_expect_geq(c->nodes[i].barrier.index, 900);
        cr_expect_not(c->nodes[i].role.local_reads);
    }
    WAIT(c, cluster_converged(c));

    old = cluster_leader(c);
    node_kill(old, SIGKILL);
    WAIT(c, (leader = cluster_leader(c)) != NULL && leader != old);
    put_many(leader, 300);
    node_start(old);
    WAIT(c, old->stored_up && old->gateway_up && cluster_converged(c));
    put_many(old, 100);
    WAIT(c, cluster_converged(c));
    cluster_free(c);
}

/* For a WAIT: the stored of `slow` makes just enough progress. */
static bool crawl(struct node *slow, uint64_t *next_ns)
{
    if (loop_clock_ns() >= *next_ns) {
        node_report_one(slow);
        *next_ns = loop_clock_ns() + 10000000;
    }
    return true;
}

static void flood_while_stored_is_slow(struct node *flooded, struct node *light, struct node *slow)
{
    enum { BACKLOG = 5100, FLOOD = 2000 };
    struct cluster *c = slow->c;
    uint64_t next_ns = 0, first, id, done = 0;
    unsigned int alarms = c->alarm_count;

    slow->hold_applied = true;
    while (slow->state.applied < slow->applied_told + BACKLOG) {
        for (int i = 0; i < 100; i++)
            id = node_propose(flooded, PROTO_KIND_PUT, BYTES_LIT("backlog"));
        WAIT(c, crawl(slow, &next_ns) && c->done[id] && cluster_converged(c));
    }
    first = c->last_request + 1;
    for (int i = 0; i < FLOOD; i++)
        node_propose(flooded, PROTO_KIND_PUT, BYTES_LIT("flood"));
    for (int i = 0; i < 10; i++) {
        id = node_propose(light, PROTO_KIND_PUT, BYTES_LIT("light"));
        WAIT(c, crawl(slow, &next_ns) && request_settled(c, id));
        cr_assert_eq(c->done[id], 1, "the light write: %s", outcome_name(c->failed[id]));
    }
    proto_propose_own_encode(ipc_link_begin(slow->stored, PROTO_PROPOSE_OWN, 0),
                             &(struct proto_propose_own){.kind = PROTO_KIND_ALARM});
    ipc_link_end(slow->stored);
    WAIT(c, crawl(slow, &next_ns) && c->alarm_count > alarms);
    for (id = first; id < first + FLOOD; id++)
        done += c->done[id];
    cr_assert_lt(done, FLOOD, "the flood waits");

    slow->hold_applied = false;
    put_many(light, 1);
    for (id = first; id < first + FLOOD; id++) {
        WAIT(c, request_settled(c, id));
        cr_assert_eq(c->done[id], 1, "the flood: %s", outcome_name(c->failed[id]));
    }
    WAIT(c, cluster_converged(c));
}

Test(raftd, a_backlog_delays_only_the_member_that_floods)
{
    struct cluster *c = cluster_new(3, NULL);
    struct node *leader, *follower;

    start_all(c);
    leader = cluster_leader(c);
    follower = &c->nodes[(leader->i + 1) % 3];
    flood_while_stored_is_slow(leader, follower, leader);
    flood_while_stored_is_slow(follower, leader, leader);
    flood_while_stored_is_slow(follower, &c->nodes[(leader->i + 2) % 3], leader);
    cluster_free(c);
}

/* Who never writes by it can go back to a release that does not know it. */
Test(raftd, api_2_begins_with_its_first_write)
{
    struct cluster *c = cluster_new(3, NULL);
    unsigned int begins;

    start_all(c);
    put_many(&c->nodes[0], 100);
    WAIT(c, cluster_converged(c));
    cr_expect_eq(c->v2_begins, 0);
    for (int i = 0; i < 3; i++)
        write_many(&c->nodes[i], PROTO_KIND_V2_WRITE, 100);
    WAIT(c, cluster_converged(c));
    cr_expect_eq(c->v2_writes, 300);
    begins = c->v2_begins;
    cr_expect(begins > 0 && begins < 100, "%u: once, or once a term", begins);
    cluster_free(c);
}

/* Whatever was acknowledged before the kill is executed by those that stay. */
Test(raftd, leader_killed_under_load)
{
    struct cluster *c = cluster_new(3, NULL);
    uint64_t first;

    start_all(c);
    for (int round = 0; round < 3; round++) {
        struct node *leader = cluster_leader(c), *other, *now;

        cr_assert_not_null(leader);
        other = &c->nodes[(leader->i + 1) % 3];
        first = c->last_request + 1;
        for (int i = 0; i < 500; i++) {
            node_propose(other, PROTO_KIND_PUT, BYTES_LIT("x"));
            node_propose(leader, PROTO_KIND_PUT, BYTES_LIT("y"));
        }
        WAIT(c, request_settled(c, first + 100));
        node_kill(leader, SIGKILL);
        WAIT(c, (now = cluster_leader(c)) != NULL && now != leader);
        /* those of the killed one's gatewayd end with their link */
        for (uint64_t id = first; id <= c->last_request; id += 2)
            WAIT(c, request_settled(c, id));
        put_many(other, 50);
        node_start(leader);
        WAIT(c, leader->stored_up && leader->gateway_up && cluster_converged(c));
        WAIT(c, cluster_leader(c) != NULL);
    }
    cluster_free(c);
}

Test(raftd, paused_leader)
{
    struct cluster *c = cluster_new(3, NULL);
    struct node *old, *leader;

    start_all(c);
    put_many(&c->nodes[0], 100);
    old = cluster_leader(c);
    node_kill(old, SIGSTOP);
    WAIT(c, ({
             bool found = false;
             for (int i = 0; i < 3; i++)
                 found = found || (i != old->i && c->nodes[i].role.state == PROTO_RAFT_LEADER);
             found;
         }));
    leader = &c->nodes[(old->i + 1) % 3];
    put_many(leader, 100);
    node_kill(old, SIGCONT);
    /* asked at once, it must not answer with the index it knew when it was leader */
    node_barrier(old);
    WAIT(c, old->barrier_done == old->barrier_sent);
    cr_expect(old->barrier.outcome != OUT_OK || old->barrier.index >= 200);
    WAIT(c, cluster_converged(c));
    cluster_free(c);
}

Test(raftd, no_quorum_is_told)
{
    struct cluster *c = cluster_new(3, "election-timeout=100\n");
    struct node *n = &c->nodes[0];
    uint64_t id;

    start_all(c);
    node_kill(&c->nodes[1], SIGKILL);
    node_kill(&c->nodes[2], SIGKILL);
    id = node_propose(n, PROTO_KIND_PUT, BYTES_LIT("x"));
    node_barrier(n);
    WAIT(c, request_settled(c, id));
    cr_expect_eq(c->done[id], 0);
    cr_expect(c->failed[id] == OUT_TIMEOUT || c->failed[id] == OUT_TIMEOUT_LEADER_FAIL ||
                  c->failed[id] == OUT_NOT_PROPOSED,
              "%s", outcome_name(c->failed[id]));
    WAIT(c, n->barrier_done == n->barrier_sent);
    cr_expect_eq(n->barrier.outcome, OUT_TIMEOUT);
    /* and the cluster goes on when they are back */
    node_start(&c->nodes[1]);
    WAIT(c, cluster_leader(c) != NULL && c->nodes[1].gateway_up);
    put_many(n, 10);
    cluster_free(c);
}

/* raftd compacts its log at a tick. With these ticks, even a slow machine writes thousands of entries
 * or restarts a member between two, as a fast one does with any. */
#define RARE_TICKS "heartbeat-interval=100\nelection-timeout=1000\n"
#define SHORT_LOG RARE_TICKS "snapshot-count=200\nsnapshot-catchup-entries=1000\n"

static uint64_t newest_marker(const struct node *n)
{
    CLEANUP(freep) char *path = xasprintf("%s/data/member/snap", n->dir);
    DIR *dir = opendir(path);
    const struct dirent *entry;
    unsigned long term, index, newest = 0;

    cr_assert_not_null(dir, "%s", path);
    while ((entry = readdir(dir)) != NULL)
        if (sscanf(entry->d_name, "%16lx-%16lx.snap", &term, &index) == 2)
            newest = MAX(newest, index);
    closedir(dir);
    return newest;
}

static void fall_behind(struct cluster *c, struct node **ret_behind)
{
    struct node *leader, *behind;

    start_all(c);
    put_many(&c->nodes[0], 100);
    leader = cluster_leader(c);
    behind = &c->nodes[(leader->i + 1) % 3];
    node_kill(behind, SIGKILL);
    WAIT(c, !behind->stored_up);
    /* more than snapshot-catchup-entries; and fewer in all than raftd lets its stored be behind,
     * for it may not have heard yet what stored has when the next request comes */
    for (int i = 0; i < 8; i++)
        put_many(leader, 500);
    while (newest_marker(leader) < behind->state.applied + 2000)
        put_many(leader, 1); /* The log would be held for a member that is back. */
    *ret_behind = behind;
}

Test(raftd, snapshot)
{
    struct cluster *c = cluster_new(3, SHORT_LOG);
    struct node *behind;

    fall_behind(c, &behind);
    node_start(behind);
    WAIT(c, behind->snapshots_activated == 1);
    WAIT(c, cluster_converged(c) && behind->gateway_up);
    put_many(behind, 200);
    WAIT(c, cluster_converged(c));
    cr_expect_eq(behind->snapshots_activated, 1);

    /* the marker is in the log: a restart needs no second one */
    node_kill(behind, SIGKILL);
    WAIT(c, !behind->stored_up);
    node_start(behind);
    WAIT(c, behind->stored_up && behind->gateway_up && cluster_leader(c) != NULL);
    put_many(behind, 100);
    WAIT(c, cluster_converged(c));
    cr_expect_eq(behind->snapshots_activated, 1);
    cluster_free(c);
}

Test(raftd, one_snapshot_is_enough_while_the_log_moves_on)
{
    struct cluster *c = cluster_new(3, SHORT_LOG);
    struct node *behind, *leader;

    fall_behind(c, &behind);
    behind->hold_staged = true;
    node_start(behind);
    WAIT(c, behind->staged_held && cluster_leader(c) != NULL);
    leader = cluster_leader(c);
    put_many(leader, 2200);
    while (newest_marker(leader) < behind->in_state.applied + 2000)
        put_many(leader, 1); /* a marker reaches the disk with the next write */
    node_release_staged(behind);
    WAIT(c, cluster_converged(c));
    cr_expect_eq(behind->snapshots_activated, 1);
    cluster_free(c);
}

/* Writes until the node's log would no longer have the entries after `index`, unless they are held. */
static void write_past(struct cluster *c, const struct node *n, uint64_t index)
{
    put_many(cluster_leader(c), 2200);
    while (newest_marker(n) < index + 2000)
        put_many(cluster_leader(c), 1);
}

static struct node *third_node(struct cluster *c, const struct node *a, const struct node *b)
{
    return &c->nodes[3 - a->i - b->i];
}

static struct node *begin_long_activation(struct cluster *c)
{
    struct node *behind;

    fall_behind(c, &behind);
    behind->break_at_activate = true;
    node_start(behind);
    WAIT(c, behind->snapshots_activated == 1 && cluster_leader(c) != NULL);
    behind->break_at_activate = false;
    return behind;
}

Test(raftd, one_snapshot_is_enough_for_a_member_that_restarts_after_it)
{
    struct cluster *c = cluster_new(3, SHORT_LOG);
    struct node *behind = begin_long_activation(c), *leader = cluster_leader(c);

    write_past(c, leader, behind->state.applied);
    node_kill(behind, SIGKILL);
    WAIT(c, !behind->stored_up);
    write_past(c, leader, leader->state.applied);
    node_start(behind);
    WAIT(c, behind->stored_up && cluster_converged(c));
    cr_expect_eq(behind->snapshots_activated, 1);
    cluster_free(c);
}

Test(raftd, one_snapshot_is_enough_if_the_leader_changes_during_its_activation)
{
    struct cluster *c = cluster_new(3, SHORT_LOG);
    struct node *behind = begin_long_activation(c), *first = cluster_leader(c);
    struct node *second = third_node(c, behind, first);

    write_past(c, second, behind->state.applied);
    cr_assert_eq(node_move_leader(first, second->member_id), OUT_OK);
    WAIT(c, cluster_leader(c) == second);
    write_past(c, second, second->state.applied);
    node_release_done(behind);
    WAIT(c, cluster_converged(c));
    cr_expect_eq(behind->snapshots_activated, 1);
    cluster_free(c);
}

/* The log exceeds its size while stored has nothing durable but the snapshot. */
Test(raftd, entries_outrun_the_keyspace_after_a_snapshot)
{
    static uint8_t value[1 << 20];
    struct cluster *c = cluster_new(3, SHORT_LOG);
    struct node *behind, *leader;

    fall_behind(c, &behind);
    behind->hold_applied = true;
    node_start(behind);
    WAIT(c, behind->snapshots_activated == 1 && cluster_leader(c) != NULL);
    leader = cluster_leader(c);
    for (int i = 0; i < 350; i++) {
        uint64_t id = node_propose(leader, PROTO_KIND_PUT, bytes_of(value, sizeof(value)));

        WAIT(c, request_settled(c, id));
    }
    WAIT(c, node_exited(behind) || cluster_converged(c));
    cr_expect(behind->stored_up);
    cr_expect_eq(behind->snapshots_activated, 1);
    cluster_free(c);
}

Test(raftd, the_log_spares_an_absent_member_a_large_snapshot)
{
    struct cluster *c = cluster_new(3, SHORT_LOG);
    struct node *behind;

    c->keyspace_bytes = 1 << 30;
    fall_behind(c, &behind);
    node_start(behind);
    WAIT(c, behind->stored_up && cluster_converged(c));
    cr_expect_eq(behind->snapshots_activated, 0);
    cluster_free(c);
}

/* The log is shortened while writes are always under way: nobody has to pause for it. The rate is
 * limited so that the request ids last for many ticks on any machine. */
Test(raftd, log_trimmed_under_load)
{
    struct cluster *c =
        cluster_new(1, RARE_TICKS "snapshot-count=100\nsnapshot-catchup-entries=100\n");
    struct node *n = &c->nodes[0];
    uint64_t settled = 1, seen = 0;
    int markers = 0;

    start_all(c);
    while (markers < 5) {
        uint64_t marker = newest_marker(n), next_ns = loop_clock_ns() + 2000000;

        markers += marker != seen;
        seen = marker;
        for (int i = 0; i < 100; i++) {
            node_propose(n, PROTO_KIND_PUT, BYTES_LIT("some value that is put"));
            WAIT(c, c->last_request - settled < 600 || (request_settled(c, settled) && settled++));
        }
        while (loop_clock_ns() < next_ns)
            loop_run_once(c->loop, 1);
        cr_assert_lt(c->last_request, (uint64_t)REQUESTS_MAX - 1000, "only %d markers", markers);
    }
    cluster_free(c);
}

Test(raftd, a_huge_snapshot_count_is_never_reached)
{
    struct cluster *c = cluster_new(2, NULL);
    struct node *n = &c->nodes[0], *other = &c->nodes[1];
    uint64_t marker;

    strcpy(n->extra_conf, "snapshot-count=1\n");
    start_all(c);
    WAIT(c, newest_marker(n) != 0);
    node_kill(other, SIGKILL);
    node_kill(n, SIGTERM);
    WAIT(c, !n->stored_up && !n->gateway_up && !other->stored_up);
    marker = newest_marker(n);
    n->status.leader_id = 0;

    strcpy(n->extra_conf, "snapshot-count=18446744073709551615\n");
    node_start(n);
    node_start(other);
    WAIT(c, n->stored_up && n->status.leader_id != 0 && n->state.applied > marker);
    /* A marker is written at a tick, and it takes several to miss a frozen member. */
    node_kill(other, SIGSTOP);
    WAIT(c, n->status.leader_id == 0);
    node_kill(other, SIGKILL);
    node_kill(n, SIGTERM);
    cr_expect_eq(newest_marker(n), marker);
    cluster_free(c);
}

/* Killed between stored's activation and the log's marker: stored is ahead of the log. */
Test(raftd, killed_while_activating)
{
    struct cluster *c = cluster_new(3, SHORT_LOG);
    struct node *behind;

    fall_behind(c, &behind);
    behind->break_at_activate = true;
    node_start(behind);
    WAIT(c, behind->snapshots_activated == 1);
    node_kill(behind, SIGKILL);
    WAIT(c, !behind->stored_up);
    behind->break_at_activate = false;
    node_start(behind);
    WAIT(c, behind->stored_up && behind->gateway_up && cluster_converged(c));
    WAIT(c, cluster_leader(c) != NULL);
    put_many(behind, 100);
    WAIT(c, cluster_converged(c));
    node_kill(behind, SIGKILL);
    WAIT(c, !behind->stored_up);
    node_start(behind);
    WAIT(c, behind->stored_up && cluster_converged(c));
    cluster_free(c);
}

/* The same with a log that is longer than the snapshot reaches: what a former leader could not
 * commit must not pass for what was executed. */
Test(raftd, killed_while_activating_over_another_tail)
{
    struct cluster *c = cluster_new(3, "election-timeout=1000\n"); /* a slow disk moves no leader */
    struct node *behind, *trims, *keeps;
    uint64_t until;

    start_all(c);
    put_many(&c->nodes[0], 100);
    WAIT(c, cluster_converged(c));
    behind = cluster_leader(c);
    trims = &c->nodes[(behind->i + 1) % 3];
    keeps = &c->nodes[(behind->i + 2) % 3];
    node_kill(trims, SIGKILL);
    node_kill(keeps, SIGKILL);
    for (int i = 0; i < 3000; i++)
        node_propose(behind, PROTO_KIND_PUT, BYTES_LIT("an entry nobody else has"));
    until = loop_clock_ns() + 150000000;
    WAIT(c, loop_clock_ns() >= until);
    node_kill(behind, SIGKILL);
    WAIT(c, !behind->stored_up);

    /* the leader has to send its state, while the other one could send entries */
    strcpy(trims->extra_conf, "snapshot-count=50\nsnapshot-catchup-entries=50\n");
    node_start(trims);
    node_start(keeps);
    WAIT(c, (cluster_leader(c) == trims || cluster_leader(c) == keeps) && trims->gateway_up);
    while (cluster_leader(c) != trims) {
        node_kill(keeps, SIGKILL);
        WAIT(c, !keeps->stored_up);
        until = loop_clock_ns() + 300000000;
        WAIT(c, loop_clock_ns() >= until);
        node_start(keeps);
        WAIT(c, cluster_leader(c) == trims || cluster_leader(c) == keeps);
    }
    put_many(trims, 1000);
    while (newest_marker(trims) <= 1000)
        put_many(trims, 10);
    WAIT(c, cluster_converged(c));
    behind->break_at_activate = true;
    node_start(behind);
    WAIT(c, behind->snapshots_activated == 1);
    node_kill(behind, SIGKILL);
    node_kill(trims, SIGKILL);
    WAIT(c, !behind->stored_up && !trims->stored_up);

    behind->break_at_activate = false;
    node_start(behind);
    WAIT(c, behind->stored_up);
    WAIT(c, behind->gateway_up);
    WAIT(c, keeps->gateway_up);
    WAIT(c, cluster_leader(c) == keeps || cluster_leader(c) == behind);
    put_many(keeps, 10);
    WAIT(c, behind->state.applied == keeps->state.applied);
    cluster_free(c);
}

static int try_conf_change(struct node *n, enum proto_conf_op op, uint64_t id, const char *url)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct proto_conf_change change = {.op = op, .member = {.id = id, .peer_urls = bytes_str(url)}};
    uint64_t request;

    proto_conf_change_encode(&b, &change);
    request = node_propose(n, PROTO_KIND_CONF_CHANGE, buf_bytes(&b));
    WAIT(n->c, request_settled(n->c, request));
    return n->c->failed[request];
}

static void conf_change(struct node *n, enum proto_conf_op op, uint64_t id, const char *url,
                        int expected)
{
    int out;

    /* the leader hears of a learner's progress a little later than the learner */
    while ((out = try_conf_change(n, op, id, url)) == OUT_LEARNER_NOT_READY)
        ;
    cr_assert_eq(out, expected, "%s", outcome_name(out));
}

/* One member becomes two: reads need barriers before the change is in the log, and the new member
 * learns who it is from the old one. */
Test(raftd, grow_and_shrink)
{
    struct cluster *c = cluster_new(1, "strict-reconfig-check=false\n");
    struct node *a = &c->nodes[0], *b = &c->nodes[1];
    CLEANUP(freep) char *both = xasprintf("n0=%s,n1=%s", a->peer_url, b->peer_url);
    uint64_t request;

    start_all(c);
    put_many(a, 100);
    WAIT(c, a->role.local_reads);
    conf_change(a, PROTO_CONF_ADD_LEARNER, a->member_id, b->peer_url, OUT_MEMBER_EXIST);
    conf_change(a, PROTO_CONF_ADD_LEARNER, 77, a->peer_url, OUT_PEER_URL_EXIST);
    conf_change(a, PROTO_CONF_REMOVE, 77, "", OUT_MEMBER_NOT_FOUND);
    conf_change(a, PROTO_CONF_REMOVE, a->member_id, "", OUT_MEMBER_NOT_ENOUGH_STARTED);
    WAIT(c, a->role.local_reads);

    /* not acknowledged: nothing is appended */
    a->hold_role_ack = true;
    {
        CLEANUP(buf_fini) struct buf body = BUF_INIT;
        struct proto_conf_change change = {
            .op = PROTO_CONF_ADD_LEARNER,
            .member = {.id = 4711, .peer_urls = bytes_str(b->peer_url)}};

        proto_conf_change_encode(&body, &change);
        request = node_propose(a, PROTO_KIND_CONF_CHANGE, buf_bytes(&body));
    }
    WAIT(c, !a->role.local_reads);
    node_barrier(a);
    WAIT(c, a->barrier_done == a->barrier_sent);
    cr_expect_eq(a->state.members.count, 1);
    cr_expect_not(request_settled(c, request));
    a->hold_role_ack = false;
    ipc_link_send(a->stored, PROTO_ROLE_ACK, a->role_id, BYTES_EMPTY);
    WAIT(c, c->done[request] == 1);

    node_start_existing(b, both);
    WAIT(c, b->stored_up && b->gateway_up && cluster_converged(c));
    cr_expect_eq(b->member_id, 4711);
    WAIT(c, b->role.is_learner && b->role.leader_id == a->member_id);
    put_many(b, 50); /* forwarded */
    conf_change(a, PROTO_CONF_PROMOTE, 4711, "", 0);
    WAIT(c, cluster_converged(c) && !b->role.is_learner);
    WAIT(c, !a->role.local_reads);
    put_many(b, 50);

    /* a restarted one knows its peers from its keyspace */
    node_kill(b, SIGKILL);
    WAIT(c, !b->stored_up);
    node_start_existing(b, both);
    WAIT(c, b->stored_up && b->gateway_up && cluster_leader(c) != NULL && cluster_converged(c));
    put_many(b, 50);

    conf_change(cluster_leader(c), PROTO_CONF_REMOVE, 4711, "", 0);
    WAIT(c, node_exited(b));
    WAIT(c, a->role.state == PROTO_RAFT_LEADER && a->role.local_reads);
    put_many(a, 50);
    cluster_free(c);
}

/* A published member that lost its data must not come back as a blank voter. */
Test(raftd, already_bootstrapped)
{
    struct cluster *c = cluster_new(3, NULL);
    struct node *n = &c->nodes[2];
    CLEANUP(freep) char *command = xasprintf("rm -rf %s/data", n->dir);

    start_all(c);
    WAIT(c, cluster_converged(c) && c->nodes[0].state.members.count == 3 &&
                c->nodes[0].state.members.list[0].name[0] != '\0' &&
                c->nodes[0].state.members.list[1].name[0] != '\0' &&
                c->nodes[0].state.members.list[2].name[0] != '\0');
    node_kill(n, SIGKILL);
    cr_assert_eq(system(command), 0);
    WAIT(c, cluster_leader(c) != NULL);
    node_start(n);
    WAIT(c, node_exited(n));
    cr_expect(WIFEXITED(n->exit_status) && WEXITSTATUS(n->exit_status) == DAEMON_EXIT_NO_VOTE);
    cluster_free(c);
}

Test(raftd, refuses_a_foreign_keyspace)
{
    struct cluster *c = cluster_new(1, NULL);
    struct node *n = &c->nodes[0];
    CLEANUP(freep) char *command = xasprintf("rm -rf %s/data", n->dir);

    start_all(c);
    put_many(n, 10);
    node_kill(n, SIGKILL);
    cr_assert_eq(system(command), 0); /* the log is gone, the keyspace is not */
    node_start(n);
    WAIT(c, node_exited(n));
    cr_expect(WIFEXITED(n->exit_status) && WEXITSTATUS(n->exit_status) == 1);
    cluster_free(c);
}

Test(raftd, restarts_for_a_keyspace_with_other_members)
{
    struct cluster *c = cluster_new(1, NULL);
    struct node *n = &c->nodes[0];
    const struct proto_conf_change unlogged = {
        .op = PROTO_CONF_ADD_LEARNER,
        .member = {.id = 4711, .peer_urls = BYTES_LIT("http://127.0.0.1:1")}};

    start_all(c);
    put_many(n, 10);
    node_barrier(n); /* Its response follows the last APPLIED. */
    WAIT(c, n->barrier_done == n->barrier_sent);
    node_stored_stop(n);
    cr_assert_eq(raftd_members_apply(&n->state.members, &unlogged), 0);
    node_stored_start(n);
    WAIT(c, node_exited(n));
    cr_expect(WIFEXITED(n->exit_status) && WEXITSTATUS(n->exit_status) == DAEMON_EXIT_RESTART);
    cluster_free(c);
}

/* The one that was paused finds in its sockets that it is to stand, and may take over while a
 * request is on its way; what is executed after that comes after it. */
static void put_until_done(struct node *n)
{
    struct cluster *c = n->c;
    uint64_t id;

    do {
        id = node_propose(n, PROTO_KIND_PUT, BYTES_LIT("some value that is put"));
        WAIT(c, request_settled(c, id));
    } while (c->done[id] == 0);
}

Test(raftd, leadership_is_moved)
{
    struct cluster *c = cluster_new(3, NULL);
    struct node *leader, *other;
    int out;

    start_all(c);
    for (int i = 0; i < 3; i++)
        put_many(&c->nodes[i], 10); /* a member that is still starting cannot take over */
    leader = cluster_leader(c);
    other = &c->nodes[(leader->i + 1) % 3];
    cr_expect_eq(node_move_leader(other, other->member_id), OUT_NOT_LEADER);
    cr_expect_eq(node_move_leader(leader, 77), OUT_BAD_LEADER_TRANSFEREE);
    cr_expect_eq(node_move_leader(leader, leader->member_id), OUT_OK);
    out = node_move_leader(leader, other->member_id);
    cr_assert_eq(out, OUT_OK, "%s", outcome_name(out));
    WAIT(c, cluster_leader(c) == other);
    put_many(leader, 10);

    /* one that does not answer: given up, and the old one still leads */
    node_kill(leader, SIGSTOP);
    out = node_move_leader(other, leader->member_id);
    cr_expect_eq(out, OUT_LEADER_TRANSFER_TIMEOUT, "%s", outcome_name(out));
    node_kill(leader, SIGCONT);
    WAIT(c, cluster_leader(c) != NULL);
    put_until_done(leader); /* It still finds the request to campaign, and may win. */
    put_until_done(other);
    put_many(other, 10);
    cluster_free(c);
}

/* Who was away when it was removed is told so, and does not start again. */
Test(raftd, removed_while_away)
{
    struct cluster *c = cluster_new(3, "strict-reconfig-check=false\n");
    struct node *leader, *away;

    start_all(c);
    put_many(&c->nodes[0], 10);
    leader = cluster_leader(c);
    away = &c->nodes[(leader->i + 1) % 3];
    node_kill(away, SIGKILL);
    WAIT(c, !away->stored_up);
    conf_change(leader, PROTO_CONF_REMOVE, away->member_id, "", 0);
    conf_change(leader, PROTO_CONF_REMOVE, away->member_id, "", OUT_MEMBER_NOT_FOUND);
    put_many(leader, 10);
    node_start(away);
    WAIT(c, node_exited(away));
    cr_expect(WIFEXITED(away->exit_status) &&
              WEXITSTATUS(away->exit_status) == DAEMON_EXIT_REMOVED);
    put_many(leader, 10);
    cluster_free(c);
}

static uint64_t alarm_member(const struct cluster *c)
{
    struct pb_reader r = pb_reader(bytes_of(c->alarm_body, c->alarm_len));
    struct pb_field f;
    uint64_t id = 0;

    while (pb_next(&r, &f))
        if (f.number == 2)
            id = f.value;
    return id;
}

Test(raftd, a_keyspace_that_differs_raises_the_alarm)
{
    struct cluster *c = cluster_new(3, "corrupt-check-time=300ms\n");
    struct node *leader, *odd;

    start_all(c);
    put_many(&c->nodes[0], 10);
    leader = cluster_leader(c);
    odd = &c->nodes[(leader->i + 1) % 3];
    cr_expect_eq(c->alarm_count, 0);
    odd->state.hash ^= 1;
    put_many(leader, 1);
    WAIT(c, c->alarm_count > 0);
    cr_expect_eq(alarm_member(c), odd->member_id);
    cluster_free(c);
}

Test(raftd, contents_that_differ_behind_equal_chains_raise_the_alarm)
{
    struct cluster *c = cluster_new(3, "corrupt-check-time=300ms\n");
    struct node *leader, *odd;
    uint64_t compared;

    start_all(c);
    put_many(&c->nodes[0], 10);
    leader = cluster_leader(c);
    odd = &c->nodes[(leader->i + 1) % 3];
    for (int i = 0; i < 2; i++) { /* the next one is asked for when the last one is over */
        compared = c->contents_index;
        WAIT(c, c->contents_index > compared);
    }
    cr_expect_eq(c->alarm_count, 0);
    odd->contents++;
    WAIT(c, c->alarm_count > 0);
    cr_expect_eq(alarm_member(c), odd->member_id);
    cluster_free(c);
}

Test(raftd, only_the_member_that_a_majority_contradicts_discards_its_keyspace)
{
    struct cluster *c = cluster_new(3, "");
    struct node *odd = &c->nodes[1];

    start_all(c);
    put_many(&c->nodes[0], 10);
    odd->state.hash ^= 1;
    put_many(&c->nodes[0], 1);
    WAIT(c, odd->discards > 0);
    cr_expect_eq(c->nodes[0].discards + c->nodes[2].discards, 0);
    cluster_free(c);
}

Test(raftd, three_different_keyspaces_are_all_kept)
{
    struct cluster *c = cluster_new(3, "corrupt-check-time=300ms\n");

    start_all(c);
    put_many(&c->nodes[0], 10);
    /* A member that changed at an earlier entry than the others would rightly be outvoted. */
    WAIT(c, c->nodes[0].state.applied == c->nodes[1].state.applied &&
                c->nodes[0].state.applied == c->nodes[2].state.applied);
    /* The entries of the checks show both; writes are then refused. */
    for (int i = 0; i < 3; i++) {
        c->nodes[i].contents = (uint64_t)i;
        c->nodes[i].state.hash ^= (uint64_t)i;
    }
    WAIT(c, c->alarm_count > 40); /* a few per check, so many exchanges of hashes */
    for (int i = 0; i < 3; i++)
        cr_expect_eq(c->nodes[i].discards, 0);
    cluster_free(c);
}

Test(raftd, a_single_member_compares_nothing)
{
    struct cluster *c = cluster_new(1, "corrupt-check-time=1ms\n");

    start_all(c);
    put_many(&c->nodes[0], 100);
    cr_expect_eq(c->contents_index, 0);
    cluster_free(c);
}

Test(raftd, a_member_that_differs_at_the_start_does_not_start)
{
    struct cluster *c = cluster_new(3, "experimental-initial-corrupt-check=true\n");
    struct node *leader, *odd;

    start_all(c);
    put_many(&c->nodes[0], 10);
    leader = cluster_leader(c);
    odd = &c->nodes[(leader->i + 1) % 3];
    node_kill(odd, SIGKILL);
    WAIT(c, !odd->stored_up);
    odd->state.hash ^= 1;
    node_start(odd);
    WAIT(c, odd->stored_up);
    put_many(leader, 1);
    WAIT(c, node_exited(odd));
    put_many(leader, 1);
    cluster_free(c);
}
