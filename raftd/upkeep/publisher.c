/* Proposes the member's attributes until the member table shows them. */
#include "config.h"

#include "raftd/upkeep/publisher.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/proto/entry.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/consensus/consensus.h"
#include "raftd/core/raft.h"
#include "raftd/keyspace/feed.h"
#include "raftd/members/table.h"
#include "raftd/requests/proposer.h"
#include "raftd/self.h"

struct publisher {
    struct publisher_args args;
    uint64_t publish_at_ms; /* of the next attempt; 0: now; UINT64_MAX: published */
    bool cluster_version_proposed;
    bool ready_told;
};

struct publisher *publisher_new(const struct publisher_args *args)
{
    struct publisher *p = xcalloc(1, sizeof(*p));

    p->args = *args;
    return p;
}

void publisher_free(struct publisher *p)
{
    free(p);
}

void publisher_check_ready(struct publisher *p)
{
    if (p->ready_told || p->publish_at_ms != UINT64_MAX ||
        raft_leader(consensus_raft(p->args.consensus)) == 0)
        return;
    p->ready_told = true;
    daemon_ready(p->args.self->daemon);
}

static bool is_published(const struct publisher *p)
{
    const struct raftd_member *self = raftd_members_find(p->args.members, p->args.self->member_id);

    return self != NULL && strcmp(self->name, p->args.self->name) == 0 &&
           strcmp(self->client_urls, p->args.self->conf->advertise_client_urls) == 0;
}

/* Requests wait for the name, so a lost proposal is repeated well before they time out. */
static void propose_attributes(struct publisher *p)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct proto_member self = {.id = p->args.self->member_id,
                                .name = bytes_str(p->args.self->name),
                                .client_urls =
                                    bytes_str(p->args.self->conf->advertise_client_urls)};

    if (self_now_ms(p->args.self) < p->publish_at_ms)
        return;
    proto_member_encode(&b, &self);
    if (proposer_propose_own(p->args.proposer, PROTO_KIND_MEMBER_ATTR, buf_bytes(&b)) == 0)
        p->publish_at_ms = self_now_ms(p->args.self) + p->args.self->conf->election_ms;
}

/* The leader first executes an entry of its own term, because an older entry may have the
 * version. */
static void propose_cluster_version(struct publisher *p)
{
    struct raft *raft = consensus_raft(p->args.consensus);
    raft_term term;

    if (p->cluster_version_proposed || feed_saw_cluster_version(p->args.feed) ||
        !consensus_is_leader(p->args.consensus) ||
        raft_log_term(raft, feed_applied_index(p->args.feed), &term) != 0 ||
        term != raft_get_term(raft))
        return;
    p->cluster_version_proposed = proposer_propose_own(p->args.proposer, PROTO_KIND_CLUSTER_VERSION,
                                                       BYTES_LIT(ETCD_CLUSTER_VERSION)) == 0;
}

void publisher_run(struct publisher *p)
{
    struct raft *raft = consensus_raft(p->args.consensus);
    const struct raftd_self *self = p->args.self;

    if (raft == NULL || raft_leader(raft) == 0 || self->stopping)
        return;
    if (is_published(p)) {
        if (p->publish_at_ms != UINT64_MAX)
            log_info("published name %s and client URLs %s to cluster %016" PRIx64, self->name,
                     self->conf->advertise_client_urls, self->cluster_id);
        p->publish_at_ms = UINT64_MAX;
        publisher_check_ready(p);
    } else if (raftd_members_find(p->args.members, self->member_id) != NULL) {
        if (p->publish_at_ms == UINT64_MAX)
            p->publish_at_ms = 0;
        propose_attributes(p);
    }
    propose_cluster_version(p);
}
