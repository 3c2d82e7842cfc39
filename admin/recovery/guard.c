/*
 * See guard.h. A refused connection counts for a rescue, which claims that the others are lost: their
 * hosts are up, or a firewall rejects. It does not count for a restore, which wants them stopped.
 */
#include "admin/recovery/guard.h"

#include <assert.h>
#include <string.h>
#include "admin/cli/output.h"
#include "admin/membership/managed.h"
#include "lib/survey/causes.h"
#include "lib/trust/presence.h"
#include "lib/util/net/url.h"

enum { SURVEY_MS = 3000 };

void guard_survey(struct guard *g, const struct managed *m, enum guard_command command)
{
    json_auto_t *former = m->is_enrolled ? trust_find_former_members(m->trust_dir) : NULL;
    json_auto_t *witnesses = NULL;
    struct arena *pool = &g->host.cluster.pool;
    const struct source *own;

    host_survey_members(&g->host, &m->settings, m->is_enrolled ? m->trust_dir : "", SURVEY_MS);
    own = g->host.socket != NULL ? survey_find_source(&g->host.cluster, g->host.socket) : NULL;
    g->former = decode_text_array(pool, former);
    witnesses = m->is_enrolled ? trust_list_witnesses(m->trust_dir) : NULL;
    g->witnesses = decode_pairs(pool, witnesses);
    g->trust_dir = m->trust_dir;
    g->command = command;
    g->lacks_ca_key = *m->host.name != '\0' && (!m->host.has_authority || m->host.is_removed);
    g->own_name = m->is_enrolled ? m->host.name : admin_setting(&m->settings, "name");
    g->own_id = own == NULL ? 0 : own->id != 0 ? own->id : own->view.id;
}

static bool is_outside(const struct history *h, const struct history *old)
{
    return (h->cluster_id != 0 && old->cluster_id != 0 && h->cluster_id != old->cluster_id) ||
           (h->has_incarnation && old->has_incarnation && h->incarnation != old->incarnation);
}

/* A restore may change a URL's scheme, and may leave a proxy at a former member's client port. */
static bool is_unrelated(const struct survey *s, const struct source *source,
                         const struct history *old)
{
    FOR_EACH(it, s->sources, s->source_count)
        if (is_outside(&(*it)->history, old) &&
            strcasecmp(strchrnul((*it)->url, '/'), strchrnul(source->url, '/')) == 0)
            return true;
    return source->port == PORT_CLIENT && source->id == 0;
}

/* The conclusions are drawn again, because they may be about the restored cluster's members. */
void guard_keep_to_cluster(struct guard *g, const struct history *old)
{
    struct survey *s = &g->host.cluster;
    const struct survey seen = *s;

    *s = (struct survey){.pool = seen.pool, .has_auto_membership = seen.has_auto_membership};
    FOR_EACH(it, seen.sources, seen.source_count) {
        struct source *source = survey_add_source(s, (*it)->url, (*it)->port);

        assert(source != NULL);
        if (is_unrelated(&seen, *it, old))
            source->is_asked = true;
        else
            *source = **it;
    }
    survey_conclude(s, &g->host.args.members);
}

void guard_fini(struct guard *g)
{
    host_survey_fini(&g->host);
}

bool guard_is_self(const struct guard *g, const struct survey_member *m)
{
    return g->own_id != 0 && m->id != 0 ? m->id == g->own_id : strcmp(m->name, g->own_name) == 0;
}

/* The silence of a member that was not asked proves nothing. NULL: it was asked at all its URLs. */
static const char *why_unasked(struct survey *s, const struct survey_member *m)
{
    if (survey_reach_of(m) == REACH_UNTRIED && m->ports[PORT_PEER] == NULL &&
        m->ports[PORT_TRUST] == NULL)
        return "it could not be asked";
    FOR_EACH(it, s->sources, s->source_count) {
        const struct source *source = *it;
        const struct contact *c = &source->contact;

        if (!source->is_asked &&
            (source == m->ports[PORT_TRUST] || listed_has_url(m->listed, source->url)))
            return pool_printf(&s->pool, "it could not be asked at %s: %s", source->url,
                               c->is_unresolved || c->is_unsent || c->reach == REACH_UNTRIED
                                   ? c->why
                                   : "the lookup of its name, or this host, is too slow");
    }
    return NULL;
}

const char *guard_sign_of_life(struct guard *g, const struct survey_member *m)
{
    static const char *const ports[] = {
        [PORT_CLIENT] = "client", [PORT_PEER] = "peer", [PORT_TRUST] = "trust"};
    struct arena *pool = &g->host.cluster.pool;
    enum reach reach = survey_reach_of(m);

    if (m->state == STATE_EMPTY) /* It has nothing to lose, and cannot vote. */
        return NULL;
    if (m->facts != NULL)
        return "it responds";
    for (size_t i = 0; i < PORT_COUNT && reach >= REACH_SILENT; i++) {
        const struct contact *c = m->ports[i] != NULL ? &m->ports[i]->contact : NULL;

        if (c != NULL && c->reach == reach)
            return reach == REACH_RESPONDS ? pool_printf(pool, "its %s port responds", ports[i])
                   : *c->why == '\0'
                       ? "it is in another cluster"
                       : pool_printf(pool, "its %s port is open: %s", ports[i], c->why);
    }
    if (m->state == STATE_CONNECTED)
        return "a member is connected to it";
    return reach == REACH_CLOSED && g->command == GUARD_RESCUE
               ? "its host refuses connections, so it is up"
               : why_unasked(&g->host.cluster, m);
}

/* Asking a lost member again would only cost the same timeouts. */
static bool is_silent_member(const struct guard *g, const char *name)
{
    FOR_EACH(m, g->host.cluster.members, g->host.cluster.member_count)
        if (strcmp(m->name, name) == 0)
            return survey_reach_of(m) == REACH_NONE;
    return false;
}

int guard_check_removal(struct guard *g, const struct managed *m)
{
    FOR_EACH(host, g->witnesses.items, g->witnesses.count) {
        const char *name = host->key;

        if (!is_silent_member(g, name) && trust_is_refused_at(m->trust_dir, host->value))
            return admin_fail(
                "%s says that %s was removed from the cluster, so nothing was changed. Recover that cluster on one of its members. To return to it, get a token there and run `conclave join` here. Only if %s was removed itself, or is on the side of a rescue that you have given up, stop Conclave there and run this command again",
                name, g->own_name, name);
    }
    return 0;
}

static const struct source *first_source(const struct survey *s, const struct texts *urls)
{
    return urls->count > 0 ? survey_find_source(s, urls->items[0]) : NULL;
}

/* This host's member list may be older than its trust directory. */
static void add_unlisted_hosts(struct survey *s, const struct view *known)
{
    static const struct listed unlisted = {.is_learner = true}; /* It is not counted as a voter. */

    FOR_EACH(source, s->sources, s->source_count) {
        struct survey_member host = {.listed = &unlisted,
                                     .name = (*source)->host,
                                     .state = STATE_DOWN,
                                     .ports[PORT_TRUST] = *source};
        bool is_listed = (*source)->port != PORT_TRUST;

        FOR_EACH(m, s->members, s->member_count)
            is_listed = is_listed || m->ports[PORT_TRUST] == *source;
        FOR_EACH(m, known->members, known->count)
            if (!is_listed && strcmp(m->name, host.name) == 0) {
                host.ports[PORT_CLIENT] = first_source(s, &m->client_urls);
                host.ports[PORT_PEER] = first_source(s, &m->peer_urls);
            }
        if (!is_listed && (survey_reach_of(&host) >= REACH_SILENT || !(*source)->is_asked))
            *POOL_PUSH(&s->pool, s->members, s->member_count) = host;
    }
}

/* One that refuses this host serves others all the same. A trust port alone serves no writes. */
static bool is_running(const struct survey_member *m)
{
    const struct source *client = m->ports[PORT_CLIENT], *peer = m->ports[PORT_PEER];

    if (m->facts != NULL || m->is_displaced)
        return m->facts != NULL;
    return (client != NULL && client->contact.reach == REACH_REFUSES &&
            client->contact.refusal != REFUSAL_OTHER_CLUSTER) ||
           (peer != NULL && peer->contact.reach >= REACH_REFUSES &&
            peer->contact.refusal != REFUSAL_OTHER_CLUSTER);
}

/* The cluster may only seem lost. Stopped members need no explanation: a restore wants them so. */
static void explain_to_restore(const struct survey *s)
{
    if (cause_of_cluster(s) > CAUSE_STOPPED)
        admin_fail("%s", cause_advice(cause_of_cluster(s)));
}

/* Such a host must not advise stopping the cluster. A replaced member may not know yet that it is one. */
static bool is_outsider(const struct guard *g)
{
    const struct survey *s = &g->host.cluster;

    FOR_EACH(m, s->members, s->member_count)
        if (guard_is_self(g, m) && !m->listed->is_learner)
            return g->lacks_ca_key;
    return g->lacks_ca_key || (s->has_quorum && *g->own_name != '\0');
}

static int advise_outsider(const char *names)
{
    return admin_fail(
        "This host is no member, so a restore here would make a second cluster. Run it on a member. Only if their cluster is to be given up, stop Conclave on %s, and run this command again",
        names);
}

/* A majority of the others would keep acknowledging writes that the restored cluster never gets. */
static int refuse_running_majority(struct guard *g)
{
    struct survey *s = &g->host.cluster;
    struct texts names = {0};

    FOR_EACH(m, s->members, s->member_count)
        if (!guard_is_self(g, m) && !m->listed->is_learner && is_running(m))
            texts_add(&s->pool, &names, m->name);
    if (2 * (int)names.count <= s->voters)
        return 0;
    if (is_outsider(g))
        return advise_outsider(texts_join(&s->pool, &names, ", "));
    admin_fail(
        "%s still run, and would keep accepting writes. If their data is really to be replaced, stop the member there first (systemctl stop conclave conclave-trust)",
        texts_join(&s->pool, &names, ", "));
    explain_to_restore(s);
    return -1;
}

/* The whole command is spelled out only if it cannot expel a majority that works. */
static int advise(struct guard *g, bool is_forced, const char *names)
{
    const struct survey *s = &g->host.cluster;
    enum cause cause = cause_of_cluster(s);

    if (g->command == GUARD_RESTORE && is_outsider(g))
        return advise_outsider(names);
    if (g->command == GUARD_RESTORE) {
        explain_to_restore(s);
        return admin_fail(
            "Run `systemctl stop conclave conclave-trust` there first. If they hold nothing of value and cannot be stopped, add --expel %s",
            names);
    }
    if (g->command == GUARD_RESTORE_UNMANAGED)
        return admin_fail(
            "Stop the member there first (systemctl stop conclave). To repair only this member, replace it instead (docs/deployments.md#replace-a-member-by-hand). If they have just been restored from this file, or hold nothing of value and cannot be stopped, add --expel %s",
            names);
    if (!survey_majority_may_work(s)) {
        if (2 * survey_count_unseen(s) == s->voters)
            admin_fail(
                "The other half may be running while this host is cut off, so run `conclave status` on another member, and rescue only one side.");
        return admin_fail(
            "To continue without them, and join them again afterwards, run `conclave rescue --expel %s%s`",
            names, is_forced ? " --force" : "");
    }
    if (cause >= CAUSE_STOPPED)
        admin_fail("%s", cause_advice(cause));
    return admin_fail(
        "A majority may be working, or have writes that this host lacks: run `conclave status` there. Only if their data is lost for good, add --expel %s",
        names);
}

/* A member that was added and has never published its name cannot have served. */
static bool may_vote(const struct survey_member *m)
{
    return m->state != STATE_EMPTY && !m->listed->is_learner &&
           (m->id == 0 || *m->listed->name != '\0');
}

int guard_check(struct guard *g, const char *expel, bool is_forced)
{
    struct survey *s = &g->host.cluster;
    CLEANUP(url_list_fini) struct url_list given = {0};
    struct texts expelled = {0}, others = {0}, alive = {0};
    const char *lines = "";

    add_unlisted_hosts(s, &g->host.args.members);
    url_list_split(bytes_str(expel), &given);
    FOR_EACH(name, given.items, given.count)
        texts_add(&s->pool, &expelled, *name);
    FOR_EACH(m, s->members, s->member_count) {
        const char *sign = guard_is_self(g, m) ? NULL : guard_sign_of_life(g, m);

        if (sign == NULL && g->command == GUARD_RESCUE && !guard_is_self(g, m) && may_vote(m))
            sign = "it does not respond, but may be running behind a firewall";
        if (!guard_is_self(g, m))
            texts_add(&s->pool, &others, m->name);
        if (sign != NULL)
            texts_add(&s->pool, &alive, m->name);
        if (sign != NULL && !texts_have(&expelled, m->name))
            lines = pool_printf(&s->pool, "%s\n  %s: %s", lines, m->name, sign);
    }
    FOR_EACH(name, g->former.items, g->former.count) {
        if (texts_have(&alive, *name) || strcmp(*name, g->own_name) == 0)
            continue;
        texts_add(&s->pool, &others, *name);
        texts_add(&s->pool, &alive, *name);
        if (!texts_have(&expelled, *name))
            lines = pool_printf(&s->pool,
                                "%s\n  %s: it is a member of the former cluster, and responds",
                                lines, *name);
    }
    /* Once the rotation after a removal has ended, a standby cannot say so to the removed host. */
    FOR_EACH(host, g->witnesses.items, g->witnesses.count) {
        const char *witness = host->key;

        if (texts_have(&others, witness) || !trust_has_other_ca_at(g->trust_dir, host->value))
            continue;
        texts_add(&s->pool, &alive, witness);
        if (!texts_have(&expelled, witness))
            lines = pool_printf(
                &s->pool,
                "%s\n  %s: it has a CA that this host does not know, so either the cluster has gone on without this host and may have removed it, or that host is outdated or in another cluster",
                lines, witness);
    }
    if (g->command == GUARD_RESTORE && refuse_running_majority(g) < 0)
        return -1;
    FOR_EACH(name, expelled.items, expelled.count)
        if (!texts_have(&others, *name) && pairs_find(&g->witnesses, *name) == NULL)
            admin_warn("--expel names %s, which is no other member", *name);
    if (*lines == '\0')
        return 0;
    admin_fail("other members show signs of life or could not be asked, so nothing was changed:%s",
               lines);
    return advise(g, is_forced, texts_join(&s->pool, &alive, ","));
}
