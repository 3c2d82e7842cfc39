/* See offsite_metrics.h. Metrics need no login, so they name neither the location nor an object. */
#include "gatewayd/status/offsite_metrics.h"

#include <stdlib.h>
#include <string.h>
#include "lib/metrics/metrics.h"
#include "lib/offsite/status.h"
#include "lib/util/buf.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"

static void put_number(struct buf *b, const char *name, const char *help, int64_t number)
{
    metrics_u64(b, name, "gauge", help, (uint64_t)MAX(number, 0));
}

/* With milliseconds, because a range may have no whole second. */
static void put_time(struct buf *b, const char *name, const char *help, int64_t time_ms)
{
    metrics_family(b, name, "gauge", help);
    buf_appendf(b, "%s %.3f\n", name, (double)MAX(time_ms, 0) / 1000);
}

/* A service that has stopped writing its status counts as failing. */
static void put_uploads(const struct offsite_status *s, int64_t now_ms, struct buf *b)
{
    const int64_t silent_ms = 4 * OFFSITE_STATUS_PERIOD_S * 1000;
    int64_t since_ms = s->failing_since_ms > 0              ? s->failing_since_ms
                       : s->updated_ms < now_ms - silent_ms ? s->updated_ms
                                                            : now_ms;

    put_number(b, "conclave_offsite_backup_timestamp_seconds",
               "Unix time of the newest verified off-host backup, or 0.", s->backup_ms / 1000);
    put_number(b, "conclave_offsite_backup_interval_seconds", "The time between off-host backups.",
               s->interval_s);
    put_number(b, "conclave_offsite_failing_seconds",
               "For how long this host's conclave-archive has been failing, or 0.",
               (now_ms - since_ms) / 1000);
    if (!s->archive)
        return;
    put_number(b, "conclave_offsite_archive_timestamp_seconds",
               "Unix time up to which the off-host copies can be restored, or 0.",
               MAX(s->archive_ms, s->backup_ms) / 1000);
    put_number(b, "conclave_offsite_gap_timestamp_seconds",
               "Unix time of the newest gap in the archive, or 0.", s->gap_ms / 1000);
}

static void put_rehearsal(const struct offsite_status *s, struct buf *b)
{
    put_number(b, "conclave_offsite_timeline",
               "The number of the timeline to which this cluster writes its off-host backups.",
               strtoll(s->timeline, NULL, 10));
    put_time(b, "conclave_offsite_rehearsal_timestamp_seconds",
             "Unix time of the last rehearsal of a restore, or 0.", s->rehearsed_ms);
    put_number(b, "conclave_offsite_restorable_first_revision",
               "The first revision that the last rehearsal found restorable, or 0.",
               s->restorable_first_revision);
    put_number(b, "conclave_offsite_restorable_last_revision",
               "The last revision that the last rehearsal found restorable, or 0.",
               s->restorable_last_revision);
    put_time(b, "conclave_offsite_restorable_first_timestamp_seconds",
             "The earliest Unix time that the last rehearsal found restorable, or 0.",
             s->restorable_first_ms);
    put_time(b, "conclave_offsite_restorable_last_timestamp_seconds",
             "The latest Unix time that the last rehearsal found restorable, or 0.",
             s->restorable_last_ms);
    put_number(b, "conclave_offsite_broken",
               "1 if the newest state cannot be restored from the off-host backups.", s->is_broken);
    put_number(
        b, "conclave_offsite_rival_timeline",
        "The number of a timeline that another cluster is writing to the same backup location, or 0.",
        *s->competitor != '\0' ? MAX(strtoll(s->competitor, NULL, 10), 1) : 0);
    put_time(
        b, "conclave_offsite_damage_timestamp_seconds",
        "Unix time at which a lost or corrupt object was last found in the off-host backups, or 0.",
        s->damage_ms);
    put_time(b, "conclave_offsite_trial_timestamp_seconds",
             "Unix time of the last successful trial restore, or 0.", s->trial_ms);
    put_number(b, "conclave_offsite_trial_revision",
               "The revision of the last successful trial restore, or 0.", s->trial_revision);
}

void offsite_metrics(const char *path, uint64_t cluster_id, int64_t now_ms, struct buf *b)
{
    struct offsite_status s;

    if (offsite_status_load(path, &s) < 0 || (s.cluster_id != 0 && s.cluster_id != cluster_id))
        return;
    put_uploads(&s, now_ms, b);
    if (*s.location != '\0')
        put_number(
            b, "conclave_offsite_location_checksum",
            "A checksum of the name of the off-host backup location. It should be the same on all members.",
            crc32c(0, s.location, strlen(s.location)));
    if (*s.timeline != '\0') /* Without a timeline there is nothing to rehearse. */
        put_rehearsal(&s, b);
}
