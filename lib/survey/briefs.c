/* See briefs.h. Each member becomes a source at its peer URL, which no other member shares. */
#include "lib/survey/briefs.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/survey/checkup.h"
#include "lib/survey/facts.h"
#include "lib/survey/survey.h"
#include "lib/survey/verdict.h"
#include "lib/trust/fields.h"
#include "lib/util/xmalloc.h"

/* tests/cluster/cluster_reports.py fails if facts.c or checkup_*.c name one that is missing here. */
static const char *const series[] = {
    "conclave_alarm_active",
    "conclave_alarms",
    "conclave_backup_last_timestamp_seconds",
    "conclave_certificate_managed",
    "conclave_cluster_info",
    "conclave_gateway_anonymous_access",
    "conclave_gateway_auth_enabled",
    "conclave_gateway_certificate_expiry_seconds",
    "conclave_gateway_time_seconds",
    "conclave_gateway_v2_anonymous_access",
    "conclave_member_state",
    "conclave_raftd_anonymous_access",
    "conclave_raftd_certificate_expiry_seconds",
    "conclave_raftd_disk_free_bytes",
    "conclave_raftd_heartbeat_interval_seconds",
    "conclave_raftd_peer_responsive",
    "conclave_raftd_spares",
    "conclave_raftd_stored_stalled",
    "conclave_repair_in_progress",
    "conclave_repair_last_timestamp_seconds",
    "conclave_repairs_total",
    "conclave_stored_disk_bytes",
    "conclave_version",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_active_peers",
    "etcd_network_peer_round_trip_time_seconds_bucket",
    "etcd_server_has_leader",
    "etcd_server_id",
    "etcd_server_is_leader",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_quota_backend_bytes",
    "etcd_server_version",
    "process_max_fds",
    "process_open_fds",
};

static bool is_selected(struct bytes line)
{
    size_t len = 0;

    while (len < line.len && line.data[len] != ' ' && line.data[len] != '{')
        len++;
    for (size_t i = 0; i < ARRAY_LEN(series); i++)
        if (bytes_eq(bytes_of(line.data, len), bytes_str(series[i])))
            return true;
    return false;
}

void brief_select_metrics(struct bytes page, struct buf *out)
{
    while (page.len > 0) {
        const uint8_t *end = memchr(page.data, '\n', page.len);
        struct bytes line =
            bytes_of(page.data, end != NULL ? (size_t)(end - page.data) + 1 : page.len);

        if (line.data[0] != '#' && is_selected(line))
            buf_append_bytes(out, line);
        page = bytes_of(page.data + line.len, page.len - line.len);
    }
}

/* ---- the survey ---- */

static const struct brief *find_brief(const struct briefs *briefs, const json_t *member)
{
    uint64_t id = strtoull(field_text(member, "id"), NULL, 16);

    for (size_t i = 0; i < briefs->count; i++)
        if (briefs->list[i].id == id)
            return &briefs->list[i];
    return NULL;
}

static struct scrape scrape_of(const struct briefs *briefs, const struct brief *b)
{
    return (struct scrape){.text = xstrndup((const char *)b->metrics.data, b->metrics.len),
                           .asked_s = briefs->asked_s,
                           .answered_s = briefs->answered_s};
}

static json_t *view_of(const struct brief *b)
{
    return b->view.len != 0 ? json_loadb((const char *)b->view.data, b->view.len, 0, NULL) : NULL;
}

/* The member list of the member that has asked, if possible. */
static json_t *list_members(const struct briefs *briefs)
{
    json_auto_t *view = NULL;

    for (size_t i = 0; i < briefs->count; i++)
        if (briefs->list[i].id == briefs->own_id)
            view = view_of(&briefs->list[i]);
    for (size_t i = 0; i < briefs->count && view == NULL; i++)
        view = view_of(&briefs->list[i]);
    return json_incref(json_object_get(view, "members"));
}

static void add_source(struct sources *all, const struct briefs *briefs, const struct brief *b,
                       const json_t *listed)
{
    const char *url = json_string_value(json_array_get(json_object_get(listed, "peer_urls"), 0));
    CLEANUP(scrape_fini) struct scrape metrics = scrape_of(briefs, b);
    struct source *s;

    if (url == NULL || all->count == SOURCES_MAX)
        return;
    s = &all->items[all->count++];
    *s = (struct source){.url = xstrdup(url), .facts = facts_read(&metrics), .view = view_of(b)};
    s->members = json_incref(json_object_get(s->view, "members"));
    if (s->facts != NULL)
        return;
    s->error = xstrdup(b->absence != NULL ? b->absence : "its raftd does not respond");
    s->is_unreachable = !b->is_older;
}

static json_t *survey_of(const struct briefs *briefs, json_t *members)
{
    CLEANUP(sources_fini) struct sources all = {0};

    for (int pass = 0; pass < 2; pass++) /* The first source decides which cluster is meant. */
        for (size_t i = 0; i < json_array_size(members); i++) {
            const struct brief *b = find_brief(briefs, json_array_get(members, i));

            if (b != NULL && (b->id == briefs->own_id) == (pass == 0))
                add_source(&all, briefs, b, json_array_get(members, i));
        }
    return survey_conclude(&all, members);
}

/* ---- the checks that `conclavectl doctor` makes with requests of its own ---- */

static void visit(struct checkup *d, const struct briefs *briefs, const json_t *member)
{
    const struct brief *b = find_brief(briefs, member);
    const char *name = field_text(member, "name"), *why = NULL;
    struct patient *m = checkup_add_patient(d, name, b != NULL ? b->id : 0);

    d->report.subject = name;
    if (b != NULL && b->absence == NULL)
        m->metrics = scrape_of(briefs, b);
    if (b != NULL && b->is_older)
        report_add(&d->report, CHECK_VERSIONS, GRADE_WARNING, 0,
                   "%s runs an earlier release, which sends no reports", name);
    if (field_is(member, "state", "not started"))
        why = "it was added but has never started";
    else if (field_flag(member, "unreachable"))
        why = field_text(member, "error");
    else if (scrape_value(&m->metrics, "etcd_server_has_leader") == 0)
        why = "it has no leader";
    else if (!field_flag(member, "available"))
        why = field_text(member, "state");
    if (why != NULL)
        report_add(&d->report, CHECK_MEMBERS, GRADE_WARNING, 0, "%s: %s", name, why);
    d->report.subject = NULL;
}

static void visit_all(struct checkup *d, const struct briefs *briefs)
{
    const json_t *members = json_object_get(d->survey, "members");
    bool has_quorum = field_flag(d->survey, "quorum"), is_managed = false;

    for (size_t i = 0; i < json_array_size(members); i++) {
        visit(d, briefs, json_array_get(members, i));
        is_managed = is_managed || field_flag(json_array_get(members, i), "certificate_managed");
    }
    if (d->report.lines[CHECK_MEMBERS].text == NULL)
        report_add(&d->report, CHECK_MEMBERS, GRADE_OK, 0, "%zu of %zu respond", d->member_count,
                   d->member_count);
    report_add(&d->report, CHECK_QUORUM, grade_of(false, !has_quorum), 0, "%s",
               has_quorum ? "a majority of the voters follows a leader"
                          : "no majority of the voters follows a leader");
    checkup_advise_on_quorum(d, is_managed);
}

json_t *briefs_conclude(const struct briefs *briefs)
{
    json_auto_t *members = list_members(briefs);
    CLEANUP(checkup_fini)
    struct checkup d = {.sync_s_max = CHECKUP_SYNC_MS_MAX / 1e3,
                        .backup_age_s_max = CHECKUP_BACKUP_AGE_H_MAX * 3600.0};
    struct problems problems;

    if (json_array_size(members) == 0)
        return NULL;
    d.survey = survey_of(briefs, members);
    problems = (struct problems){.texts = json_array()};
    problems_of_cluster(&problems, d.survey, "it sends no report");
    problems_of_certificates(&problems, d.survey);
    problems_conclude(&problems, d.survey);
    visit_all(&d, briefs);
    checkup_members(&d);
    checkup_cluster(&d);
    json_object_set_new(d.survey, "findings", report_list_findings(&d.report));
    return json_incref(d.survey);
}
