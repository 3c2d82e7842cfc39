/*
 * Compares this host's file with the cluster. The list in a file that can no longer bootstrap a cluster
 * only says where to ask, so one current member in it is enough.
 */
#include "admin/status/doctor.h"

#include <stdlib.h>
#include <string.h>
#include "admin/status/status_listed.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/process/pod.h"
#include "lib/util/text/text.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

#define UNLISTED "the file does not list the member "
#define NO_MEMBER ", which is not a member"

static void check_self(struct checkup *d)
{
    const struct host_survey *s = d->host;
    const struct admin_settings *settings = &s->settings;
    const char *urls = admin_setting(settings, "initial-advertise-peer-urls"),
               *name = admin_setting(settings, "name");
    bool is_proxy = strcmp(admin_setting(settings, "proxy"), "off") != 0;
    CLEANUP(url_list_fini) struct url_list own = {0};
    const struct survey_member *self;

    if (!settings->is_member || (is_proxy && s->socket == NULL))
        return;
    url_list_split(bytes_str(urls), &own);
    self = status_member_at(d->survey, &own);
    /* A member that was replaced stands by, although its file still calls it a member. */
    if (self == NULL && (s->socket != NULL || d->survey->standby_count == 0))
        checkup_add(d, GRADE_WARNING, 0,
                    "the file has a member at %s, but the cluster has none there", urls);
    else if (self != NULL && self->state != STATE_NOT_STARTED && strcmp(self->name, name) != 0)
        checkup_add(d, GRADE_WARNING, 0,
                    "the file calls this member %s, but the cluster calls it %s", name, self->name);
}

static void add_hosts(struct url_list *urls, const struct admin_settings *s, const char *setting)
{
    CLEANUP(freep) struct hosts *hosts = xcalloc(1, sizeof(*hosts));
    CLEANUP(freep) char *why = NULL;

    (void)hosts_add(hosts, admin_setting(s, setting), &why);
    for (size_t i = 0; i < hosts->count; i++) {
        CLEANUP(freep) char *url =
            host_url("https", hosts->list[i].address,
                     strtoull(admin_setting(s, "cluster-peer-port"), NULL, 10));

        url_list_add(urls, bytes_str(url));
    }
}

static void check_equal(struct checkup *d, const struct url_list *listed)
{
    CLEANUP(url_list_fini) struct url_list standbys = {0};

    add_hosts(&standbys, &d->host->settings, "cluster-spares");
    for (size_t i = 0; i < listed->count; i++)
        if (status_member_at(d->survey,
                             &(struct url_list){.items = &listed->items[i], .count = 1}) == NULL)
            checkup_add(d, GRADE_WARNING, 0, "the file lists %s" NO_MEMBER, listed->items[i]);
    FOR_EACH(m, d->survey->members, d->survey->member_count) {
        const struct texts *urls = &m->listed->peer_urls;

        if (!status_shares_url(listed, urls) && !status_shares_url(&standbys, urls))
            checkup_add(d, GRADE_WARNING, 0, UNLISTED "%s", m->name);
    }
}

static void check_list(struct checkup *d)
{
    const struct host_survey *s = d->host;
    const struct admin_settings *settings = &s->settings;
    bool has_block = *admin_setting(settings, "cluster-members") != '\0';
    bool has_role = *admin_setting(settings, "cluster-role") != '\0';
    bool may_bootstrap = settings->is_member &&
                         strcmp(admin_setting(settings, "proxy"), "off") == 0 &&
                         strcmp(admin_setting(settings, "initial-cluster-state"), "new") == 0;
    CLEANUP(url_list_fini) struct url_list listed = {0};

    if (!has_block && !admin_setting_is_given(settings, "initial-cluster"))
        return;
    url_list_split(bytes_str(admin_setting(settings, "initial-cluster")), &listed);
    for (size_t i = 0; i < s->args.peer_urls.count && settings->is_managed; i++)
        url_list_add(&listed, bytes_str(s->args.peer_urls.items[i]));
    if (status_member_at(d->survey, &listed) == NULL)
        checkup_add(
            d, GRADE_WARNING, 0,
            "the file lists no current member, so this host may not find the cluster again");
    else if (has_role && may_bootstrap && d->survey->member_count > 1)
        checkup_add(d, GRADE_WARNING, 0,
                    "the file lacks initial-cluster-state: existing, so this host would "
                    "start a second cluster if it lost its data");
    else if (!has_role && !settings->is_managed &&
             (has_block || may_bootstrap || d->survey->has_auto_membership))
        check_equal(d, &listed);
}

void check_file_with_cluster(struct checkup *d)
{
    if (d->survey->member_count == 0) {
        if (!checkup_has_found(d))
            checkup_add(d, GRADE_SKIPPED, 0, "there is no member list to compare it with");
        return;
    }
    FOR_EACH(url, d->survey->other_clusters.items, d->survey->other_clusters.count)
        checkup_add(d, GRADE_WARNING, 0, "the file leads to %s, which is in another cluster", *url);
    check_self(d);
    check_list(d);
    if (!checkup_has_found(d))
        checkup_add(d, GRADE_OK, 0, "this host's file agrees with the cluster");
}

static bool is_about_absence(const struct finding *f)
{
    return strcmp(f->check, "quorum") == 0 || strcmp(f->check, "members") == 0 ||
           strcmp(f->check, "redundancy") == 0 || starts_with(f->text, UNLISTED);
}

static void advise_after_shrinking(struct checkup *d)
{
    CLEANUP(url_list_fini) struct url_list listed = {0};
    bool lacks_unlisted = false;

    if (!d->survey->has_auto_membership || d->survey->has_quorum || d->survey->conflict_count > 0)
        return;
    url_list_split(bytes_str(admin_setting(&d->host->settings, "initial-cluster")), &listed);
    FOR_EACH(m, d->survey->members, d->survey->member_count)
        lacks_unlisted |= m->facts == NULL && !m->listed->is_learner &&
                          !status_shares_url(&listed, &m->listed->peer_urls);
    FOR_EACH(f, d->findings, d->finding_count)
        if (lacks_unlisted && is_about_absence(f))
            f->advice = host_or_pod(
                "Members that initial-cluster no longer lists still count for the quorum. Start them with their data. Only if that is lost for good, see docs/reference/settings.md#automatic-membership.",
                "Members that were scaled away still count for the quorum. Keep their claims, and set the Helm value replicas back. Only if their data is lost for good, see docs/kubernetes.md#loss-of-the-quorum.");
}

static void advise_on_unjoined(struct checkup *d)
{
    struct texts unjoined = status_find_unjoined(&d->survey->pool, d->host);
    bool has_all_voters = d->survey->voters_available == d->survey->voters;

    FOR_EACH(f, d->findings, d->finding_count)
        if (unjoined.count > 0 && (strstr(f->text, NO_MEMBER) != NULL ||
                                   (has_all_voters && strcmp(f->check, "redundancy") == 0)))
            f->advice = host_or_pod(
                "A listed host joins by itself once it runs. If this lasts, see its log, which says what to do with data from before a rescue, and the leader's. If it has left for good, delete it from initial-cluster.",
                "A listed pod joins by itself once it runs. If this lasts, see " POD_LOGS
                " of that pod, which says what to do with data from before a rescue, and of the leader.");
}

void correct_advice_for_auto_membership(struct checkup *d)
{
    advise_after_shrinking(d);
    advise_on_unjoined(d);
}
