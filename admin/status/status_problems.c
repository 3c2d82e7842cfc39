/* See status_problems.h. */
#include "admin/status/status_problems.h"

#include <errno.h>
#include <strings.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include "admin/adopt/record.h"
#include "admin/adopt/return_describe.h"
#include "admin/cluster/placement.h"
#include "admin/status/status_listed.h"
#include "lib/datadir/layout.h"
#include "lib/offsite/settings.h"
#include "lib/survey/causes.h"
#include "lib/survey/verdict.h"
#include "lib/trust/files.h"
#include "lib/util/process/pod.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

char *status_proxy_problem(const struct host_survey *s)
{
    const struct source *proxy =
        s->proxy_url != NULL ? survey_find_source(&s->cluster, s->proxy_url) : NULL;

    if (proxy != NULL && contact_is_unanswered(&proxy->contact) &&
        survey_is_other_failure(&s->cluster, proxy))
        return xasprintf("this host's proxy does not respond: %s", proxy->contact.why);
    if (proxy != NULL && fact(proxy->page, M_PROXY_ENDPOINTS) == 0 && s->cluster.has_quorum)
        return xstrdup("this host's proxy can use no member");
    return NULL;
}

bool status_is_own_member(const struct host_survey *s, const struct survey_member *m)
{
    return s->settings.is_member && strcmp(m->name, admin_setting(&s->settings, "name")) == 0;
}

bool status_has_less_free(const char *dir, uint64_t bytes)
{
    struct statvfs fs;

    return statvfs(dir, &fs) == 0 && (uint64_t)fs.f_bavail * fs.f_frsize < bytes;
}

void status_note_full_disk(struct host_survey *s)
{
    FOR_EACH(m, s->cluster.members, s->cluster.member_count)
        if (status_is_own_member(s, m) && facts_disk_free(m->facts, "data") < 0)
            m->has_full_disk =
                status_has_less_free(admin_setting(&s->settings, "data-dir"), DISK_FULL_BYTES) ||
                status_has_less_free(admin_setting(&s->settings, "wal-dir"), DISK_FULL_BYTES);
}

static bool is_hidden(const char *dir)
{
    return access(dir, R_OK | X_OK) != 0 && errno != ENOENT;
}

char *status_data_problem(const struct host_survey *s)
{
    const char *dir = admin_setting(&s->settings, "data-dir");
    const char *wal_dir = admin_setting(&s->settings, "wal-dir");

    if (in_container("archive")) /* It does not see the volume. */
        return NULL;
    if (!s->settings.is_member || *dir != '/' || is_hidden(dir) || is_hidden(wal_dir) ||
        datadir_has_data(dir, wal_dir))
        return NULL;
    if (s->cluster.has_auto_membership && s->socket != NULL)
        return xasprintf("this member has no data, and waits to join; %s says for what",
                         host_or_pod("its log", POD_LOGS));
    FOR_EACH(m, s->cluster.members, s->cluster.member_count)
        if (m->state == STATE_DOWN && status_is_own_member(s, m))
            return xasprintf("%s does not hold the data of the member %s",
                             *wal_dir != '\0' ? wal_dir : dir, m->name);
    return NULL;
}

char *status_fork_problem(const struct host_survey *s)
{
    const char *dir = admin_setting(&s->settings, "data-dir");

    if (!s->settings.is_member || *dir != '/' || !datadir_has(dir, DATA_MEMBER "/" DATA_FORKED))
        return NULL;
    return xasprintf("this host's member has stopped, because its data differs from that of other "
                     "members; %s says how to continue",
                     host_or_pod("its log", POD_LOGS));
}

const struct source *status_trust_failure(const struct host_survey *s,
                                          const struct survey_member *m)
{
    const struct source *port = m->ports[PORT_TRUST];
    bool runs = m->facts != NULL || (m->is_available && m->ports[PORT_CLIENT] != NULL &&
                                     m->ports[PORT_CLIENT]->contact.reach == REACH_REFUSES);

    if (port == NULL || port->contact.reach == REACH_RESPONDS || source_had_no_time(port) ||
        !runs || m->listed->is_learner)
        return NULL;
    /* A new member opens the port when it has the CA key. */
    FOR_EACH(host, s->overview.hosts.items, s->overview.hosts.count)
        if (strcmp(host->name, m->name) == 0 && !host->is_ca_host)
            return NULL;
    return port;
}

char *status_host_of(const char *url_text)
{
    CLEANUP(url_fini) struct url url = {0};
    CLEANUP(freep) char *why = NULL;

    return xstrdup(url_parse(bytes_str(url_text), &url, &why) < 0 ? url_text : url.host);
}

static bool has_host(const struct texts *urls, const char *address)
{
    FOR_EACH(url, urls->items, urls->count) {
        CLEANUP(freep) char *host = status_host_of(*url);

        if (strcasecmp(host, address) == 0)
            return true;
    }
    return false;
}

bool status_is_member(const struct survey *s, const struct holder *host)
{
    FOR_EACH(m, s->members, s->member_count)
        if (strcmp(m->name, host->name) == 0 || has_host(&m->listed->peer_urls, host->address))
            return true;
    return false;
}

bool status_is_absent_standby(const struct survey *s, const struct holder *host)
{
    return strcmp(host->role, "standby") == 0 && !status_is_member(s, host) &&
           !has_host(&s->list.standbys, host->address);
}

static bool is_offsite_unreported(const struct host_survey *s)
{
    return s->cluster.replicated != NULL && !s->cluster.offsite.is_on &&
           trust_file_exists(admin_trust_dir(&s->settings), OFFSITE_SETTINGS_FILE);
}

static void assess_unjoined(struct host_survey *s)
{
    struct texts unjoined = status_find_unjoined(&s->cluster.pool, s);

    FOR_EACH(name, unjoined.items, unjoined.count)
        problems_add(&s->cluster, STATUS_DEGRADED, "%s is listed, but is not a member", *name);
}

void status_assess(struct host_survey *s)
{
    struct survey *cluster = &s->cluster;
    CLEANUP(freep) char *proxy = status_proxy_problem(s), *outage = NULL;
    CLEANUP(freep) char *data = status_data_problem(s), *fork = status_fork_problem(s);
    CLEANUP(adoption_fini) struct adoption adoption = {0};
    struct texts places;

    if (s->failure != NULL) { /* A host that cannot talk to the cluster would blame the members. */
        problems_add(cluster, STATUS_FAILED, "%s. %s", s->failure, s->failure_advice);
        return;
    }
    outage = return_describe_outage(admin_socket(&s->settings));
    if (outage != NULL)
        problems_add_text(cluster, STATUS_FAILED, outage);
    else if (adoption_peek(&adoption) && adoption.way_back.has_begun)
        problems_add_text(
            cluster, STATUS_DEGRADED,
            pool_take(&cluster->pool, return_describe_next(&adoption, admin_socket(&s->settings))));
    if (s->config_error != NULL)
        problems_add_text(cluster, STATUS_DEGRADED, s->config_error);
    places = placement_list_problems(&cluster->pool, &s->settings, &s->overview);
    FOR_EACH(problem, places.items, places.count)
        problems_add_text(cluster, STATUS_DEGRADED, *problem);
    if (s->conflict != NULL)
        problems_add_text(cluster, STATUS_DEGRADED, s->conflict);
    if (fork != NULL)
        problems_add_text(cluster, STATUS_DEGRADED, fork);
    status_note_full_disk(s);
    problems_of_cluster(cluster, "its client URL cannot be reached");
    assess_unjoined(s);
    if (data != NULL)
        problems_add_text(cluster, STATUS_DEGRADED, data);
    if (is_offsite_unreported(s))
        problems_add(cluster, STATUS_DEGRADED,
                     "off-host backups are configured, but no member reports them: see %s",
                     host_or_pod("the journal of conclave-archive", POD_ARCHIVE_LOGS));
    if (proxy != NULL)
        problems_add_text(cluster, STATUS_DEGRADED, proxy);
    FOR_EACH(m, cluster->members, cluster->member_count) {
        const struct source *port = status_trust_failure(s, m);

        if (cause_of_member(m) == CAUSE_MISSED_ROTATION)
            problems_add(
                cluster, STATUS_DEGRADED,
                "%s: it or this host has missed a rotation of the CA, and still accepts the earlier one",
                m->name);
        if (port != NULL && port->contact.reach < REACH_SILENT)
            problems_add(cluster, STATUS_DEGRADED, "%s: its trust port cannot be reached: %s",
                         m->name, port->contact.why);
    }
    if (s->trust_error != NULL)
        problems_add(cluster, STATUS_DEGRADED, "the other hosts' certificates are unknown: %s",
                     s->trust_error);
    problems_of_certificates(cluster);
}
