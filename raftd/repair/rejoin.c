/* Sends PEER_REJOIN to all members until the leader grants it. README.md has the safety argument. */
#include "raftd/repair/rejoin.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/proto/messages.h"
#include "lib/datadir/member_files.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/identity/identity.h"
#include "raftd/logs/fork_rules.h"
#include "raftd/logs/forks.h"
#include "raftd/logs/known_logs.h"
#include "raftd/logs/known_logs_file.h"
#include "raftd/logs/own_log.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/logs/repair_rules.h"
#include "raftd/advice.h"
#include "raftd/members/boot_cluster.h"
#include "raftd/members/contacts.h"
#include "raftd/members/membership.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/repair/condition.h"
#include "raftd/repair/history.h"
#include "raftd/self.h"

enum {
    ASK_EVERY_TICKS = 2,
    CALL_WAIT_MS = 10000, /* for any member to call one that has no member list */
    ADVISE_TIMEOUTS = 4,  /* election timeouts without a grant */
};

struct rejoin {
    struct rejoin_args args;
    struct rejoin_fences fences;
    uint64_t others[RAFT_MEMBERS_MAX];
    size_t other_count;
    uint64_t ticks;
    struct known_logs notes; /* of the time before the loss */
    bool has_hello;
    uint64_t keyspace_index, keyspace_term; /* applied; 0 if the keyspace is corrupt */
    char *keyspace_finding;                 /* NULL: it is intact */
    uint64_t give_up_at_ms;                 /* unless a member calls */
};

struct rejoin *rejoin_new(const struct rejoin_args *args)
{
    struct rejoin *j = xcalloc(1, sizeof(*j));

    j->args = *args;
    return j;
}

void rejoin_free(struct rejoin *j)
{
    if (j != NULL)
        free(j->keyspace_finding);
    free(j);
}

static const char *loss(const struct rejoin *j)
{
    return disk_loss(j->args.disk, NULL);
}

/* The fence is committed without this member only if it sends no Raft message from its loss on. */
static void assert_is_out(const struct rejoin *j)
{
    assert(loss(j) != NULL);
    assert(disk_wal(j->args.disk) == NULL);
    assert(consensus_raft(j->args.consensus) == NULL);
}

static bool is_forcing(const struct rejoin *j)
{
    return identity_is_forcing(disk_identity(j->args.disk));
}

/* ---- without other voters ---- */

NORETURN static void give_up(const struct rejoin *j, const char *finding, uint64_t applied_index)
{
    CLEANUP(freep) char *restore = raftd_advice_restore(j->args.self);
    CLEANUP(freep) char *salvage = NULL;

    if (membership_members(j->args.membership)->count == 0)
        daemon_exit(j->args.self->daemon, DAEMON_EXIT_CORRUPT,
                    "%s. The keyspace cannot tell whether there are other members, and the WAL was "
                    "left as it is. If there are any, start them and then this one, which repairs "
                    "itself. Only if there are none, restore a backup with `%s`, which keeps the "
                    "old files",
                    finding, restore);
    if (applied_index != 0)
        salvage = xasprintf(". Or start once with --force-new-cluster to continue from the "
                            "keyspace, without any writes after entry %" PRIu64 "%s",
                            applied_index, RAFTD_ADVICE_POD_FORCE);
    daemon_exit(j->args.self->daemon, DAEMON_EXIT_CORRUPT,
                "%s. No other voter is known to have a copy, and the WAL was left as it is. "
                "Restore a backup with `%s`, which keeps the old files%s",
                finding, restore, salvage != NULL ? salvage : "");
}

/* An entry is applied only when it is durable in the log. Other members are ahead of their logs
 * after a snapshot, but no member sends one to the only voter. */
void rejoin_check_log_end(struct rejoin *j, const struct proto_hello *hello)
{
    const struct raftd_self *self = j->args.self;
    uint64_t last = wal_info(disk_wal(j->args.disk))->last_index;
    CLEANUP(freep) char *finding = NULL;

    if (hello->applied_index <= last || self->conf->unsafe_no_fsync || is_forcing(j) ||
        !raftd_members_is_sole_voter(membership_members(j->args.membership), self->member_id))
        return;
    finding = xasprintf("the log is damaged: it ends at entry %" PRIu64
                        ", but the keyspace has applied %" PRIu64,
                        last, hello->applied_index);
    give_up(j, finding, hello->applied_index);
}

static void create_log(struct rejoin *j, struct wal_options options, uint64_t leader,
                       const struct rejoin_grant *grant)
{
    const struct raftd_self *self = j->args.self;
    const struct wal_metadata owner = {self->cluster_id, self->member_id};
    struct wal_error err = {.text = ""};

    assert_is_out(j);
    if (rejoin_create_log(options, &owner, leader, grant, peer_logs_former(j->args.logs), &err) !=
        0)
        daemon_fatal(self->daemon, "%s", err.text);
    daemon_exit(self->daemon, DAEMON_EXIT_RESTART,
                "the corrupt WAL was replaced with one that begins after entry %" PRIu64,
                grant->index);
}

static void continue_from_keyspace(struct rejoin *j, const struct proto_hello *hello)
{
    assert(is_forcing(j)); /* Only the operator may skip the fence. */
    log_warn("force-new-cluster: giving up the corrupt WAL, and any writes after entry %" PRIu64,
             hello->applied_index);
    create_log(j, disk_set_log_aside(j->args.disk), j->args.self->member_id,
               &(struct rejoin_grant){.term = hello->applied_term,
                                      .index = hello->applied_index,
                                      .members = hello->conf_state});
}

/* ---- the member without a log ---- */

void rejoin_start(struct rejoin *j)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_KNOWN_LOGS, disk_member_dir(j->args.disk));

    if (known_logs_read(path, j->args.self->cluster_id, &j->notes) != 0)
        j->notes.count = 0; /* The next process reports that, and writes the file again. */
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

/* The evidence that is left when neither the WAL nor the keyspace has a member list. */
static bool had_other_members(const struct rejoin *j)
{
    const struct raftd_self *self = j->args.self;
    CLEANUP(boot_cluster_fini) struct boot_cluster first = {0};
    CLEANUP(freep) char *error = NULL;

    for (size_t i = 0; i < j->notes.count; i++)
        if (j->notes.list[i].member != self->member_id && !log_claim_is_mark(&j->notes.list[i]))
            return true;
    return boot_cluster_parse(self->conf->initial_cluster, &first, &error) == 0 && first.count > 1;
}

void rejoin_on_hello(struct rejoin *j, const struct proto_hello *hello)
{
    const struct raftd_self *self = j->args.self;
    const struct raftd_members *members = membership_members(j->args.membership);

    assert_is_out(j);
    if (membership_load(j->args.membership, hello->conf_state, hello->applied_index) != 0)
        return;
    if (membership_is_removed(j->args.membership))
        membership_end_removed(j->args.membership, members);
    if (is_forcing(j) && hello->applied_index != 0)
        continue_from_keyspace(j, hello);
    if (is_forcing(j) || raftd_members_is_sole_voter(members, self->member_id))
        give_up(j, loss(j), hello->applied_index);
    contacts_sync(j->args.contacts);
    for (size_t i = 0; i < members->count; i++)
        rejoin_on_caller(j, members->list[i].id);
    forks_begin_repair(j->args.forks, hello->applied_index, hello->applied_term);
    j->has_hello = true;
    j->keyspace_index = hello->applied_index;
    j->keyspace_term = hello->applied_term;
    free(TAKE(j->keyspace_finding));
    if (hello->corruption.len != 0)
        j->keyspace_finding = xstrndup((const char *)hello->corruption.data, hello->corruption.len);
    j->give_up_at_ms = had_other_members(j) ? UINT64_MAX : self_now_ms(self) + CALL_WAIT_MS;
    daemon_listening(self->daemon);
}

static void ask(struct rejoin *j)
{
    const char *remark = "";

    assert_is_out(j);
    for (size_t i = 0; i < j->other_count; i++) {
        struct buf *b;

        if (!peers_is_up(j->args.peers, j->others[i]))
            continue;
        forks_tell(j->args.forks, j->others[i], PEER_LANE_MAIN);
        b = peers_begin(j->args.peers, j->others[i], PEER_LANE_MAIN, PEER_REJOIN);
        if (b == NULL)
            continue;
        wire_put_u64(b, j->args.self->process);
        peers_end(j->args.peers);
    }
    if (raftd_members_is_one_of_two_voters(membership_members(j->args.membership),
                                           j->args.self->member_id))
        remark = host_or_pod(
            ", but there is only one: restart that other member, not this one, with --force-new-cluster",
            ", but there is only one: run " POD_RESCUE " for that other member, not for this one");
    condition_set_repair(j->args.condition,
                         "the WAL is corrupt; waiting for a quorum of the other voters%s", remark);
}

void rejoin_get_keyspace_end(const struct rejoin *j, uint64_t *ret_term, uint64_t *ret_index)
{
    *ret_term = j->keyspace_term;
    *ret_index = j->keyspace_index;
}

void rejoin_tick(struct rejoin *j)
{
    uint64_t advise_at =
        ADVISE_TIMEOUTS * j->args.self->conf->election_ms / j->args.self->conf->heartbeat_ms;

    if (!j->has_hello)
        return; /* stored has not reported the members yet. */
    forks_check_before_repair(j->args.forks);
    if (j->other_count == 0 && self_now_ms(j->args.self) >= j->give_up_at_ms)
        give_up(j, loss(j), 0);
    if (j->ticks >= advise_at && (j->other_count != 0 || j->give_up_at_ms == UINT64_MAX))
        daemon_blocked(j->args.self->daemon);
    if (j->ticks == advise_at)
        log_warn(
            "%s. " RAFTD_ADVICE_SURVIVOR,
            host_or_pod(
                "the repair needs a quorum of the other voters. If they cannot have one again, "
                "restart one member with --force-new-cluster and add the others to it again",
                "the repair needs a quorum of the other voters. If they cannot have one again, " RAFTD_ADVICE_POD_RESCUE),
            j->keyspace_term, j->keyspace_index);
    if (j->ticks++ % ASK_EVERY_TICKS == 0 && !condition_backs_off(j->args.condition))
        ask(j);
}

/* A restore can reuse the member ids. The keyspace would then contradict the new log, and the notes
 * would end the restored members. */
static void check_same_history(const struct rejoin *j, uint64_t leader, uint64_t index)
{
    const struct log_claim *claim = peer_logs_early_claim(j->args.logs, leader);
    CLEANUP(freep) char *proof = NULL;
    CLEANUP(freep) char *replace = NULL;

    if (j->keyspace_index >= index)
        proof = xasprintf("the keyspace has applied %" PRIu64 " entries, the leader only %" PRIu64,
                          j->keyspace_index, index);
    else if (claim != NULL && log_is_refused(known_logs_judge(&j->notes, claim)))
        proof = xstrdup("the leader does not have the log that it had");
    else
        return;
    replace = raftd_advice_replace(j->args.self, membership_members(j->args.membership));
    daemon_exit(j->args.self->daemon, DAEMON_EXIT_CORRUPT,
                "%s. It is not repaired, because the other members have another history, as after "
                "a restore: %s. The WAL and the keyspace were kept, and may hold writes that no "
                "other member has. Restore this member from the same backup, or replace it. %s",
                loss(j), proof, replace);
}

static void mark_keyspace(const struct rejoin *j, const char *mark, const char *text)
{
    const struct raftd_self *self = j->args.self;
    CLEANUP(freep) char *db = xasprintf("%s/" DATA_DB, disk_member_dir(j->args.disk));
    int e = finding_write(db, mark, text, !self->conf->unsafe_no_fsync);

    if (e != 0 && e != -ENOENT && e != -ENOTDIR)
        daemon_fatal(self->daemon, "cannot write %s/%s: %s", db, mark, strerror(-e));
}

int rejoin_on_grant(struct rejoin *j, uint64_t from, struct bytes body)
{
    CLEANUP(raftd_members_fini) struct raftd_members members = {0};
    struct rejoin_grant grant;
    struct wal_options options;

    if (rejoin_grant_decode(body, &grant) != 0 || raftd_members_load(&members, grant.members) != 0)
        return -EBADMSG;
    if (!j->has_hello || grant.process != j->args.self->process)
        return 0;
    assert_is_out(j);
    forks_check_before_repair(j->args.forks);
    check_same_history(j, from, grant.index);
    if (!rejoin_can_succeed(peer_logs_former(j->args.logs)))
        own_log_end_member(j->args.self, &members, "has lost a log of which two copies were used");
    assert(j->keyspace_index < grant.index); /* The new log cannot continue the keyspace. */
    /* An intact keyspace is out of the new log's reach, so refetch.c discards it. The index of a
     * corrupt one is unknown, and the next start may not repeat the finding. */
    if (j->keyspace_finding != NULL)
        mark_keyspace(j, DATA_CORRUPT_MARK, j->keyspace_finding);
    if (fork_is_possible(j->args.self->member_id, membership_members(j->args.membership), &members))
        mark_keyspace(j, DATA_KEEP_MARK, FORK_IS_POSSIBLE_TEXT);
    else if (j->keyspace_finding != NULL &&
             raftd_members_has_further_removal(&members, membership_members(j->args.membership)))
        mark_keyspace(j, DATA_KEEP_MARK, "its voters are unknown. " FORK_ADVICE_TEXT);
    else if (forks_may_lack_own_writes(j->args.forks, from))
        mark_keyspace(j, DATA_KEEP_MARK, ROLLBACK_IS_POSSIBLE_TEXT);
    options = disk_set_log_aside(j->args.disk);
    repair_history_replace_wal(j->args.history, (uint64_t)time(NULL));
    create_log(j, options, from, &grant);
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
        forks_forbids_repair(j->args.forks, from) ||
        !peer_logs_on_lost(j->args.logs, from, process, f->connection))
        return 0;
    assert(peer_logs_refuses(j->args.logs, from)); /* It is no part of the fence's quorum. */
    consensus_arm(j->args.consensus);
    if (!rejoin_request(&j->fences, raft, from, process, &grant) ||
        membership_index(j->args.membership) > grant.index)
        return 0;
    b = peers_begin(j->args.peers, from, PEER_LANE_MAIN, PEER_REJOIN_GRANT);
    if (b == NULL)
        return 0;
    raftd_members_encode(membership_members(j->args.membership), &members);
    grant.members = buf_bytes(&members);
    rejoin_grant_encode(b, &grant);
    peers_end(j->args.peers);
    log_warn("member %016" PRIx64 " has lost its WAL and may rejoin after entry %" PRIu64, from,
             grant.index);
    return 0;
}
