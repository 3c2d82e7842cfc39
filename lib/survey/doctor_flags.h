/* The flags of both doctors. */
#ifndef CONCLAVE_SURVEY_DOCTOR_FLAGS_H
#define CONCLAVE_SURVEY_DOCTOR_FLAGS_H

#include "lib/cli/ctl_flags.h"
#include "lib/survey/checkup.h"

/* clang-format off */
#define DOCTOR_QUOTE(n) #n
#define DOCTOR_DURATION(n, unit) DOCTOR_QUOTE(n) unit
#define DOCTOR_FLAG(n, t, i, u) {.name = (n), .type = CTL_FLAG_##t, .initial = (i), .usage = (u)}
#define DOCTOR_FLAGS \
    DOCTOR_FLAG("dir", STRING, ".", "also check this machine and the disk of this directory"), \
    DOCTOR_FLAG("hot-rate", INT, "1000", "warn of a prefix with this many writes per second"), \
    DOCTOR_FLAG("local", BOOL, "false", "check only this machine; no cluster is needed"), \
    DOCTOR_FLAG("max-backup-age", DURATION, DOCTOR_DURATION(CHECKUP_BACKUP_AGE_H_MAX, "h"), "warn if the last backup is older; 0 disables the check"), \
    DOCTOR_FLAG("max-sync", DURATION, DOCTOR_DURATION(CHECKUP_SYNC_MS_MAX, "ms"), "limit for the 99th percentile of fsync latency"), \
    DOCTOR_FLAG("sample", DURATION, "1s", "time to sample writes for hot prefixes; 0 disables the check")
/* clang-format on */

/* Sets the limits of a checkup by these flags. Returns NULL, or what is wrong with them. */
static inline const char *doctor_read_flags(struct checkup *d, const struct ctl_args *a)
{
    d->sync_s_max = (double)ctl_args_int(a, "max-sync") / 1e9;
    d->backup_age_s_max = (double)ctl_args_int(a, "max-backup-age") / 1e9;
    d->sample_ns = (uint64_t)ctl_args_int(a, "sample");
    d->hot_rate = (double)ctl_args_int(a, "hot-rate");
    d->dir =
        ctl_args_bool(a, "local") || ctl_args_given(a, "dir") ? ctl_args_string(a, "dir") : NULL;
    if (ctl_args_int(a, "sample") < 0 || d->hot_rate < 0 || d->sync_s_max < 0 ||
        d->backup_age_s_max < 0)
        return "--sample, --hot-rate, --max-sync and --max-backup-age cannot be negative";
    return NULL;
}

#endif
