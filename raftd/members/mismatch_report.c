/* Tells the operator what mismatch_find has found for this member, and the remedy. */
#include "raftd/members/mismatch.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/util/cluster/advice.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/table.h"
#include "raftd/self.h"

static unsigned int compare(const struct raftd_self *self, const struct raftd_members *members,
                            bool is_unused)
{
    unsigned int found;

    if (*self->conf->tls.trust_dir != '\0')
        return 0;
    found = mismatch_find(&(struct mismatch_args){.members = members,
                                                  .member_id = self->member_id,
                                                  .name = self->name,
                                                  .initial_cluster = self->conf->initial_cluster,
                                                  .advertised = &self->advertise_urls,
                                                  .is_unused = is_unused});
    if (self->conf->auto_membership)
        found &= ~(unsigned int)(MISMATCH_LONGER | MISMATCH_OUTDATED);
    return found;
}

unsigned int mismatch_of(const struct raftd_self *self, const struct raftd_members *members)
{
    return compare(self, members, false);
}

static void log_peer_url(const struct raftd_self *self, const struct raftd_member *own)
{
    CLEANUP(freep) char *listed = url_list_join(&own->peer_urls);
    CLEANUP(freep) char *urls = advice_word(self->conf->initial_advertise_peer_urls);

    log_warn("the cluster lists this member at %s, and other members dial only that, but its "
             "settings say %s. To move it there, run `conclavectl member update %" PRIx64
             " --peer-urls=%s` against a member that has a quorum. Otherwise, or to regain the "
             "quorum first, change the settings back",
             listed, self->conf->initial_advertise_peer_urls, own->id, urls);
}

void mismatch_log(const struct raftd_self *self, const struct raftd_members *members)
{
    unsigned int found = mismatch_of(self, members);
    size_t count = raftd_members_count_others(members, 0);

    if (found & MISMATCH_PEER_URL)
        log_peer_url(self, raftd_members_find(members, self->member_id));
    if (found & MISMATCH_LONGER)
        log_warn("initial-cluster lists hosts that are not members: this cluster has %zu member%s, "
                 "and a longer list adds none. Add each new host with `member add` before you "
                 "start it, or take it off the list",
                 count, count == 1 ? "" : "s");
    if (found & MISMATCH_OUTDATED)
        log_info("initial-cluster differs from the member list in the data directory, which has "
                 "%zu member%s and is the one that counts",
                 count, count == 1 ? "" : "s");
}

void mismatch_check_start(const struct raftd_self *self, const struct raftd_members *members,
                          uint64_t term)
{
    const struct raftd_member *own = raftd_members_find(members, self->member_id);
    CLEANUP(freep) char *listed = NULL;

    if (self->conf->force_new_cluster ||
        !(compare(self, members, term <= 1) & MISMATCH_RESTORED_ALONE))
        return;
    listed = url_list_join(&own->peer_urls);
    daemon_fatal(self->daemon,
                 "%s was restored as a cluster with the only member %s=%s, but initial-cluster "
                 "lists several members, and each that is restored like this would serve a cluster "
                 "of its own. Restore the snapshot again on every host, into an empty directory "
                 "and with that member's --name, --initial-cluster and "
                 "--initial-advertise-peer-urls. If you want a cluster of one, list only this "
                 "member in its settings",
                 self->conf->data_dir, own->name, listed);
}
