/* `conclave status`: prints the survey on one screen. */
#include <inttypes.h>
#include <time.h>
#include "admin/cli/admin.h"
#include "admin/cli/output.h"
#include "admin/cluster/removal.h"
#include "admin/status/status_problems.h"
#include "admin/status/status_survey.h"
#include "lib/offsite/status.h"
#include "lib/survey/causes.h"
#include "lib/survey/condition.h"
#include "lib/survey/offsite.h"
#include "lib/survey/survey_json.h"
#include "lib/survey/verdict.h"
#include "lib/util/buf.h"
#include "lib/util/process/pod.h"
#include "lib/util/text/progress_text.h"
#include "lib/util/xmalloc.h"

enum { COLUMNS = 8, PROBLEMS_SHOWN = 6, NAMES_SHOWN = 8 };

static void put_time(struct buf *b, int64_t when)
{
    int64_t ahead = when - time(NULL), span = ahead < 0 ? -ahead : ahead;
    int64_t unit = span < 120 ? 1 : span < 7200 ? 60 : span < 172800 ? 3600 : 86400;
    time_t moment = (time_t)when;
    char date[32] = "";
    struct tm tm;

    if (gmtime_r(&moment, &tm) != NULL)
        strftime(date, sizeof(date), "%Y-%m-%d %H:%M UTC", &tm);
    buf_appendf(b, "%s (%s%" PRId64 " %s%s)", date, ahead > 0 ? "in " : "", span / unit,
                unit == 1      ? "s"
                : unit == 60   ? "min"
                : unit == 3600 ? "h"
                               : "days",
                ahead > 0 ? "" : " ago");
}

/* ---- the members ---- */

static char *cell(const struct survey_member *m, size_t column)
{
    static const char *const titles[COLUMNS] = {"NAME", "ADDRESS", "ROLE",      "STATE",
                                                "LAG",  "VERSION", "DISK FREE", "REASON"};
    struct label version;

    if (m == NULL)
        return xstrdup(titles[column]);
    version = fact_label(m->facts, M_VERSION, "version");
    switch (column) {
    case 0:
        return xstrdup(m->name);
    case 1:
        return status_host_of(m->listed->peer_urls.count > 0 ? m->listed->peer_urls.items[0] : "-");
    case 2:
        return xstrdup(survey_role_name(m));
    case 3:
        return xstrdup(condition_of_member(m).name);
    case 4:
        return m->lag >= 0 ? xasprintf("%" PRId64, m->lag) : xstrdup("-");
    case 5:
        return xstrdup(*version.text != '\0' ? version.text : "-");
    case 6:
        return facts_disk_free(m->facts, "data") >= 0 ? size_text(facts_disk_free(m->facts, "data"))
                                                      : xstrdup("-");
    default:
        return xstrdup(condition_of_member(m).reason);
    }
}

/* Row 0 has the titles. The last column is left out where it has nothing to say. */
static size_t count_columns(const struct survey *s, size_t row)
{
    for (size_t i = 0; i < s->member_count; i++)
        if ((row == 0 || row == i + 1) && condition_of_member(&s->members[i]).reason[0] != '\0')
            return COLUMNS;
    return COLUMNS - 1;
}

static void put_table(struct buf *b, const struct survey *s)
{
    int widths[COLUMNS] = {0};

    for (int pass = 0; pass < 2; pass++)
        for (size_t row = 0; row <= s->member_count; row++)
            for (size_t column = 0, count = count_columns(s, row); column < count; column++) {
                CLEANUP(freep) char *text = cell(row > 0 ? &s->members[row - 1] : NULL, column);

                if (pass == 0)
                    widths[column] = MAX(widths[column], (int)strlen(text) + 2);
                else if (column + 1 < count)
                    buf_appendf(b, "%-*s", widths[column], text);
                else
                    buf_appendf(b, "%s\n", text);
            }
    FOR_EACH(m, s->members, s->member_count) {
        const struct source *failed = survey_failure_of(m);

        if (m->state == STATE_CONNECTED && failed != NULL &&
            !contact_is_unanswered(&failed->contact))
            buf_appendf(b, "(%s gives this host no details: %s)\n", m->name, failed->contact.why);
    }
}

/* ---- the lines below ---- */

static void put_redundancy(struct buf *b, const struct survey *s)
{
    int running = s->voters_available;

    FOR_EACH(m, s->members, s->member_count)
        running += !m->listed->is_learner && m->state == STATE_NO_LEADER;
    if (!s->has_quorum) {
        buf_appendf(b, "Voters:       %d of %d running; no quorum%s\n", running, s->voters,
                    survey_majority_may_work(s) ? ", as far as this host has seen within --timeout"
                                                : "");
        return;
    }
    buf_appendf(b, "Voters:       %d of %d available; the cluster can take ", s->voters_available,
                s->voters);
    if (s->failures_tolerated == 0)
        buf_appendf(b, "no failure\n");
    else
        buf_appendf(b, "%d failure%s\n", s->failures_tolerated,
                    s->failures_tolerated > 1 ? "s" : "");
}

static void put_standbys(struct buf *b, const struct host_survey *s)
{
    const struct texts *urls = &s->cluster.list.standbys;
    size_t absent = 0;

    buf_appendf(b, "Standbys:     ");
    for (size_t i = 0; i < urls->count; i++) {
        CLEANUP(freep) char *address = status_host_of(urls->items[i]);
        const struct holder *host = holder_at(&s->overview.hosts, address);

        buf_appendf(b, "%s%s", i > 0 ? ", " : "", host != NULL ? host->name : address);
    }
    if (s->cluster.standby_count == 0)
        buf_appendf(b, "none");
    else if (urls->count == 0)
        buf_appendf(b, "%" PRId64, s->cluster.standby_count);
    FOR_EACH(host, s->overview.hosts.items, s->overview.hosts.count)
        if (status_is_absent_standby(&s->cluster, host))
            buf_appendf(b, "%s%s", absent++ == 0 ? "; absent: " : ", ", host->name);
    buf_append_u8(b, '\n');
}

static void put_proxies(struct buf *b, const struct host_survey *s)
{
    size_t count = 0;

    FOR_EACH(host, s->overview.hosts.items, s->overview.hosts.count)
        if (strcmp(host->role, "proxy") == 0 && count++ < NAMES_SHOWN)
            buf_appendf(b, "%s%s", count == 1 ? "Proxy hosts:  " : ", ", host->name);
    if (count > NAMES_SHOWN)
        buf_appendf(b, " and %zu more", count - NAMES_SHOWN);
    if (count > 0)
        buf_append_u8(b, '\n');
}

static double share_of(const struct facts *f)
{
    return fact_count(f, M_QUOTA) > 0 ? fact(f, M_DB_BYTES_IN_USE) / fact(f, M_QUOTA) : 0;
}

static void put_quota(struct buf *b, const struct survey *s)
{
    CLEANUP(freep) char *used = NULL, *quota = NULL;
    const struct facts *fullest = NULL;

    FOR_EACH(m, s->members, s->member_count)
        if (fact_count(m->facts, M_DB_BYTES_IN_USE) >= 0 &&
            (fullest == NULL || share_of(m->facts) > share_of(fullest)))
            fullest = m->facts;
    used = size_text(fact_count(fullest, M_DB_BYTES_IN_USE));
    quota = size_text(fact_count(fullest, M_QUOTA));
    if (fullest == NULL)
        buf_appendf(b, "Quota:        unknown\n");
    else if (fact_count(fullest, M_QUOTA) <= 0)
        buf_appendf(b, "Quota:        none; %s used\n", used);
    else
        buf_appendf(b, "Quota:        %s of %s used (%.0f%%)\n", used, quota,
                    100 * share_of(fullest));
}

static void put_transfers(struct buf *b, const struct survey *s)
{
    const char *title = "Transfers:";

    FOR_EACH(m, s->members, s->member_count) {
        struct transfer_fact t;

        for (size_t kind = 0; facts_next_transfer(m->facts, &kind, &t); title = "") {
            CLEANUP(freep) char *text = progress_text(t.bytes, t.total, t.remaining_s);

            buf_appendf(b, "%-14s%s %s: %s\n", title, m->name, t.doing, text);
        }
    }
}

static void put_backup(struct buf *b, const struct survey *s)
{
    buf_appendf(b, "Last backup:  ");
    if (s->backup_time == 0) {
        buf_appendf(b, "none known\n");
        return;
    }
    put_time(b, s->backup_time);
    buf_appendf(b, " on %s\n", s->backup_host);
}

/* Metrics need no login, so only the failing host has the text of its error. */
static void put_no_backup(struct buf *b, const struct host_survey *host)
{
    const char *failing_host = host->cluster.offsite.failing_host;
    struct offsite_status own = {0};

    if (host->settings.is_member)
        (void)offsite_status_load(admin_offsite_status_path(&host->settings), &own);
    buf_appendf(b, "Off-host:     %s\n",
                host->cluster.offsite.is_unread ? "unknown" : "no backup yet");
    if (*own.error != '\0')
        buf_appendf(b, "              failing on %s: %s\n", host->name, own.error);
    else if (failing_host != NULL)
        buf_appendf(b, "              failing on %s: see %s there\n", failing_host,
                    host_or_pod("the journal of conclave-archive", POD_ARCHIVE_LOGS));
    else if (*own.damage != '\0')
        buf_appendf(b, "              %s\n", own.damage);
}

static void put_offsite(struct buf *b, const struct host_survey *host)
{
    const struct survey_offsite *o = &host->cluster.offsite;
    const int64_t times[] = {o->backup_time, o->archive_time, o->gap_time};
    static const char *const titles[] = {"Off-host:     backup of ", "              archive up to ",
                                         "              with a gap at "};

    if (!o->is_on && o->is_expected)
        buf_appendf(b, "Off-host:     off\n");
    if (o->is_on && o->backup_time == 0)
        put_no_backup(b, host);
    for (size_t i = 0; i < ARRAY_LEN(times) && times[i] > 0; i++) {
        buf_appendf(b, "%s", titles[i]);
        put_time(b, times[i]);
        buf_append_u8(b, '\n');
    }
}

static void put_restorable(struct buf *b, struct survey *s)
{
    const struct survey_offsite *o = &s->offsite;
    const char *revisions = offsite_range_revisions(s), *times = offsite_range_times(s);

    if (o->rehearsal.timeline == 0)
        return;
    buf_appendf(b, "Restorable:   %s", revisions != NULL ? revisions : "nothing");
    if (o->rehearsal.time_ms > 0) {
        buf_appendf(b, ", rehearsed ");
        put_time(b, o->rehearsal.time_ms / 1000);
    } else {
        buf_appendf(b, " is rehearsed yet");
    }
    if (times != NULL)
        buf_appendf(b, "\n              %s", times);
    if (o->trial_time > 0) {
        buf_appendf(b, "\n              trial restore of revision %" PRId64 " at ",
                    o->trial_revision);
        put_time(b, o->trial_time);
    } else {
        buf_appendf(b, "\n              %s", OFFSITE_NO_TRIAL);
    }
    buf_append_u8(b, '\n');
}

static void put_next_expiry(struct buf *b, const struct survey *s)
{
    const struct certificate *next = NULL;

    FOR_EACH(c, s->certificates, s->certificate_count)
        if (next == NULL || c->expires < next->expires)
            next = c;
    if (next == NULL) {
        buf_appendf(b, "Certificates: none\n");
        return;
    }
    buf_appendf(b, "Certificates: next expiry ");
    put_time(b, next->expires);
    buf_appendf(b, ", %s%s\n", next->name, next->is_managed ? "; automatic renewal" : "");
}

static void put_removal(struct buf *b, const struct removal *removal)
{
    CLEANUP(freep) char *text = removal_describe(removal), *advice = removal_advise(removal);

    if (text != NULL)
        buf_appendf(b, "Removal:      %s\n              %s\n", text, advice);
}

static void put_problems(struct buf *b, const struct texts *problems)
{
    for (size_t i = 0; i < MIN(problems->count, (size_t)PROBLEMS_SHOWN); i++)
        buf_appendf(b, "%s! %s\n", i == 0 ? "\n" : "", problems->items[i]);
    if (problems->count > PROBLEMS_SHOWN)
        buf_appendf(b, "! and %zu more in -w json\n", problems->count - PROBLEMS_SHOWN);
    if (problems->count > 0)
        buf_appendf(b, "For advice, run `conclave doctor`.\n");
}

static void put_cluster(struct buf *b, struct host_survey *host)
{
    struct survey *s = &host->cluster;
    const char *name = admin_setting(&host->settings, "cluster-name");

    buf_appendf(b, "Cluster%s%s", *name != '\0' ? " " : "", name);
    if (s->history.cluster_id != 0)
        buf_appendf(b, " (%" PRIx64 ")", s->history.cluster_id);
    buf_appendf(b, ": %s\n\n", verdict_name(s->verdict));
    if (s->member_count > 0) {
        put_table(b, s);
        buf_append_u8(b, '\n');
        put_redundancy(b, s);
        put_standbys(b, host);
    }
    if (s->version_holders.count > 0)
        buf_appendf(b,
                    "Upgrade:      the cluster version stays at %" PRId64
                    " until this release runs on %s\n",
                    s->cluster_version, texts_join(&s->pool, &s->version_holders, ", "));
    put_proxies(b, host);
    put_quota(b, s);
    buf_appendf(b, "Alarms:       %s\n",
                s->alarms.count > 0                        ? texts_join(&s->pool, &s->alarms, ", ")
                : fact(s->replicated, M_ALARM_ACTIVE) == 0 ? "none"
                                                           : "unknown");
    put_transfers(b, s);
    if (!in_pod() || !s->offsite.is_on) /* A pod makes no local backups. */
        put_backup(b, s);
    put_offsite(b, host);
    put_restorable(b, s);
    put_next_expiry(b, s);
    if (host->rotation != NULL)
        buf_appendf(b, "              %s\n", host->rotation);
    put_removal(b, &host->overview.removal);
    put_problems(b, &s->problems);
}

static void put_screen(struct buf *b, struct host_survey *s)
{
    if (s->failure != NULL)
        buf_appendf(b, "Failed: %s\n%s\n", s->failure, s->failure_advice);
    else
        put_cluster(b, s);
    /* Names and errors come from the network, and must not control the terminal. */
    for (size_t i = 0; i < b->len; i++)
        if (b->data[i] != '\n' && (b->data[i] < ' ' || b->data[i] > '~'))
            b->data[i] = '?';
}

static json_t *to_json(const struct host_survey *s)
{
    json_t *o = survey_json(&s->cluster);

    json_put_text(o, "host", s->name);
    json_object_set_new(o, "managed", json_boolean(s->settings.is_managed));
    json_put_text(o, "cluster_name", admin_setting(&s->settings, "cluster-name"));
    json_object_set_new(o, "hosts", verbatim_encode(s->overview.hosts_verbatim));
    json_object_set_new(o, "authority", verbatim_encode(s->overview.ca.verbatim));
    json_object_set_new(o, REMOVAL_FIELD, removal_encode(&s->overview.removal));
    json_put_text(o, "trust_error", s->trust_error);
    json_put_text(o, "renewal_error", s->renewal_error);
    if (s->is_removed || s->settings.is_managed)
        json_object_set_new(o, "removed", json_boolean(s->is_removed));
    if (s->failure != NULL)
        json_object_set_new(o, "host_failure",
                            json_pack("{ss ss}", "text", s->failure, "advice", s->failure_advice));
    return o;
}

static int run_status(const struct ctl_args *args)
{
    CLEANUP(host_survey_fini) struct host_survey s = {0};
    CLEANUP(buf_fini) struct buf screen = BUF_INIT;
    int r = host_survey_run(&s, args);

    if (r != 0)
        return r;
    status_assess(&s);
    put_screen(&screen, &s);
    admin_result(to_json(&s), "%.*s", (int)screen.len - 1, (const char *)screen.data);
    return (int)s.cluster.verdict;
}

static const struct ctl_flag flags[] = {HOST_SURVEY_FLAG("5s"), {0}};

const struct admin_command admin_status = {
    .cli =
        {.use = "status",
         .summary = "Show the members and the state of the cluster",
         .description =
             "The exit status is 0 if the cluster is healthy, 1 if it is degraded, and 2 if it has\n"
             "no quorum, is split or has an alarm. It is 3 if you may not read this host's files.",
         .flags = flags},
    .run = run_status,
    .runs_on_copy = true,
};
