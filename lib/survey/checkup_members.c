/* Checks of the members' metrics. An absent metric, as with etcd or an older release, yields no finding. */
#include "lib/survey/checkup.h"

#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <string.h>
#include "lib/survey/causes.h"
#include "lib/util/process/pod.h"

enum { CLOCK_OFFSET_S_MAX = 1, HOUR_S = 3600, RECENT_S = 7 * 24 * HOUR_S };
static const double share_warning = 0.8, share_failed = 0.95, default_heartbeat_s = 0.1;

#define FREE_QUOTA                                                                                 \
    "Raise quota-backend-bytes if the disks have room, which loses nothing. Otherwise find the "   \
    "largest prefixes with `conclavectl top`, and delete keys that you do not need."

/* Under CORRUPT nothing can be deleted, and a compaction would discard the evidence. */
static const char *advise_on_alarm(const struct survey_member *m)
{
    bool is_only_space = m->alarm != NULL ? strstr(m->alarm, "NOSPACE") != NULL
                                          : fact_at(m->facts, M_ALARMS, "type=\"NOSPACE\"") > 0;

    if (!is_only_space || fact_at(m->facts, M_ALARMS, "type=\"CORRUPT\"") > 0)
        return "CORRUPT: the member that the alarm names may have the right data, so replace none yet. Start any missing members, and a majority repairs the members that differ; if no majority agrees, see docs/emergencies.md#data-differs. If the alarm outlasts the repair, run `conclavectl alarm disarm`.";
    if (strcmp(facts_setting(m->facts, "quota-auto-compaction").text, "true") == 0)
        return "NOSPACE: " FREE_QUOTA " The alarm then ends by itself.";
    return "NOSPACE: " FREE_QUOTA
           " Their space is free after `conclavectl compaction --physical REVISION`, which discards the history before that revision. In both cases, end with `conclavectl alarm disarm`. Give these commands the connection flags of this one.";
}

static void check_alarms(struct checkup *d, const struct survey_member *m)
{
    double active = fact(m->facts, M_ALARM_ACTIVE);

    if (m->alarm != NULL)
        checkup_add(d, GRADE_FAILED, 1, "%s reports %s", m->name, m->alarm)->advice =
            advise_on_alarm(m);
    else if (active > 0)
        checkup_add(d, GRADE_FAILED, 0, "%s reports one; see `alarm list`", m->name)->advice =
            advise_on_alarm(m);
    else if (active == 0 || m->has_status)
        checkup_add(d, GRADE_OK, 0, "%s reports none", m->name);
}

static void check_v2_access(struct checkup *d, const struct survey_member *m)
{
    double exposed = fact(m->facts, M_OPEN_TO_V2);

    if (!isnan(exposed))
        checkup_add(d, grade_of(exposed > 0, false), 0,
                    exposed > 0 ? "%s serves v2 keys without a login, although v3 auth is enabled"
                                : "%s does not let v2 clients bypass v3 auth",
                    m->name);
}

static void check_repairs(struct checkup *d, const struct survey_member *m)
{
    double count = fact_at(m->facts, M_REPAIRS, "cause=\"keyspace\"") +
                   fact_at(m->facts, M_REPAIRS, "cause=\"wal\""),
           age_s;

    if (isnan(count))
        return;
    age_s = m->facts->answered_s - fact(m->facts, M_LAST_REPAIR);
    if (fact_is(m->facts, M_UNDER_REPAIR))
        checkup_add(d, GRADE_FAILED, count,
                    "%s is repairing its data; its /health has the progress", m->name);
    else if (count > 0)
        checkup_add(d, grade_of(age_s < RECENT_S, false), count,
                    "%s has repaired itself: %.0f in total, the last %.0f h ago", m->name, count,
                    age_s > 0 ? age_s / HOUR_S : 0);
    else
        checkup_add(d, GRADE_OK, 0, "%s reports none", m->name);
}

static const char *bucket_text(struct checkup *d, struct bucket b)
{
    return isinf(b.high) ? pool_printf(&d->survey->pool, "over %g ms", b.low * 1e3)
                         : pool_printf(&d->survey->pool, "%g to %g ms", b.low * 1e3, b.high * 1e3);
}

static void check_sync(struct checkup *d, const struct survey_member *m)
{
    struct bucket b;

    if (fact_quantile(m->facts, M_FSYNC, "", 0.99, &b))
        checkup_add(d, grade_of(b.low >= d->sync_s_max, false), b.low,
                    "%s: %s (99th percentile since its start)", m->name, bucket_text(d, b));
}

static void check_round_trips(struct checkup *d, const struct survey_member *m)
{
    double heartbeat_s =
        fact_is(m->facts, M_HEARTBEAT) ? fact(m->facts, M_HEARTBEAT) : default_heartbeat_s;

    FOR_EACH(to, d->members, d->member_count) {
        struct finding *f;
        struct bucket b;
        char labels[32];

        snprintf(labels, sizeof(labels), "To=\"%" PRIx64 "\"", to->id);
        if (!fact_quantile(m->facts, M_ROUND_TRIP, labels, 0.9, &b))
            continue;
        f = checkup_add(d, grade_of(b.low >= heartbeat_s, false), b.low,
                        "%s to %s: %s (90th percentile)", m->name, to->name, bucket_text(d, b));
        if (isinf(b.high))
            f->advice =
                "One of the two has hung at times, or their link is congested. Check their logs and the load of their hosts.";
    }
}

static void check_clock(struct checkup *d, const struct survey_member *m)
{
    const struct source *failed = survey_failure_of(m);
    double offset_s =
        facts_clock_offset_s(m->facts != NULL || failed == NULL ? m->facts : failed->unverified);

    if (!isnan(offset_s))
        checkup_add(d, grade_of(fabs(offset_s) > CLOCK_OFFSET_S_MAX, false), fabs(offset_s),
                    "%s is %.2f s %s this host", m->name, fabs(offset_s),
                    offset_s < 0 ? "behind" : "ahead of");
    else if (cause_of_member(m) == CAUSE_CLOCK)
        checkup_add(d, GRADE_WARNING, 0,
                    "%s and this host disagree on whether a certificate is current", m->name);
}

static void check_files(struct checkup *d, const struct survey_member *m)
{
    double used = fact(m->facts, M_FDS_OPEN), limit = fact(m->facts, M_FDS_MAX),
           share = used / limit;
    bool is_low = limit < DOCTOR_FILES_MIN;

    if (!isnan(share))
        checkup_add(d, grade_of(share > share_warning || is_low, share > share_failed), share,
                    "%s uses %.0f of %.0f", m->name, used, limit);
}

/* A member whose disk is full may have lost its stored, and with it these metrics. */
static bool has_quota(const struct survey_member *m)
{
    return fact_count(m->facts, M_QUOTA) > 0 && fact_count(m->facts, M_DB_BYTES_IN_USE) >= 0;
}

static void check_quota(struct checkup *d, const struct survey_member *m)
{
    double quota = fact(m->facts, M_QUOTA), share = fact(m->facts, M_DB_BYTES_IN_USE) / quota;

    if (has_quota(m))
        checkup_add(d, grade_of(share > share_warning, share > share_failed), share,
                    "%s uses %.0f%% of %.0f MiB", m->name, 100 * share, quota / DOCTOR_MIB);
}

static void check_space(struct checkup *d, const struct survey_member *m)
{
    double data = (double)facts_disk_free(m->facts, "data"),
           wal = (double)facts_disk_free(m->facts, "wal");
    double quota = fact(m->facts, M_QUOTA);
    double growth = has_quota(m) ? fmax(quota - fact(m->facts, M_DB_BYTES_IN_USE), 0) : 0;
    /* The bounds of docs/sizing.md: the keyspace at its quota, and the WAL with a spare segment. */
    double keyspace =
        has_quota(m) ? fmax(2 * quota + 128 * DOCTOR_MIB - fact(m->facts, M_DB_FILE_BYTES), 0) : 0;
    double needed = fmax(growth, keyspace) + 384 * DOCTOR_MIB;
    enum grade grade = grade_of(data < needed, data < DOCTOR_FREE_BYTES_MIN);

    if (data >= 0 && data < DISK_FULL_BYTES)
        checkup_add(d, grade, -data, "%s has %.0f MiB free: its disk is full", m->name,
                    data / DOCTOR_MIB)
            ->advice = cause_advice(CAUSE_DISK_FULL);
    else if (data >= 0 && has_quota(m))
        checkup_add(
            d, grade, -data,
            "%s has %.0f MiB free for %.0f MiB of unused quota; the files may grow by %.0f MiB",
            m->name, data / DOCTOR_MIB, growth / DOCTOR_MIB, needed / DOCTOR_MIB);
    else if (data >= 0)
        checkup_add(d, grade, -data, "%s has %.0f MiB free", m->name, data / DOCTOR_MIB);
    if (wal >= 0 && wal < DOCTOR_FREE_BYTES_MIN && wal != data)
        checkup_add(d, GRADE_FAILED, -wal, "%s has %.0f MiB free for its log", m->name,
                    wal / DOCTOR_MIB);
}

static void check_kept(struct checkup *d, const struct survey_member *m)
{
    double count = fact(m->facts, M_KEPT_KEYSPACES);
    bool has_entries = fact(m->facts, M_KEPT_ENTRY_FILES) > 0;

    if (count > 0)
        checkup_add(d, GRADE_WARNING, count, "%s keeps %.0f former %s in member/db.kept-*%s",
                    m->name, count, count == 1 ? "keyspace" : "keyspaces",
                    has_entries ? ", and later requests in member/entries.kept-*" : "");
    else if (has_entries)
        checkup_add(d, GRADE_WARNING, 0, "%s keeps requests in member/entries.kept-*", m->name);
    else if (count == 0)
        checkup_add(d, GRADE_OK, 0, "%s keeps no former keyspace", m->name);
}

/* NULL: unknown. */
static const char *version_of(struct checkup *d, const struct survey_member *m)
{
    struct label own = fact_label(m->facts, M_VERSION, "version"),
                 api = fact_label(m->facts, M_SERVER_VERSION, "server_version");

    if (*own.text != '\0')
        return pool_printf(&d->survey->pool, "Conclave %s", own.text);
    return *api.text != '\0' ? pool_printf(&d->survey->pool, "server version %s", api.text) : NULL;
}

static void check_versions(struct checkup *d)
{
    const char *first = NULL, *first_name = NULL;

    FOR_EACH(m, d->members, d->member_count) {
        const char *version = version_of(d, m);

        if (first == NULL) {
            first = version;
            first_name = m->name;
        } else if (version != NULL && strcmp(version, first) != 0) {
            checkup_add(d, GRADE_WARNING, 0, "%s runs %s, %s runs %s", first_name, first, m->name,
                        version);
        }
    }
    if (d->survey->version_holders.count > 0)
        checkup_add(d, GRADE_WARNING, 0,
                    "the cluster version stays at %" PRId64 " until the newest release runs on %s",
                    d->survey->cluster_version,
                    texts_join(&d->survey->pool, &d->survey->version_holders, ", "));
    if (first != NULL && !checkup_has_found(d))
        checkup_add(d, GRADE_OK, 0, "%s", first);
}

/* Each setting is compared with that of the first member that reports it. */
static void check_settings(struct checkup *d, const struct survey_member *m)
{
    static const enum metric families[] = {M_STORED_SETTING, M_RAFTD_SETTING, M_GATEWAY_SETTING};

    for (size_t i = 0; i < ARRAY_LEN(families); i++)
        for (struct sample s = {0}; facts_next(m->facts, families[i], &s);) {
            struct label name = sample_label(&s, "name"), value = sample_label(&s, "value");
            const struct survey_member *first = d->members;

            while (first != m && *facts_setting(first->facts, name.text).text == '\0')
                first++;
            if (*value.text != '\0' &&
                strcmp(facts_setting(first->facts, name.text).text, value.text) != 0)
                checkup_add(d, GRADE_WARNING, 0, "%s is %s on %s, but %s on %s", name.text,
                            facts_setting(first->facts, name.text).text, first->name, value.text,
                            m->name);
        }
}

static void count_settings(struct checkup *d)
{
    FOR_EACH(m, d->members, d->member_count)
        if (fact_is(m->facts, M_RAFTD_SETTING) && !checkup_has_found(d))
            checkup_add(d, GRADE_OK, 0, "the members that report them agree");
}

#define OF_METRICS .needs_metrics = true, .advice

const struct check checks_of_members[] = {
    /* Fails if the alarm NOSPACE or [CORRUPT](../emergencies.md#data-differs) is active. The advice is for
     * the one that is. */
    {"alarms", check_alarms, .needs_metrics = true},
    /* Warns if anonymous clients can [use v2 keys](../security.md#the-v2-api) although v3
     * authentication is enabled. */
    {"v2-access", check_v2_access,
     OF_METRICS =
         "Enable v2 auth, and grant the role guest only what clients need. If none needs v2, "
         "add the v2 role conclave-closed, which keeps the keys."},
    /* Fails while a member is being repaired. It warns for
     * {checkup_members.c: RECENT_S s} after a repair. */
    {"repairs", check_repairs,
     OF_METRICS = "That member found corruption. Check its log and its disk."},
    /* Warns if the 99th percentile of a member's WAL fsync time is above `--max-sync`
     * ({CHECKUP_SYNC_MS_MAX ms}). */
    {"disk-sync", check_sync,
     OF_METRICS =
         "Every write waits for an fsync. Give the member an SSD of its own (docs/operations.md#move-the-data-to-another-disk).",
     .pod_advice = "Every write waits for an fsync. Use a storage class with faster disks."},
    /* Warns if the 90th percentile of the round-trip time between two members is above the
     * heartbeat interval. */
    {"round-trip", check_round_trips,
     OF_METRICS =
         "Raise heartbeat-interval to the round-trip time, and election-timeout to ten times that."},
    /* Warns if the clock of a member differs from the clock of this host by more than
     * {checkup_members.c: CLOCK_OFFSET_S_MAX s}. */
    {"clock", check_clock, OF_METRICS = "Run `timedatectl set-ntp true` on both hosts.",
     .pod_advice = "Synchronize the clocks of both nodes."},
    /* Warns if a member's limit on open files is below {DOCTOR_FILES_MIN}, or if the member uses
     * more than {share_warning %} of the limit. It fails above {share_failed %}. */
    {"open-files", check_files,
     OF_METRICS = "Raise LimitNOFILE, or find the client that leaks connections.",
     .pod_advice =
         "Raise the container runtime's limit, or find the client that leaks connections."},
    /* Warns if a member's keyspace takes more than {share_warning %} of the quota. It fails above
     * {share_failed %}. */
    {"quota", check_quota,
     OF_METRICS =
         "Raise quota-backend-bytes if the disks have room, which loses nothing. Otherwise find the largest prefixes with `conclavectl top`, and delete keys that you do not need. Only a compaction frees their space, and it discards history (docs/emergencies.md#space-quota-exceeded)."},
    /* Warns if a member's disk has less free space than [its files may still grow
     * by](../sizing.md#hosts). It fails if less than {DOCTOR_FREE_BYTES_MIN bytes} is
     * free. */
    {"disk-space", check_space,
     OF_METRICS =
         "Free some space, for example with `conclave clean`, or lower quota-backend-bytes.",
     .pod_advice =
         "Enlarge the claim with `kubectl edit pvc CLAIM`, or lower quota-backend-bytes."},
    /* Warns if a member keeps a [copy of a former keyspace](diverged-data.md) or [Raft
     * entries that were replaced](diverged-data.md). Conclave never deletes these files,
     * because they may contain writes that the cluster lacks. */
    {"kept-data", check_kept,
     OF_METRICS =
         "That member has kept a copy of its earlier data. If removed members have run with old data, disks were rolled back, or data has differed, it may have writes that the cluster lacks (docs/reference/diverged-data.md). Otherwise delete it with `conclave clean` there.",
     .pod_advice =
         "That member has kept a copy of its earlier data. If volumes were rolled back or the members have differed, it may have writes that the cluster lacks (docs/reference/diverged-data.md). Otherwise delete it with " POD_CLEAN
         "."},
    /* Warns if a certificate or its CA expires within {checkup_certificates.c: DAYS_MIN} days, and
     * fails once it has expired. Managed certificates are renewed automatically, so only `conclave
     * doctor` warns about them, once no more than a quarter of their lifetime is left. Certificates
     * of `peer-auto-tls` are ignored, because no peer verifies them. */
    {"certificates", check_member_certificates, check_other_certificates,
     OF_METRICS = "Renew the certificate or its CA; no restart is needed."},
    /* Warns if the members run different releases, or if one holds the cluster version back. */
    {"versions", .run = check_versions, OF_METRICS = "Finish the upgrade, one member at a time."},
    /* Warns if the members differ in a setting that should be the same on all of them. These are
     * `auto-compaction-mode`, `auto-compaction-retention`, `quota-backend-bytes`,
     * `quota-auto-compaction`, `max-request-bytes`, `max-txn-ops`, `heartbeat-interval`,
     * `election-timeout`, `replace-after`, `enable-v2`, `enable-grpc-gateway`, `console`,
     * `auth-open-cluster-info` and the kind of `auth-token`. The values are compared as text, so
     * `1h` differs from `60m`. */
    {"settings", check_settings, count_settings,
     OF_METRICS =
         "Give all members the same value, and restart them one at a time. Otherwise the behavior depends on which member leads or is asked."},
    {0},
};
