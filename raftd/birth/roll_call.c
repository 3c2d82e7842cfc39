/* See roll_call.h. */
#include "raftd/birth/roll_call.h"

#include <stdlib.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/util/macros.h"
#include "lib/datadir/member_files.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/boot_cluster.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

enum {
    ABSENT_MS = 5000,   /* covers a member that is restarted together with the new hosts */
    RESPONSE_MS = 1500, /* for a host of the same cluster to say whether this member has run */
    REMIND_MS = 30000,
};

struct roll_call {
    const struct raftd_self *self;
    const struct peers *peers;
    const struct boot_cluster *first;
    uint64_t started_ms;
    uint64_t confirmed_ms[RAFT_MEMBERS_MAX]; /* by place in `first`; 0: not yet */
    bool needs_all;
    struct log_pace status_pace, log_pace;
};

struct roll_call *roll_call_new(const struct raftd_self *self, const struct peers *peers,
                                const struct boot_cluster *first, const char *member_dir)
{
    struct roll_call *rc = xmalloc(sizeof(*rc));

    *rc = (struct roll_call){.self = self,
                             .peers = peers,
                             .first = first,
                             .started_ms = self_now_ms(self),
                             .needs_all = roll_call_has_met_cluster(member_dir)};
    return rc;
}

void roll_call_free(struct roll_call *rc)
{
    free(rc);
}

void roll_call_note_cluster(const char *member_dir)
{
    int r = finding_write(member_dir, DATA_MET_CLUSTER,
                          "A listed host was a member of a running cluster.\n", true);

    if (r < 0)
        log_warn("cannot write %s/" DATA_MET_CLUSTER ": %s", member_dir, strerror(-r));
}

bool roll_call_has_met_cluster(const char *member_dir)
{
    return datadir_has(member_dir, DATA_MET_CLUSTER);
}

void roll_call_forget(const char *member_dir)
{
    finding_remove(member_dir, DATA_MET_CLUSTER);
}

/* Appends why a host that is there has not confirmed this cluster. */
static void put_obstacle(struct roll_call *rc, const struct boot_member *m, struct buf *out)
{
    const char *why;

    if (peers_cluster_of(rc->peers, m->id) != 0) {
        rc->needs_all = true;
        buf_appendf(out, "; %s has another cluster name or list of members", m->name);
    } else if (!peers_is_up(rc->peers, m->id) &&
               peers_get_failure(rc->peers, m->id, &why) == PEER_REJECTED) {
        buf_appendf(out, "; %s is running, but the connection fails (%s)", m->name, why);
    }
}

bool roll_call_is_over(struct roll_call *rc)
{
    CLEANUP(buf_fini) struct buf absent = BUF_INIT;
    CLEANUP(buf_fini) struct buf obstacles = BUF_INIT;
    CLEANUP(freep) char *text = NULL;
    uint64_t now_ms = self_now_ms(rc->self);
    bool expects_response = false,
         is_late = now_ms >= rc->started_ms + self_scaled_ms(rc->self, ABSENT_MS);

    for (size_t i = 0; i < rc->first->count; i++) {
        const struct boot_member *m = &rc->first->list[i];

        if (!peers_has(rc->peers, m->id))
            continue;
        if (rc->confirmed_ms[i] == 0 && peers_cluster_of(rc->peers, m->id) == rc->self->cluster_id)
            rc->confirmed_ms[i] = now_ms;
        if (rc->confirmed_ms[i] != 0) {
            expects_response = expects_response ||
                               now_ms < rc->confirmed_ms[i] + self_scaled_ms(rc->self, RESPONSE_MS);
            continue;
        }
        buf_appendf(&absent, "%s%s", absent.len != 0 ? ", " : "", m->name);
        put_obstacle(rc, m, &obstacles);
    }
    if (absent.len == 0 || expects_response)
        return !expects_response;
    if (rc->needs_all && obstacles.len == 0)
        buf_appendf(&obstacles, "; a listed host belonged to another cluster, so all must respond");
    buf_append(&absent, obstacles.data, obstacles.len);
    text = xstrndup((const char *)absent.data, absent.len);
    if (is_late && obstacles.len == 0) {
        log_warn("bootstrapping a new cluster without a response from %s. If that host has the "
                 "data of a cluster, stop this one: a longer list adds no member, but starts a "
                 "second, empty cluster",
                 text);
        return true;
    }
    if (log_pace_allows(&rc->status_pace, now_ms, NULL))
        daemon_status(rc->self->daemon, "no leader: waiting for %s", text);
    if (is_late && log_pace_every(&rc->log_pace, REMIND_MS, now_ms, NULL)) {
        log_warn("not bootstrapping: waiting for %s", text);
        daemon_blocked(rc->self->daemon);
    }
    return false;
}
