/* Asks the members of initial-cluster for their member list, and acts on the answers. */
#include "raftd/birth/birth.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/datadir/member_files.h"
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/birth/applicant.h"
#include "raftd/birth/join.h"
#include "raftd/birth/roll_call.h"
#include "raftd/birth/root_login.h"
#include "raftd/consensus/disk.h"
#include "raftd/core/raft.h"
#include "raftd/identity/identity.h"
#include "raftd/logs/own_log.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/members/boot_cluster.h"
#include "raftd/members/notices.h"
#include "raftd/members/replacement.h"
#include "raftd/members/membership.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

enum {
    ASK_NEW_MS = 1500, /* the other members of a new cluster may not have started yet */
    ASK_RETRY_MS = 100,
    REMIND_MS = 30000,
};

struct birth {
    struct birth_args args;
    bool asking;
    bool joins;                  /* by its settings, or because a listed host is in a cluster */
    struct roll_call *roll_call; /* NULL: it needs none, or it joins */
    uint64_t sponsor;            /* the member whose list a joining one takes */
    uint64_t deadline_ms;        /* of a new cluster's member */
    struct join *join;           /* NULL: there is a log, or nobody to ask */
    uint64_t heard[RAFT_MEMBERS_MAX]; /* by place in `first`: the member whose list has come */
    struct applicant *applicant;
    struct loop_timer *timer;
    struct log_pace other_cluster, waiting;
};

static bool is_existing(const struct raftd_self *self)
{
    return strcmp(self->conf->initial_cluster_state, "existing") == 0;
}

void birth_identify(struct raftd_self *self, struct wal *wal, struct boot_cluster *first)
{
    CLEANUP(freep) char *error = NULL;
    int e;

    if (wal != NULL) {
        self->cluster_id = wal_info(wal)->metadata.cluster_id;
        self->member_id = wal_info(wal)->metadata.member_id;
        return;
    }
    if (self->conf->auto_membership)
        return;
    e = boot_cluster_parse(self->conf->initial_cluster, first, &error);
    if (e == 0)
        e = boot_cluster_check(first, self->name, &self->advertise_urls, &error);
    if (e != 0)
        daemon_fatal(self->daemon, "%s", error);
    if (!is_existing(self)) {
        self->cluster_id = boot_cluster_derive(first, self->conf->initial_cluster_token);
        self->member_id = boot_cluster_find(first, self->name)->id;
    }
}

struct birth *birth_new(const struct birth_args *args)
{
    struct birth *bi = xcalloc(1, sizeof(*bi));

    bi->args = *args;
    bi->joins = is_existing(args->self);
    return bi;
}

void birth_free(struct birth *bi)
{
    if (bi == NULL)
        return;
    loop_timer_free(bi->timer);
    applicant_free(bi->applicant);
    join_free(bi->join);
    roll_call_free(bi->roll_call);
    free(bi);
}

static void check_host_is_new(const struct birth *bi)
{
    const struct raftd_self *self = bi->args.self;
    CLEANUP(freep) char *aside = NULL;

    if (*self->conf->bootstrap_refusal != '\0')
        daemon_fatal(self->daemon, "%s", self->conf->bootstrap_refusal);
    if (!identity_names_log(disk_identity(bi->args.disk)))
        return;
    aside = advice_set_aside(self->conf->data_dir, self->conf->wal_dir);
    daemon_fatal(self->daemon,
                 "%s/" DATA_IDENTITY " shows that this host has been a member, but its WAL and "
                 "keyspace are gone: put them back, or replace the member. To bootstrap an empty "
                 "cluster instead, run `%s`",
                 disk_member_dir(bi->args.disk), aside);
}

/* A new cluster's log begins with one committed configuration entry per member. A joining
 * member's log begins empty. */
static void create_log(struct birth *bi)
{
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    CLEANUP(freep) size_t *ends = xcalloc(bi->args.first->count + 1, sizeof(*ends));
    CLEANUP(freep) struct wal_entry *entries = xcalloc(bi->args.first->count + 1, sizeof(*entries));
    struct wal_hard_state hs = {.term = 1, .vote = 0, .commit = bi->args.first->count};
    struct wal_batch batch = {
        .entries = entries, .entry_count = bi->args.first->count, .hard_state = &hs};

    if (!bi->joins)
        check_host_is_new(bi);
    boot_cluster_entries(bi->args.first, &data, ends);
    for (size_t i = 0; i < bi->args.first->count; i++) {
        size_t start = i != 0 ? ends[i - 1] : 0;

        entries[i] = (struct wal_entry){.index = i + 1,
                                        .term = 1,
                                        .type = RAFT_ENTRY_CONF,
                                        .data = bytes_of(data.data + start, ends[i] - start)};
    }
    disk_create_log(bi->args.disk, bi->joins ? NULL : &batch, bi->sponsor);
    roll_call_forget(disk_member_dir(bi->args.disk));
}

/* The applicant's file outlasts a crash between the creation of a cluster's log and these entries. In
 * term 1 there has been no leader, so no other member has seen the log. */
static void complete_log(struct birth *bi)
{
    const char *dir = disk_member_dir(bi->args.disk);
    struct wal *wal = disk_wal(bi->args.disk);

    if (!datadir_has(dir, DATA_APPLICANT))
        return;
    if (*bi->args.self->conf->root_password_file != '\0' && wal_info(wal)->hard_state.term == 1 &&
        wal_info(wal)->last_index != 0)
        root_login_append(bi->args.self, wal);
    finding_remove(dir, DATA_PERMIT);
    finding_remove(dir, DATA_APPLICANT);
}

static void finish(struct birth *bi)
{
    if (peer_logs_had_log(bi->args.logs))
        own_log_end_member(bi->args.self, bi->args.members, "has lost its log");
    if (bi->timer != NULL)
        loop_timer_stop(bi->timer);
    if (disk_wal(bi->args.disk) == NULL)
        create_log(bi);
    complete_log(bi);
    bi->asking = false;
    bi->args.done(bi->args.user);
}

static const struct raftd_member *find_by_own_urls(const struct raftd_self *self,
                                                   const struct raftd_members *members)
{
    for (size_t i = 0; i < members->count; i++)
        if (!members->list[i].removed &&
            url_list_eq(&members->list[i].peer_urls, &self->advertise_urls))
            return &members->list[i];
    return NULL;
}

/* The IDs of that cluster may differ from those that the settings give. */
NORETURN static void end_beside_cluster(struct birth *bi, const struct raftd_members *members,
                                        const char *what)
{
    struct raftd_self *self = bi->args.self;
    const struct raftd_member *own = find_by_own_urls(self, members);

    if (own != NULL && raftd_members_find(members, self->member_id) == NULL)
        self->member_id = own->id;
    own_log_end_member(self, members, what);
}

NORETURN static void end_beside_later_incarnation(struct birth *bi,
                                                  const struct raftd_members *members)
{
    end_beside_cluster(bi, members, "has no data, but its cluster was restored or rescued");
}

/* The member at a listed host has another ID if its cluster had other settings. */
static uint64_t responder_at(const struct birth *bi, size_t place)
{
    return peers_responder(bi->args.peers, bi->args.first->list[place].id);
}

/* A member has no list until it has opened its keyspace, which can take minutes. */
static bool owes_list(const struct birth *bi, size_t place)
{
    uint64_t id = responder_at(bi, place);

    return id != bi->heard[place] && identity_peer_has_log(disk_identity(bi->args.disk), id);
}

static void note_list(struct birth *bi, uint64_t from)
{
    for (size_t i = 0; i < bi->args.first->count; i++)
        if (responder_at(bi, i) == from)
            bi->heard[i] = from;
}

static bool awaits_list(struct birth *bi)
{
    for (size_t i = 0; i < bi->args.first->count; i++) {
        if (!owes_list(bi, i))
            continue;
        if (log_pace_every(&bi->waiting, REMIND_MS, self_now_ms(bi->args.self), NULL))
            log_warn("not bootstrapping: %s has data, and has not said yet whether this member has "
                     "run before. It is still starting, or cannot dial this host's peer URL",
                     bi->args.first->list[i].name);
        if (self_now_ms(bi->args.self) >= bi->deadline_ms)
            daemon_blocked(bi->args.self->daemon);
        return true;
    }
    return false;
}

static bool has_asked_enough(struct birth *bi)
{
    bool is_over = bi->roll_call != NULL ? roll_call_is_over(bi->roll_call)
                                         : self_now_ms(bi->args.self) >= bi->deadline_ms;

    return is_over && !awaits_list(bi);
}

static void ask(void *user)
{
    struct birth *bi = user;
    CLEANUP(freep) char *urls = url_list_join(&bi->args.self->advertise_urls);

    if (bi->joins) {
        join_tick(bi->join);
    } else if (has_asked_enough(bi)) {
        if (identity_has_met_later_incarnation(disk_identity(bi->args.disk)))
            end_beside_later_incarnation(bi, bi->args.members);
        /* Claims about logs are made on new connections, and those so far came before our log. */
        for (size_t i = 0; i < bi->args.first->count; i++)
            peers_remove(bi->args.peers, bi->args.first->list[i].id);
        finish(bi);
        return;
    }
    for (size_t i = 0; i < bi->args.first->count; i++) {
        uint64_t id = bi->joins ? i + 1 : bi->args.first->list[i].id;
        struct buf *b;

        if (strcmp(bi->args.first->list[i].name, bi->args.self->name) == 0)
            continue;
        b = peers_begin(bi->args.peers, id, PEER_LANE_MAIN, PEER_MEMBERS_QUERY);
        if (b == NULL)
            continue;
        wire_put_str(b, urls);
        peers_end(bi->args.peers);
    }
}

static void dial_listed(struct birth *bi)
{
    struct raftd_self *self = bi->args.self;

    join_free(bi->join);
    bi->join = join_new(self, bi->args.peers, bi->args.first);
    for (size_t i = 0; i < bi->args.first->count; i++) {
        /* A joining member does not know the ids yet, and numbers its peers meanwhile. */
        uint64_t id = bi->joins ? i + 1 : bi->args.first->list[i].id;

        if (strcmp(bi->args.first->list[i].name, self->name) != 0)
            peers_set(bi->args.peers, id, &bi->args.first->list[i].urls);
    }
}

static void on_application_done(void *user, uint64_t sponsor)
{
    struct birth *bi = user;

    applicant_free(TAKE(bi->applicant));
    bi->joins = sponsor != 0;
    bi->sponsor = sponsor;
    finish(bi);
}

struct applicant *birth_applicant(const struct birth *bi)
{
    return bi->applicant;
}

void birth_start(struct birth *bi)
{
    struct raftd_self *self = bi->args.self;

    if (disk_wal(bi->args.disk) == NULL && self->conf->auto_membership) {
        bi->applicant = applicant_start(&(struct applicant_args){
            .self = self,
            .disk = bi->args.disk,
            .peers = bi->args.peers,
            .wanted = bi->args.wanted,
            .first = bi->args.first,
            .done = on_application_done,
            .user = bi,
        });
        return;
    }
    if (disk_wal(bi->args.disk) != NULL || (bi->args.first->count == 1 && !bi->joins)) {
        finish(bi);
        return;
    }
    bi->asking = true;
    bi->deadline_ms = self_now_ms(self) + self_scaled_ms(self, ASK_NEW_MS);
    if (!bi->joins &&
        (self->conf->list_from_block || roll_call_has_met_cluster(disk_member_dir(bi->args.disk))))
        bi->roll_call =
            roll_call_new(self, bi->args.peers, bi->args.first, disk_member_dir(bi->args.disk));
    dial_listed(bi);
    bi->timer = loop_timer_new(self->loop, "raftd_boot", ask, bi);
    loop_timer_start(bi->timer, 10, ASK_RETRY_MS);
}

/* ---- answers ---- */

static void join_existing(struct birth *bi, uint64_t cluster_id,
                          const struct raftd_members *members)
{
    struct raftd_self *self = bi->args.self;
    size_t asked = bi->args.first->count;

    if (!join_on_members(bi->join, members))
        return;
    for (size_t i = 0; i < asked; i++)
        peers_remove(bi->args.peers, i + 1);
    self->cluster_id = cluster_id;
    self->member_id = boot_cluster_find(bi->args.first, self->name)->id;
    /* A member with published client URLs has run before. */
    if (raftd_members_find(members, self->member_id)->client_urls[0] != '\0')
        own_log_end_member(self, members, "has lost its log");
    for (size_t i = 0; i < members->count; i++)
        if (members->list[i].removed)
            identity_note_removed(disk_identity(bi->args.disk), bi->sponsor, members->list[i].id);
    finish(bi);
}

static void others_answered(struct birth *bi, uint64_t from)
{
    bool all = true;

    for (size_t i = 0; i < bi->args.first->count; i++) {
        struct boot_member *m = &bi->args.first->list[i];

        if (m->id == from)
            peers_remove(bi->args.peers, from); /* It is dialled again after the birth. */
        else if (m->id != bi->args.self->member_id && peers_has(bi->args.peers, m->id))
            all = false;
    }
    if (all)
        finish(bi);
}

/* Whether `member add` has made a place for this host that no process has taken yet. */
static bool was_added(const struct raftd_self *self, const struct raftd_members *members)
{
    for (size_t i = 0; i < members->count; i++) {
        const struct raftd_member *m = &members->list[i];

        if (!m->removed && m->id != self->member_id && *m->name == '\0' &&
            url_list_eq(&m->peer_urls, &self->advertise_urls))
            return true;
    }
    return false;
}

/* Members get their names from a restore or with a quorum. Without either there is no data, and one
 * host with a mistyped list must not keep the others from their bootstrap. */
static bool may_have_data(const struct raftd_members *members)
{
    for (size_t i = 0; i < members->count; i++)
        if (*members->list[i].name != '\0')
            return true;
    return false;
}

static void join_instead(struct birth *bi, uint64_t cluster_id)
{
    struct raftd_self *self = bi->args.self;

    log_warn("a listed host is a member of cluster %016" PRIx64 ", so this host joins that one "
             "instead of bootstrapping another. That works only after `member add`. If you want a "
             "new cluster, stop that host or take it off the list",
             cluster_id);
    roll_call_note_cluster(disk_member_dir(bi->args.disk));
    roll_call_free(TAKE(bi->roll_call));
    for (size_t i = 0; i < bi->args.first->count; i++) {
        peers_remove(bi->args.peers, bi->args.first->list[i].id);
        bi->args.first->list[i].id = 0;
    }
    bi->joins = true;
    self->cluster_id = self->member_id = 0;
    peers_set_identity(bi->args.peers, 0, 0);
    dial_listed(bi);
}

static void hear_new_cluster(struct birth *bi, uint64_t from, uint64_t cluster_id,
                             const struct raftd_members *members)
{
    struct raftd_self *self = bi->args.self;
    const struct raftd_member *own = raftd_members_find(members, self->member_id);
    const struct raftd_member *here = find_by_own_urls(self, members);
    uint64_t untold;

    if (cluster_id == 0 && identity_peer_has_log(disk_identity(bi->args.disk), from))
        return;
    note_list(bi, from);
    if (bi->roll_call != NULL && was_added(self, members)) {
        join_instead(bi, cluster_id);
        return;
    }
    /* A replaced host needs no log to become a spare, so it may come back with a new disk. */
    if (cluster_id == self->cluster_id && own != NULL && own->removed &&
        self->conf->replace_after_ns != 0 && replacement_has_successor(members, own->id))
        membership_end_removed(bi->args.membership, members);
    if (cluster_id == self->cluster_id && own != NULL && own->client_urls[0] != '\0')
        own_log_end_member(self, members, "has already been bootstrapped and has lost its log");
    /* The others keep their notes on a removed member for a moment. */
    if (cluster_id == self->cluster_id && peer_logs_had_log(bi->args.logs) &&
        (own == NULL || !own->removed))
        own_log_end_member(self, members, "has lost its log");
    if (cluster_id != 0 && identity_incarnation_of(disk_identity(bi->args.disk), from) != 0)
        end_beside_later_incarnation(bi, members);
    if (cluster_id == self->cluster_id && own != NULL && own->removed)
        own_log_end_member(self, members, "was removed from its cluster and has no log");
    if (bi->roll_call != NULL && cluster_id != 0 && cluster_id != self->cluster_id) {
        join_instead(bi, cluster_id);
        return;
    }
    if (here != NULL && here->client_urls[0] != '\0')
        end_beside_cluster(bi, members, "has run at this host's peer URLs, but has lost its log");
    if (cluster_id != 0 && cluster_id != self->cluster_id && may_have_data(members)) {
        join_instead(bi, cluster_id);
        return;
    }
    /* A member of another cluster sends no list either until it has loaded its own. */
    if (bi->roll_call != NULL && cluster_id == 0 &&
        peers_cluster_of(bi->args.peers, from) != self->cluster_id)
        return;
    if (cluster_id != 0 && cluster_id != self->cluster_id &&
        log_pace_allows(&bi->other_cluster, self_now_ms(self), &untold))
        log_warn("member %016" PRIx64 " belongs to cluster %016" PRIx64 ", not to %016" PRIx64 ": "
                 "it was bootstrapped with a different --initial-cluster or "
                 "--initial-cluster-token, or has the data directory of another cluster",
                 from, cluster_id, self->cluster_id);
    others_answered(bi, from);
}

int birth_on_members(struct birth *bi, uint64_t from, struct bytes body)
{
    CLEANUP(raftd_members_fini) struct raftd_members members = {0};
    struct peer_members m;

    if (peer_members_decode(body, &m) != 0 || raftd_members_load(&members, m.members) != 0)
        return -EBADMSG;
    if (bi->applicant != NULL) {
        applicant_on_members(bi->applicant, from, m.cluster_id, &members);
    } else if (!bi->asking) {
        const struct raftd_member *own = raftd_members_find(&members, bi->args.self->member_id);

        if (m.cluster_id != bi->args.self->cluster_id || own == NULL || !own->removed ||
            identity_is_forcing(disk_identity(bi->args.disk)))
            return 0;
        /* In one history, this member's removal comes after all that it has applied. */
        if (raftd_members_has_further_removal(bi->args.members, &members))
            return 0;
        notices_hear(bi->args.notices, from, m.members);
    } else if (!bi->joins) {
        hear_new_cluster(bi, from, m.cluster_id, &members);
    } else if (m.cluster_id != 0 && members.count != 0) {
        bi->sponsor = from;
        join_existing(bi, m.cluster_id, &members);
    }
    return 0;
}
