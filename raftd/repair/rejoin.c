/* Sends PEER_REJOIN to all members until the leader grants it. README.md has the safety argument. */
#include "raftd/repair/rejoin.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/proto/messages.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/logs/known_logs.h"
#include "raftd/logs/own_log.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/logs/repair_rules.h"
#include "raftd/members/contacts.h"
#include "raftd/members/roster.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/repair/condition.h"
#include "raftd/repair/history.h"
#include "raftd/self.h"

enum {
    ASK_EVERY_TICKS = 2,
    CALL_WAIT_MS = 10000, /* for any member to call one that has no member list */
};

struct rejoin {
    struct rejoin_args args;
    struct rejoin_fences fences;
    uint64_t others[RAFT_MEMBERS_MAX];
    size_t other_count;
    uint64_t ticks;
    uint64_t give_up_at_ms; /* 0: never */
};

struct rejoin *rejoin_new(const struct rejoin_args *args)
{
    struct rejoin *j = xcalloc(1, sizeof(*j));

    j->args = *args;
    return j;
}

void rejoin_free(struct rejoin *j)
{
    free(j);
}

static const char *loss(const struct rejoin *j)
{
    return disk_loss(j->args.disk, NULL);
}

/* ---- without other voters ---- */

NORETURN static void give_up(const struct rejoin *j, const char *finding, uint64_t applied_index)
{
    CLEANUP(freep) char *salvage = NULL;

    if (applied_index != 0)
        salvage = xasprintf(". Or start once with --force-new-cluster to continue from the "
                            "keyspace, without any writes after entry %" PRIu64,
                            applied_index);
    daemon_exit(j->args.self->daemon, DAEMON_EXIT_CORRUPT,
                "%s. No other voter is known to have a copy, and nothing was changed. Restore a "
                "backup with `conclave restore FILE`, which keeps the old files%s",
                finding, salvage != NULL ? salvage : "");
}

/* An entry is applied only when it is durable in the log. Other members are ahead of their logs
 * after a snapshot, but no member sends one to the only voter. */
void rejoin_check_log_end(struct rejoin *j, const struct proto_hello *hello)
{
    const struct raftd_self *self = j->args.self;
    uint64_t last = wal_info(disk_wal(j->args.disk))->last_index;
    CLEANUP(freep) char *finding = NULL;

    if (hello->applied_index <= last || self->conf->unsafe_no_fsync ||
        self->conf->force_new_cluster ||
        !raftd_members_is_sole_voter(roster_members(j->args.roster), self->member_id))
        return;
    finding = xasprintf("the log is damaged: it ends at entry %" PRIu64
                        ", but the keyspace has applied %" PRIu64,
                        last, hello->applied_index);
    give_up(j, finding, hello->applied_index);
}

static void replace_log(struct rejoin *j, uint64_t leader, const struct rejoin_grant *grant)
{
    const struct raftd_self *self = j->args.self;
    const struct wal_metadata owner = {self->cluster_id, self->member_id};
    struct wal_error err = {.text = ""};

    if (rejoin_create_log(disk_set_log_aside(j->args.disk), &owner, leader, grant,
                          peer_logs_former(j->args.logs), &err) != 0)
        daemon_fatal(self->daemon, "%s", err.text);
    daemon_exit(self->daemon, DAEMON_EXIT_RESTART,
                "the corrupt WAL was replaced with one that begins after entry %" PRIu64,
                grant->index);
}

static void continue_from_keyspace(struct rejoin *j, const struct proto_hello *hello)
{
    log_warn("force-new-cluster: giving up the corrupt WAL, and any writes after entry %" PRIu64,
             hello->applied_index);
    replace_log(j, j->args.self->member_id,
                &(struct rejoin_grant){.term = hello->applied_term,
                                       .index = hello->applied_index,
                                       .members = hello->conf_state});
}

/* ---- the member without a log ---- */

void rejoin_start(struct rejoin *j)
{
    log_error("%s", loss(j));
    condition_set_repair(j->args.condition, "the WAL is corrupt");
}

void rejoin_on_caller(struct rejoin *j, uint64_t id)
{
    if (!peers_has(j->args.peers, id))
        return;
    for (size_t i = 0; i < j->other_count; i++)
        if (j->others[i] == id)
            return;
    if (j->other_count < ARRAY_LEN(j->others))
        j->others[j->other_count++] = id;
}

void rejoin_on_hello(struct rejoin *j, const struct proto_hello *hello)
{
    const struct raftd_self *self = j->args.self;
    const struct raftd_members *members = roster_members(j->args.roster);

    if (roster_load(j->args.roster, hello->conf_state, hello->applied_index) != 0)
        return;
    if (roster_is_removed(j->args.roster))
        roster_end_removed(j->args.roster, members);
    if (self->conf->force_new_cluster && hello->applied_index != 0)
        continue_from_keyspace(j, hello);
    if (self->conf->force_new_cluster || raftd_members_is_sole_voter(members, self->member_id))
        give_up(j, loss(j), hello->applied_index);
    contacts_sync(j->args.contacts);
    for (size_t i = 0; i < members->count; i++)
        rejoin_on_caller(j, members->list[i].id);
    j->give_up_at_ms = self_now_ms(self) + CALL_WAIT_MS;
    daemon_listening(self->daemon);
}

static void ask(struct rejoin *j)
{
    size_t outdated = 0;

    for (size_t i = 0; i < j->other_count; i++) {
        struct buf *b;

        if (!peers_knows_repair(j->args.peers, j->others[i])) {
            outdated += peers_is_up(j->args.peers, j->others[i]);
            continue;
        }
        b = peers_begin(j->args.peers, j->others[i], PEER_LANE_MAIN, PEER_REJOIN);
        if (b == NULL)
            continue;
        wire_put_u64(b, j->args.self->process);
        peers_end(j->args.peers);
    }
    condition_set_repair(j->args.condition,
                         "the WAL is corrupt; waiting for a quorum of the other voters%s",
                         outdated != 0 ? ", led by a release that supports repair" : "");
}

void rejoin_tick(struct rejoin *j)
{
    if (j->give_up_at_ms == 0)
        return; /* stored has not reported the members yet. */
    if (j->other_count == 0 && self_now_ms(j->args.self) >= j->give_up_at_ms)
        give_up(j, loss(j), 0);
    if (j->ticks++ % ASK_EVERY_TICKS == 0 && !condition_backs_off(j->args.condition))
        ask(j);
}

int rejoin_on_grant(struct rejoin *j, uint64_t from, struct bytes body)
{
    CLEANUP(raftd_members_fini) struct raftd_members members = {0};
    struct rejoin_grant grant;

    if (rejoin_grant_decode(body, &grant) != 0 || raftd_members_load(&members, grant.members) != 0)
        return -EBADMSG;
    if (loss(j) == NULL || grant.process != j->args.self->process)
        return 0;
    if (!rejoin_can_succeed(peer_logs_former(j->args.logs)))
        own_log_end_member(j->args.self, &members, "has lost a log of which two copies were used");
    repair_history_begin(j->args.history, true);
    replace_log(j, from, &grant);
    return 0;
}

/* ---- the others ---- */

int rejoin_on_request(struct rejoin *j, uint64_t from, const struct peer_frame *f)
{
    CLEANUP(buf_fini) struct buf members = BUF_INIT;
    struct raft *raft = consensus_raft(j->args.consensus);
    struct wire_reader r = wire_reader(f->body);
    uint64_t process = wire_get_u64(&r);
    struct rejoin_grant grant;
    struct buf *b;

    if (wire_reader_done(&r) != 0)
        return -EBADMSG;
    if (raft == NULL || peer_logs_is_out(j->args.logs) ||
        !peer_logs_on_lost(j->args.logs, from, process, f->connection))
        return 0;
    consensus_arm(j->args.consensus);
    if (!rejoin_request(&j->fences, raft, from, process, &grant) ||
        roster_index(j->args.roster) > grant.index)
        return 0;
    b = peers_begin(j->args.peers, from, PEER_LANE_MAIN, PEER_REJOIN_GRANT);
    if (b == NULL)
        return 0;
    raftd_members_encode(roster_members(j->args.roster), &members);
    grant.members = buf_bytes(&members);
    rejoin_grant_encode(b, &grant);
    peers_end(j->args.peers);
    log_warn("member %016" PRIx64 " has lost its WAL and may rejoin after entry %" PRIu64, from,
             grant.index);
    return 0;
}
