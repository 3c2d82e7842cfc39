/* Proposes the member's attributes until the member table shows them. */
#include "config.h"

#include "raftd/upkeep/publisher.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/cluster_version.h"
#include "lib/proto/entry.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/datadir/member_files.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/members/mismatch.h"
#include "raftd/members/naming.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/requests/changes.h"
#include "raftd/requests/proposer.h"
#include "raftd/requests/reads.h"
#include "raftd/self.h"
#include "raftd/upkeep/comparison.h"

struct publisher {
    struct publisher_args args;
    uint64_t publish_at_ms; /* of the next attempt; 0: now; UINT64_MAX: published */
    bool etcd_version_proposed;
    raft_term version_term; /* in which this member has proposed the cluster version */
    bool ready_told;
    uint64_t start_index;
    bool is_caught_up; /* with what the cluster had committed when this process started */
    bool is_claiming;  /* members/naming.h */
    bool change_waits;
    struct member_self recorded; /* what this process has last written */
    char *recorded_peers;
    struct recording *recording; /* NULL: no write is in flight */
};

/* member/self and member/peers are synced by a worker, so that a slow disk delays no heartbeat. */
struct recording {
    struct publisher *publisher; /* NULL: it is gone */
    char *dir, *peers;
    struct member_self self;
    int self_result, peers_result;
};

struct publisher *publisher_new(const struct publisher_args *args)
{
    struct publisher *p = xcalloc(1, sizeof(*p));

    p->args = *args;
    return p;
}

void publisher_free(struct publisher *p)
{
    if (p == NULL)
        return;
    if (p->recording != NULL)
        p->recording->publisher = NULL;
    free(p->recorded_peers);
    free(p);
}

/* This and the next return whether the record has changed. */
static bool note_peers(struct publisher *p)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};
    CLEANUP(freep) char *text = NULL;

    for (size_t i = 0; i < p->args.members->count; i++) {
        const struct raftd_member *m = &p->args.members->list[i];

        if (!m->removed && m->peer_urls.count != 0)
            url_list_add(&urls, bytes_str(m->peer_urls.items[0]));
    }
    text = url_list_join(&urls);
    if (p->recorded_peers != NULL && strcmp(p->recorded_peers, text) == 0)
        return false;
    free(p->recorded_peers);
    p->recorded_peers = TAKE(text);
    return true;
}

static bool note_self(struct publisher *p, const struct raftd_member *own)
{
    const struct raftd_self *self = p->args.self;
    bool has_peers = raftd_members_count_others(p->args.members, own->id) != 0;

    if (own->peer_urls.count == 0 || (strcmp(p->recorded.peer_url, own->peer_urls.items[0]) == 0 &&
                                      p->recorded.has_peers == has_peers))
        return false;
    snprintf(p->recorded.name, sizeof(p->recorded.name), "%s", self->name);
    snprintf(p->recorded.peer_url, sizeof(p->recorded.peer_url), "%s", own->peer_urls.items[0]);
    snprintf(p->recorded.configured_urls, sizeof(p->recorded.configured_urls), "%s",
             self->conf->initial_advertise_peer_urls);
    p->recorded.has_peers = has_peers;
    if (p->ready_told && (mismatch_of(self, p->args.members) & MISMATCH_PEER_URL))
        mismatch_log(self, p->args.members);
    return true;
}

static void record_run(void *arg)
{
    struct recording *r = arg;

    if (r->self.peer_url[0] != '\0')
        r->self_result = member_self_write(r->dir, &r->self);
    r->peers_result = member_peers_write(r->dir, r->peers);
}

static void record_done(void *arg)
{
    struct recording *r = arg;

    if (r->self_result < 0)
        log_warn("cannot write %s/" DATA_SELF ": %s", r->dir, strerror(-r->self_result));
    if (r->peers_result < 0)
        log_warn("cannot write %s/" DATA_PEERS ": %s", r->dir, strerror(-r->peers_result));
    if (r->publisher != NULL) {
        r->publisher->recording = NULL;
        publisher_run(r->publisher);
    }
    free(r->dir);
    free(r->peers);
    free(r);
}

/* Returns whether the member may go on. Only one with a cluster block needs the files to start again. */
static bool record(struct publisher *p, const struct raftd_member *own)
{
    bool has_block = p->args.self->conf->list_from_block, self_changed;

    if (p->recording != NULL)
        return !has_block;
    self_changed = has_block && note_self(p, own);
    if (!note_peers(p) && !self_changed)
        return true;
    p->recording = xmalloc(sizeof(*p->recording));
    *p->recording =
        (struct recording){.publisher = p,
                           .dir = xasprintf("%s/" DATA_MEMBER, p->args.self->conf->data_dir),
                           .peers = xstrdup(p->recorded_peers),
                           .self = p->recorded};
    loop_submit(p->args.self->loop,
                &(struct loop_job){.run = record_run, .done = record_done, .arg = p->recording});
    return !has_block;
}

void publisher_check_ready(struct publisher *p)
{
    if (p->is_caught_up || raft_leader(consensus_raft(p->args.consensus)) == 0)
        return;
    /* The local commit index would not do: a leader reports no more than a follower has. */
    p->start_index = reads_start_index(p->args.reads);
    p->is_caught_up = p->start_index != 0 && feed_applied_index(p->args.feed) >= p->start_index;
    if (p->is_caught_up)
        publisher_run(p);
}

uint64_t publisher_start_index(const struct publisher *p)
{
    return p->start_index;
}

/* A managed cluster changes the setting by itself, a packaged host records its bootstrap, and a
 * discovery token serves only one. */
static void warn_of_second_bootstrap(const struct publisher *p)
{
    const struct raftd_conf *conf = p->args.self->conf;
    CLEANUP(freep) char *token = finding_read(conf->data_dir, DATA_DISCOVERY);

    if (strcmp(conf->initial_cluster_state, "new") == 0 && *conf->tls.trust_dir == '\0' &&
        !conf->auto_membership && !conf->records_bootstrap && token == NULL &&
        raftd_members_count_others(p->args.members, p->args.self->member_id) != 0)
        log_warn("the cluster is bootstrapped, so set initial-cluster-state to existing on every "
                 "member; that needs no restart. With new, a majority of initial-cluster that "
                 "loses its data and reaches no other member starts a second, empty cluster");
}

static void note_published(struct publisher *p, const char *name)
{
    const struct raftd_self *self = p->args.self;

    if (p->publish_at_ms == UINT64_MAX || comparison_is_awaited(p->args.comparison))
        return;
    p->publish_at_ms = UINT64_MAX;
    p->is_claiming = false;
    log_info("published name %s and client URLs %s to cluster %016" PRIx64, name,
             self->conf->advertise_client_urls, self->cluster_id);
    if (strcmp(name, self->name) != 0)
        log_warn("another member is named %s, so this one is listed as %s; give it a name of its "
                 "own with the setting \"name\"",
                 self->name, name);
    if (p->ready_told)
        return;
    p->ready_told = true;
    log_info("published local member to cluster through raft; caught up to index %" PRIu64,
             p->start_index);
    mismatch_log(self, p->args.members);
    warn_of_second_bootstrap(p);
    daemon_ready(self->daemon);
}

/* Requests wait for the name, so a lost proposal is repeated well before they time out. */
static void propose_attributes(struct publisher *p, const char *name)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct proto_member self = {.id = p->args.self->member_id,
                                .name = bytes_str(name),
                                .client_urls =
                                    bytes_str(p->args.self->conf->advertise_client_urls)};

    if (p->publish_at_ms != UINT64_MAX && self_now_ms(p->args.self) < p->publish_at_ms)
        return;
    p->publish_at_ms = 0;
    proto_member_encode(&b, &self);
    if (proposer_propose_own(p->args.proposer, PROTO_KIND_MEMBER_ATTR, buf_bytes(&b)) == 0)
        p->publish_at_ms = self_now_ms(p->args.self) + p->args.self->conf->election_ms;
}

/* Whether the member is listed as it was last configured. If not, `member update` has decided. */
static bool is_listed_as_before(const struct publisher *p, const struct raftd_member *own)
{
    CLEANUP(freep) char *dir = xasprintf("%s/" DATA_MEMBER, p->args.self->conf->data_dir);
    CLEANUP(url_list_fini) struct url_list before = {0};
    struct member_self last;

    if (member_self_read(dir, &last) < 0)
        return false;
    url_list_split(bytes_str(last.configured_urls), &before);
    return url_list_eq(&own->peer_urls, &before);
}

static bool has_moved(const struct publisher *p, const struct raftd_member *own)
{
    const struct raftd_self *self = p->args.self;

    if (mismatch_of(self, p->args.members) & MISMATCH_DEFAULT_URL)
        return true;
    return self->conf->list_from_block && *self->conf->tls.trust_dir == '\0' &&
           raftd_members_count_others(p->args.members, own->id) == 0 &&
           !url_list_eq(&own->peer_urls, &self->advertise_urls) && is_listed_as_before(p, own);
}

/* The only member starts with any peer URL, but those that join later dial the listed one. Returns
 * true until that is corrected. The commands of a managed host do this themselves. */
static bool corrects_peer_urls(struct publisher *p, const struct raftd_member *own)
{
    const struct raftd_self *self = p->args.self;
    struct proto_conf_change change = {
        .op = PROTO_CONF_UPDATE,
        .member = {.id = own->id, .peer_urls = bytes_str(self->conf->initial_advertise_peer_urls)}};

    p->change_waits = !p->ready_told && has_moved(p, own);
    if (p->change_waits && changes_append_own(p->args.changes, &change))
        log_info("changing the peer URL of the only member to %s",
                 self->conf->initial_advertise_peer_urls);
    return p->change_waits;
}

bool publisher_change_waits(const struct publisher *p)
{
    return p->change_waits;
}

static void publish(struct publisher *p, const struct raftd_member *own)
{
    const struct raftd_self *self = p->args.self;
    CLEANUP(freep) char *name = naming_choose(p->args.members, own->id, self->name, p->is_claiming);

    if (!record(p, own))
        return;
    if (strcmp(own->name, name) != 0)
        p->is_claiming = true;
    if (strcmp(own->name, name) == 0 &&
        strcmp(own->client_urls, self->conf->advertise_client_urls) == 0)
        note_published(p, name);
    else
        propose_attributes(p, name);
}

/* Until then, an older entry may have a version or change the members. */
static bool leads_with_applied_entry(const struct publisher *p)
{
    struct raft *raft = consensus_raft(p->args.consensus);
    raft_term term;

    return consensus_is_leader(p->args.consensus) &&
           raft_log_term(raft, feed_applied_index(p->args.feed), &term) == 0 &&
           term == raft_get_term(raft);
}

static void propose_etcd_version(struct publisher *p)
{
    if (p->etcd_version_proposed || feed_saw_etcd_version(p->args.feed) ||
        !leads_with_applied_entry(p))
        return;
    p->etcd_version_proposed = proposer_propose_own(p->args.proposer, PROTO_KIND_ETCD_VERSION,
                                                    BYTES_LIT(ETCD_CLUSTER_VERSION)) == 0;
}

/* A member that is down supports nothing, because it may return with an earlier release. */
void publisher_raise_version(struct publisher *p)
{
    struct raft *raft = consensus_raft(p->args.consensus);
    uint8_t version = CLUSTER_VERSION_MAX;

    if (p->args.self->cluster_version >= version || !leads_with_applied_entry(p) ||
        p->version_term == raft_get_term(raft) || raft_conf_change_allowed(raft) != 0)
        return;
    for (size_t i = 0; i < p->args.members->count; i++) {
        const struct raftd_member *m = &p->args.members->list[i];

        if (!m->removed && m->id != p->args.self->member_id &&
            peers_version(p->args.peers, m->id) < version)
            return;
    }
    if (proposer_propose_own(p->args.proposer, PROTO_KIND_CLUSTER_VERSION, bytes_of(&version, 1)) ==
        0)
        p->version_term = raft_get_term(raft);
}

void publisher_run(struct publisher *p)
{
    struct raft *raft = consensus_raft(p->args.consensus);
    const struct raftd_self *self = p->args.self;
    const struct raftd_member *own = raftd_members_find(p->args.members, self->member_id);

    if (raft == NULL || raft_leader(raft) == 0 || self->stopping)
        return;
    publisher_raise_version(p);
    /* An older member table may show a name as taken that is free, or this member's own. */
    if (own != NULL && p->is_caught_up && !corrects_peer_urls(p, own))
        publish(p, own);
    propose_etcd_version(p);
}
