/* `conclave status`: prints the survey on one screen. */
#include <inttypes.h>
#include <time.h>
#include "admin/cli/admin.h"
#include "admin/cli/output.h"
#include "admin/status/status_problems.h"
#include "admin/status/status_survey.h"
#include "lib/trust/fields.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

enum { COLUMNS = 7, PROBLEMS_SHOWN = 6, NAMES_SHOWN = 8, MIB = 1 << 20, GIB = 1 << 30 };

static char *size_text(int64_t bytes)
{
    if (bytes < MIB)
        return xasprintf("%.1f KiB", (double)bytes / 1024);
    return bytes >= GIB ? xasprintf("%.1f GiB", (double)bytes / GIB)
                        : xasprintf("%.1f MiB", (double)bytes / MIB);
}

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

static char *cell(const json_t *m, size_t column)
{
    static const char *const titles[COLUMNS] = {"NAME", "ADDRESS", "ROLE",     "STATE",
                                                "LAG",  "VERSION", "DISK FREE"};
    static const char *const keys[COLUMNS] = {"name", "peer_urls", "role",           "state",
                                              "lag",  "version",   "disk_free_bytes"};
    const json_t *value = json_object_get(m, keys[column]);

    if (m == NULL)
        return xstrdup(titles[column]);
    if (json_is_array(value))
        return status_host_of(json_string_value(json_array_get(value, 0)));
    if (json_is_integer(value))
        return column == COLUMNS - 1
                   ? size_text(json_integer_value(value))
                   : xasprintf("%" JSON_INTEGER_FORMAT, json_integer_value(value));
    return xstrdup(json_is_string(value) ? json_string_value(value) : "-");
}

/* Row 0 has the titles. */
static void put_table(struct buf *b, const json_t *members)
{
    int widths[COLUMNS] = {0};

    for (int pass = 0; pass < 2; pass++)
        for (size_t row = 0; row <= json_array_size(members); row++)
            for (size_t column = 0; column < COLUMNS; column++) {
                CLEANUP(freep) char *text =
                    cell(row > 0 ? json_array_get(members, row - 1) : NULL, column);

                if (pass == 0)
                    widths[column] = MAX(widths[column], (int)strlen(text) + 2);
                else if (column + 1 < COLUMNS)
                    buf_appendf(b, "%-*s", widths[column], text);
                else
                    buf_appendf(b, "%s\n", text);
            }
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *m = json_array_get(members, i);

        if (field_is(m, "state", "connected") && !field_flag(m, "unreachable") &&
            *field_text(m, "error") != '\0')
            buf_appendf(b, "(%s gives this host no details: %s)\n", field_text(m, "name"),
                        field_text(m, "error"));
    }
}

/* ---- the lines below ---- */

static void put_redundancy(struct buf *b, const json_t *result)
{
    const json_t *members = json_object_get(result, "members");
    int64_t tolerated = field_number(result, "failures_tolerated");
    int64_t running = field_number(result, "voters_available");

    for (size_t i = 0; i < json_array_size(members); i++)
        running += field_is(json_array_get(members, i), "role", "voter") &&
                   field_is(json_array_get(members, i), "state", "no leader");
    if (!field_flag(result, "quorum")) {
        buf_appendf(b, "Voters:       %" PRId64 " of %" PRId64 " running; no quorum\n", running,
                    field_number(result, "voters"));
        return;
    }
    buf_appendf(b, "Voters:       %" PRId64 " of %" PRId64 " available; the cluster can take ",
                field_number(result, "voters_available"), field_number(result, "voters"));
    if (tolerated == 0)
        buf_appendf(b, "no failure\n");
    else
        buf_appendf(b, "%" PRId64 " failure%s\n", tolerated, tolerated > 1 ? "s" : "");
}

static const char *name_at(const json_t *hosts, const char *address)
{
    for (size_t i = 0; i < json_array_size(hosts); i++)
        if (field_is(json_array_get(hosts, i), "address", address))
            return field_text(json_array_get(hosts, i), "name");
    return address;
}

static void put_standbys(struct buf *b, const json_t *result)
{
    const json_t *urls = json_object_get(result, "standbys"),
                 *hosts = json_object_get(result, "hosts");

    buf_appendf(b, "Standbys:     ");
    for (size_t i = 0; i < json_array_size(urls); i++) {
        CLEANUP(freep) char *address = status_host_of(json_string_value(json_array_get(urls, i)));

        buf_appendf(b, "%s%s", i > 0 ? ", " : "", name_at(hosts, address));
    }
    if (field_number(result, "standby_count") == 0)
        buf_appendf(b, "none");
    else if (json_array_size(urls) == 0)
        buf_appendf(b, "%" PRId64, field_number(result, "standby_count"));
    for (size_t i = 0, count = 0; i < json_array_size(hosts); i++)
        if (status_is_absent_standby(result, json_array_get(hosts, i)))
            buf_appendf(b, "%s%s", count++ == 0 ? "; absent: " : ", ",
                        field_text(json_array_get(hosts, i), "name"));
    buf_append_u8(b, '\n');
}

static void put_proxies(struct buf *b, const json_t *hosts)
{
    size_t count = 0;

    for (size_t i = 0; i < json_array_size(hosts); i++)
        if (field_is(json_array_get(hosts, i), "role", "proxy") && count++ < NAMES_SHOWN)
            buf_appendf(b, "%s%s", count == 1 ? "Proxy hosts:  " : ", ",
                        field_text(json_array_get(hosts, i), "name"));
    if (count > NAMES_SHOWN)
        buf_appendf(b, " and %zu more", count - NAMES_SHOWN);
    if (count > 0)
        buf_append_u8(b, '\n');
}

static double share_of(const json_t *m)
{
    int64_t quota = field_number(m, "quota_bytes");

    return quota > 0 ? (double)field_number(m, "db_bytes_in_use") / (double)quota : 0;
}

static void put_quota(struct buf *b, const json_t *members)
{
    CLEANUP(freep) char *used = NULL, *quota = NULL;
    const json_t *fullest = NULL;

    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *m = json_array_get(members, i);

        if (json_object_get(m, "db_bytes_in_use") != NULL &&
            (fullest == NULL || share_of(m) > share_of(fullest)))
            fullest = m;
    }
    used = size_text(field_number(fullest, "db_bytes_in_use"));
    quota = size_text(field_number(fullest, "quota_bytes"));
    if (fullest == NULL)
        buf_appendf(b, "Quota:        unknown\n");
    else if (field_number(fullest, "quota_bytes") == 0)
        buf_appendf(b, "Quota:        none; %s used\n", used);
    else
        buf_appendf(b, "Quota:        %s of %s used (%.0f%%)\n", used, quota,
                    100 * share_of(fullest));
}

static void put_alarms(struct buf *b, const json_t *alarms)
{
    buf_appendf(b, "Alarms:       %s",
                alarms == NULL                 ? "unknown"
                : json_array_size(alarms) == 0 ? "none"
                                               : "");
    for (size_t i = 0; i < json_array_size(alarms); i++)
        buf_appendf(b, "%s%s", i > 0 ? ", " : "", json_string_value(json_array_get(alarms, i)));
    buf_append_u8(b, '\n');
}

static void put_backup(struct buf *b, const json_t *backup)
{
    buf_appendf(b, "Last backup:  ");
    if (backup == NULL) {
        buf_appendf(b, "none known\n");
        return;
    }
    put_time(b, field_number(backup, "time"));
    buf_appendf(b, " on %s\n", field_text(backup, "host"));
}

static void put_next_expiry(struct buf *b, const json_t *certificates)
{
    const json_t *next = json_array_get(certificates, 0);

    for (size_t i = 1; i < json_array_size(certificates); i++)
        if (field_number(json_array_get(certificates, i), "expires") <
            field_number(next, "expires"))
            next = json_array_get(certificates, i);
    if (next == NULL) {
        buf_appendf(b, "Certificates: none\n");
        return;
    }
    buf_appendf(b, "Certificates: next expiry ");
    put_time(b, field_number(next, "expires"));
    buf_appendf(b, ", %s%s\n", field_text(next, "name"),
                field_flag(next, "managed") ? "; automatic renewal" : "");
}

static void put_problems(struct buf *b, const json_t *problems)
{
    size_t count = json_array_size(problems);

    for (size_t i = 0; i < MIN(count, (size_t)PROBLEMS_SHOWN); i++)
        buf_appendf(b, "%s! %s\n", i == 0 ? "\n" : "",
                    json_string_value(json_array_get(problems, i)));
    if (count > PROBLEMS_SHOWN)
        buf_appendf(b, "! and %zu more in -w json\n", count - PROBLEMS_SHOWN);
    if (count > 0)
        buf_appendf(b, "For advice, run `conclave doctor`.\n");
}

static void put_cluster(struct buf *b, const json_t *result)
{
    const json_t *members = json_object_get(result, "members");
    const char *name = field_text(result, "cluster_name"), *id = field_text(result, "cluster_id");
    CLEANUP(freep) char *rotation = status_rotation(result);

    buf_appendf(b, "Cluster%s%s%s%s%s: %s\n\n", *name != '\0' ? " " : "", name,
                *id != '\0' ? " (" : "", id, *id != '\0' ? ")" : "", field_text(result, "verdict"));
    if (json_array_size(members) > 0) {
        put_table(b, members);
        buf_append_u8(b, '\n');
        put_redundancy(b, result);
        put_standbys(b, result);
    }
    put_proxies(b, json_object_get(result, "hosts"));
    put_quota(b, members);
    put_alarms(b, json_object_get(result, "alarms"));
    put_backup(b, json_object_get(result, "last_backup"));
    put_next_expiry(b, json_object_get(result, "certificates"));
    if (rotation != NULL)
        buf_appendf(b, "              %s\n", rotation);
    put_problems(b, json_object_get(result, "problems"));
}

static void put_screen(struct buf *b, const json_t *result)
{
    const json_t *failure = json_object_get(result, "host_failure");

    if (failure != NULL)
        buf_appendf(b, "Failed: %s\n%s\n", field_text(failure, "text"),
                    field_text(failure, "advice"));
    else
        put_cluster(b, result);
    /* Names and errors come from the network, and must not control the terminal. */
    for (size_t i = 0; i < b->len; i++)
        if (b->data[i] != '\n' && (b->data[i] < ' ' || b->data[i] > '~'))
            b->data[i] = '?';
}

static int run_status(const struct ctl_args *args)
{
    CLEANUP(host_survey_fini) struct host_survey s = {0};
    CLEANUP(buf_fini) struct buf screen = BUF_INIT;
    enum status_verdict verdict;

    if (host_survey_run(&s, args) < 0)
        return -1;
    verdict = status_judge(&s);
    put_screen(&screen, s.result);
    admin_result(json_incref(s.result), "%.*s", (int)screen.len - 1, (const char *)screen.data);
    return (int)verdict;
}

static const struct ctl_flag flags[] = {HOST_SURVEY_FLAG("1300ms"), {0}};

const struct admin_command admin_status = {
    .cli =
        {.use = "status",
         .summary = "Show the members and the state of the cluster",
         .description =
             "The exit status is 0 if the cluster is healthy, 1 if it is degraded, and 2 if it has\n"
             "no quorum, is split or has an alarm.",
         .flags = flags},
    .run = run_status,
};
