/*
 * Decides which cluster the proxy serves. It applies the rules of pin.h to what the endpoints
 * report, and logs the endpoints that belong to another cluster.
 */
#include "proxyd/upstream/members.h"
#include "proxyd/upstream/members_internal.h"

#include <inttypes.h>
#include <string.h>

#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/util/cluster/advice.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/macros.h"
#include "lib/util/process/pod.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/member_hosts.h"
#include "proxyd/upstream/peer_poll.h"
#include "proxyd/upstream/pool.h"

enum {
    OUTAGE_TICKS = 6, /* at least OUTAGE_NS */
};

bool members_is_managed(const struct members *m)
{
    return server_conf_is_managed(&m->p->conf->server);
}

bool members_has_leader(const struct endpoint *e)
{
    return !e->is_wiped &&
           !pin_is_second_bootstrap(e->args.pin, e->identity.cluster_id,
                                    &e->identity.incarnation) &&
           (e->fitness == FITNESS_UNKNOWN || e->fitness >= FITNESS_LOW_ON_SPACE);
}

void members_begin_epoch(struct members *m, uint64_t revision)
{
    m->pin.epoch++;
    m->pin.revision = revision;
    m->p->revision_seen = 0;
    FOR_EACH_ENDPOINT(e, m)
        pool_abort_repeatable(e->pool); /* streams that were resumed before this was known */
    if (m->on_epoch != NULL)
        m->on_epoch(m->change_user);
}

static void leave_former_members(struct members *m)
{
    for (size_t i = 0; i < ENDPOINTS_MAX; i++)
        if (m->endpoints[i] != NULL)
            pool_abort_all(m->endpoints[i]->pool);
    m->member_count = 0;
    m->led_tick = m->tick_count;
    members_begin_epoch(m, 0);
    if (m->poll != NULL)
        peer_poll_soon(m->poll);
}

/* `why` is for the log; NULL: a rule of pin.h has decided. */
void members_pin_cluster(struct members *m, uint64_t cluster_id, const char *why)
{
    uint64_t former = m->pin.cluster_id;

    /* Every restore of a managed cluster has a new ID, so a former one has outdated data. */
    if (former != 0 && members_is_managed(m)) {
        pin_leave_cluster(&m->pin);
        m->cache.list.left_clusters = m->pin.left_clusters;
    }
    m->pin.cluster_id = cluster_id;
    m->pin.incarnation = (struct incarnation){0};
    list_cache_update(&m->cache, cluster_id, NULL, NULL);
    if (former == 0) {
        log_info("serving cluster %" PRIx64, cluster_id);
    } else if (why != NULL) {
        log_warn("following a restore, or returning from one: leaving cluster %" PRIx64
                 " for cluster %" PRIx64 ": %s",
                 former, cluster_id, why);
        leave_former_members(m);
    } else {
        log_warn("following a restore: %s of the members of cluster %" PRIx64
                 " now belongs to cluster %" PRIx64,
                 members_is_managed(m) ? "at least one" : "a majority", former, cluster_id);
        leave_former_members(m);
    }
    FOR_EACH_ENDPOINT(e, m)
        pin_note_revision(&m->pin, &e->identity);
}

static void pin_incarnation(struct members *m, struct incarnation incarnation, const char *why)
{
    struct incarnation former = m->pin.incarnation;

    m->pin.incarnation = incarnation;
    if (!former.is_known || former.number != incarnation.number)
        m->pin.left = former.number;
    marks_add(&m->pin.left_marks, &former.marks);
    list_cache_set_incarnation(&m->cache, &m->pin);
    if (former.is_known && why != NULL) {
        log_warn(
            "following a restore or a forced start, or returning from one: leaving incarnation %" PRIx64
            " for incarnation %" PRIx64 ": %s",
            former.number, incarnation.number, why);
        leave_former_members(m);
    } else if (former.is_known) {
        log_warn("following a restore or a forced start: incarnation %" PRIx64
                 " of the cluster has no leader, so this proxy now serves incarnation %" PRIx64,
                 former.number, incarnation.number);
        leave_former_members(m);
    }
    FOR_EACH_ENDPOINT(e, m) {
        e->is_logged_as_foreign = e->is_logged_as_foreign && !pin_admits(&m->pin, &e->identity);
        pin_note_revision(&m->pin, &e->identity);
    }
}

bool members_is_led(const struct members *m)
{
    FOR_EACH_ENDPOINT(e, m)
        if (endpoint_is_usable(e) && members_has_leader(e))
            return true;
    return false;
}

bool members_is_outage(const struct members *m)
{
    return !members_is_led(m) && m->tick_count - m->led_tick >= OUTAGE_TICKS;
}

/* During a split, an outage is no sign that the other side has succeeded this one. */
bool members_must_stay(const struct members *m)
{
    return members_is_managed(m) && member_hosts_are_split(m->p->conf);
}

/* The member on this proxy's host, if it is connected and reports its incarnation. */
const struct endpoint *members_own_member(const struct members *m)
{
    FOR_EACH_ENDPOINT(e, m)
        if (m->own_address != NULL && e->is_up && e->identity.incarnation.is_known &&
            host_same_address(e->url.host, m->own_address))
            return e;
    return NULL;
}

/* Overrules pin.h, whose rules have to guess where the host knows. */
void members_follow_host(struct members *m, uint64_t cluster_id, struct incarnation incarnation,
                         bool is_own)
{
    const char *why = is_own ? "this host's member is in that one"
                             : "the members that this host knows have a leader in that one";

    if (cluster_id != m->pin.cluster_id)
        members_pin_cluster(m, cluster_id, why);
    if (!m->pin.incarnation.is_known || incarnations_differ(incarnation, m->pin.incarnation))
        pin_incarnation(m, incarnation, why);
}

static bool serves_without_marks(const struct endpoint *e)
{
    return endpoint_is_usable(e) && e->checked >= FITNESS_LOW_ON_SPACE &&
           !marks_are_known(&e->identity.incarnation.marks);
}

static bool all_serve_without_marks(const struct members *m)
{
    FOR_EACH_ENDPOINT(e, m)
        if (!e->is_loop && !serves_without_marks(e))
            return false;
    return members_is_led(m);
}

/* A cluster gets its marks with its first leader. One that has returned to etcd gets others in its
 * next migration. */
void members_learn_marks(struct members *m)
{
    if (marks_are_known(&m->pin.incarnation.marks) && all_serve_without_marks(m)) {
        log_info("no member reports the cluster's marks any more; they are no longer pinned");
        m->pin.incarnation.marks = (struct marks){0};
        list_cache_set_incarnation(&m->cache, &m->pin);
    }
    FOR_EACH_ENDPOINT(e, m)
        if (endpoint_is_usable(e) && pin_note_marks(&m->pin, &e->identity))
            list_cache_set_incarnation(&m->cache, &m->pin);
}

/* The proxy's list can be older than its host's. The rescue of a member that has left, or that a standby
 * has replaced, has outdated data. */
static bool is_rescued_former_member(const struct members *m, const struct endpoint *e)
{
    return members_is_managed(m) && m->pin.incarnation.is_known &&
           !pin_admits(&m->pin, &e->identity) && member_hosts_lack(m->p->conf, e->url.host);
}

static struct pin_ballot make_ballot(const struct members *m, struct pin_vote *votes)
{
    struct pin_ballot ballot = {.votes = votes,
                                .is_complete = true,
                                .is_outage = members_is_outage(m) && !members_must_stay(m),
                                .is_managed = members_is_managed(m)};

    FOR_EACH_ENDPOINT(e, m) {
        ballot.endpoint_count += !e->is_loop;
        /* Until an outage, the pinned cluster may still be behind the same URL. */
        if (m->pin.incarnation.is_known && !members_is_outage(m) && endpoint_is_shared(e))
            ballot.endpoint_count++;
        if (e->is_up && !is_rescued_former_member(m, e))
            votes[ballot.vote_count++] = (struct pin_vote){.cluster_id = e->identity.cluster_id,
                                                           .member_id = e->identity.member_id,
                                                           .first_revision = e->first_revision,
                                                           .has_leader = members_has_leader(e),
                                                           .incarnation = e->identity.incarnation};
        else if (e->error == NULL && m->tick_count - m->added_tick < CONNECT_TICKS)
            ballot.is_complete = false;
    }
    ballot.member_count = m->member_count != 0 ? m->member_count : ballot.endpoint_count;
    return ballot;
}

void members_update_pin(struct members *m)
{
    struct pin_vote votes[ENDPOINTS_MAX];
    struct pin_ballot ballot = make_ballot(m, votes);
    uint64_t cluster_id = pin_choose(&m->pin, &ballot);
    const struct endpoint *own = members_own_member(m);
    struct incarnation incarnation;

    if (own != NULL) {
        members_follow_host(m, own->identity.cluster_id, own->identity.incarnation, true);
        return;
    }
    if (cluster_id != m->pin.cluster_id)
        members_pin_cluster(m, cluster_id, NULL);
    incarnation = pin_choose_incarnation(&m->pin, &ballot);
    if (incarnation.is_known != m->pin.incarnation.is_known ||
        incarnations_differ(incarnation, m->pin.incarnation))
        pin_incarnation(m, incarnation, NULL);
}

static char *advise_reset(const struct members *m)
{
    CLEANUP(freep) char *dir = advice_path(m->p->conf->data_dir);

    if (in_pod())
        return xstrdup("replace the proxy's pod with `kubectl delete pod POD`");
    return strcmp(m->p->conf->remember, "cluster") == 0
               ? xasprintf("stop the proxy, run `conclave reset --data-dir=%s` and start it again",
                           dir)
               : xstrdup("restart the proxy");
}

void members_log_foreign(const struct members *m, struct endpoint *e)
{
    uint64_t id = e->identity.cluster_id;
    CLEANUP(freep) char *advice = NULL;

    if (!e->is_up || m->pin.cluster_id == 0 || e->is_logged_as_foreign)
        return;
    if (is_rescued_former_member(m, e) && e->identity.incarnation.number != 0 &&
        !e->identity.incarnation.awaits_marks) {
        e->is_logged_as_foreign = true;
        log_warn("refusing the member at %s: it " PEER_POLL_FORMER_MEMBER_TEXT, e->url.text);
        return;
    }
    if (pin_is_second_bootstrap(&m->pin, id, &e->identity.incarnation)) {
        e->is_logged_as_foreign = true;
        advice = advise_reset(m);
        log_warn(
            "refusing the member at %s: it has bootstrapped again, and lacks the data that this proxy has "
            "served. Stop it, and recover the cluster from a member that has the data or from a "
            "backup. Do not force this one to start. If the cluster was emptied on purpose, %s",
            e->url.text, advice);
        return;
    }
    if (e->is_wiped) {
        e->is_logged_as_foreign = true;
        log_warn("refusing the member at %s: it has bootstrapped again with an empty store, and "
                 "the cluster had reached revision %" PRIu64 ". Stop it, and recover the cluster "
                 "from a member that has the data or from a backup. If the cluster was emptied on "
                 "purpose, restart the proxy",
                 e->url.text, m->pin.revision);
        return;
    }
    if (id == m->pin.cluster_id) {
        e->is_logged_as_foreign = incarnations_differ(e->identity.incarnation, m->pin.incarnation);
        if (e->is_logged_as_foreign) {
            CLEANUP(freep) char *why = pin_explain(&m->pin, &e->identity.incarnation);

            log_warn("ignoring the member at %s: %s", e->url.text, why);
        }
        return;
    }
    e->is_logged_as_foreign = true;
    advice = advise_reset(m);
    log_warn("refusing the member at %s: it belongs to cluster %" PRIx64
             ", and this proxy serves cluster %" PRIx64
             ". If the cluster was replaced on purpose, %s",
             e->url.text, id, m->pin.cluster_id, advice);
}
