/* Words the commands that replace or restore this member; see lib/util/cluster/advice.h for the rules. */
#include "raftd/advice.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/datadir/layout.h"
#include "lib/util/cluster/advice.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/process/pod.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/table.h"
#include "raftd/self.h"

/* All other voters, because some may be down. */
static char *endpoints_of_others(const struct raftd_self *self, const struct raftd_members *members)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    CLEANUP(freep) char *list = NULL;

    for (size_t i = 0; members != NULL && i < members->count; i++) {
        const struct raftd_member *m = &members->list[i];

        if (m->id != self->member_id && !m->removed && !m->is_learner && *m->client_urls != '\0')
            buf_appendf(&b, "%s%s", b.len != 0 ? "," : "", m->client_urls);
    }
    if (b.len == 0)
        return xstrdup("URL_OF_ANOTHER_MEMBER");
    list = xstrndup((const char *)b.data, b.len);
    return advice_word(list);
}

static char *peer_urls(const struct raftd_self *self)
{
    CLEANUP(freep) char *urls = url_list_join(&self->advertise_urls);

    return advice_word(urls);
}

/* The files move first: a second voter that is added and cannot start costs the quorum. */
static char *join_steps(const struct raftd_self *self, const struct raftd_members *members)
{
    const struct raftd_member *own =
        members != NULL ? raftd_members_find(members, self->member_id) : NULL;
    CLEANUP(freep) char *aside = advice_set_aside(self->conf->data_dir, self->conf->wal_dir);
    CLEANUP(freep) char *endpoints = endpoints_of_others(self, members);
    CLEANUP(freep) char *name = advice_word(self->name);
    CLEANUP(freep) char *urls = peer_urls(self);

    return xasprintf("`%s` and `conclavectl --endpoints=%s member add %s --peer-urls=%s%s` (with "
                     "your TLS and user flags), then start it with the settings that member add "
                     "prints",
                     aside, endpoints, name, urls,
                     own != NULL && own->is_learner ? " --learner" : "");
}

/* The cluster of a managed host refuses `member add` from outside. */
static bool is_managed(const struct raftd_self *self)
{
    return *self->conf->tls.trust_dir != '\0';
}

static char *managed_steps(const struct raftd_self *self)
{
    CLEANUP(freep) char *name = advice_word(self->name);

    return xasprintf("To join again as a new member, get a token from `conclave token create` on "
                     "another member, and run `conclave join --replace %s` here",
                     name);
}

/* An empty member is added by the leader, in place of its former self. */
static char *automatic_steps(const struct raftd_self *self)
{
    CLEANUP(freep) char *aside = advice_set_aside(self->conf->data_dir, self->conf->wal_dir);

    if (in_pod())
        return xstrdup(
            "To replace this member, run " POD_REPLACE
            ", after copying the volume if it may have the last copy of some writes. It joins again once the others have a quorum");
    return xasprintf(
        "To replace this member, stop it, run `%s` and start it again. It joins again once the others have a quorum",
        aside);
}

char *raftd_advice_join(const struct raftd_self *self, const struct raftd_members *members)
{
    CLEANUP(freep) char *steps = NULL;

    if (is_managed(self))
        return managed_steps(self);
    if (self->conf->auto_membership)
        return automatic_steps(self);
    steps = join_steps(self, members);
    return xasprintf("To join as a new member, run %s", steps);
}

char *raftd_advice_replace(const struct raftd_self *self, const struct raftd_members *members)
{
    const struct raftd_member *own = raftd_members_find(members, self->member_id);
    CLEANUP(freep) char *endpoints = endpoints_of_others(self, members);
    CLEANUP(freep) char *urls = url_list_join(&self->advertise_urls);
    CLEANUP(freep) char *steps = NULL;

    if (is_managed(self))
        return managed_steps(self);
    if (self->conf->auto_membership)
        return automatic_steps(self);
    if (own == NULL || !own->removed) {
        steps = join_steps(self, members);
        return xasprintf(
            "To replace this member, stop it and run `conclavectl --endpoints=%s "
            "member remove %" PRIx64 "`, %s. If the others cannot form a quorum without "
            "it, restart the one with the newest data with --force-new-cluster instead "
            "of the removal",
            endpoints, self->member_id, steps);
    }
    if (raftd_members_urls_are_free(members, bytes_str(urls)))
        return raftd_advice_join(self, members);
    steps = advice_set_aside(self->conf->data_dir, self->conf->wal_dir);
    return xasprintf(
        "A new member has been added at its peer URLs. To start that one here, run `%s` "
        "and start with the settings that member add printed",
        steps);
}

/* As in etcd, the list follows from any other name than "default". */
static char *own_cluster_flag(const struct raftd_self *self)
{
    CLEANUP(buf_fini) struct buf flag = BUF_INIT;
    CLEANUP(freep) char *word = NULL;

    if (strcmp(self->name, "default") != 0)
        return xstrdup("");
    url_list_put_member(&flag, self->name, &self->advertise_urls);
    buf_append_u8(&flag, '\0');
    word = advice_word((const char *)flag.data);
    return xasprintf(" --initial-cluster=%s", word);
}

/* The empty --config-file keeps out the package's file, which may be another member's and may list
 * members that are gone. */
char *raftd_advice_restore(const struct raftd_self *self)
{
    bool has_wal_dir = *self->conf->wal_dir != '\0';
    CLEANUP(freep) char *data = advice_path(self->conf->data_dir);
    CLEANUP(freep) char *wal = advice_path(self->conf->wal_dir);
    CLEANUP(freep) char *name = advice_word(self->name);
    CLEANUP(freep) char *urls = peer_urls(self);
    CLEANUP(freep) char *cluster = own_cluster_flag(self);

    if (is_managed(self))
        return xstrdup("conclave restore FILE");
    if (in_pod())
        return xstrdup("helm install NEW_RELEASE CHART --set restore.location=LOCATION");
    return xasprintf("conclave restore FILE --config-file= --name=%s --data-dir=%s%s%s "
                     "--initial-advertise-peer-urls=%s%s",
                     name, data, has_wal_dir ? " --wal-dir=" : "", has_wal_dir ? wal : "", urls,
                     cluster);
}

char *raftd_advice_quorum(void)
{
    return xasprintf(
        "The leader adds it, if it lists this member too, and has auto-membership but not "
        "force-new-cluster. That needs a quorum, so start the members that have data, also those "
        "that were just taken off the list. If a majority has lost its data for good, %s",
        host_or_pod(
            "see conclave rescue --help. Without systemd's unit, restart the member with the "
            "newest data with --force-new-cluster, and then without it",
            "run " POD_RESCUE " for the member with the newest data"));
}

char *raftd_advice_bootstrap(bool are_all_empty)
{
    return xasprintf(
        "%s. If the data is lost for good, or this is a new cluster, %s",
        are_all_empty ? "If the cluster's data is on other disks, put those back"
                      : "Start the members that have data",
        host_or_pod("set bootstrap-until to a time in the near future, and bootstrap-snapshot to "
                    "begin with a backup",
                    "restore a backup or allow a new bootstrap, as docs/kubernetes.md describes"));
}
