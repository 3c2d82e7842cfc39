/* The command `conclavectl doctor`: its flags and the order of its steps. It writes no key. */
#include "ctl/doctor/doctor.h"

#include <stdlib.h>
#include "ctl/cmd.h"

static void doctor_fini(struct doctor *d)
{
    for (size_t i = 0; i < d->member_count; i++) {
        free(d->members[i].name);
        scrape_fini(&d->members[i].metrics);
        ctl_answer_free(d->members[i].status);
    }
    free(d->members);
    if (d->channel != NULL)
        grpc_channel_free(d->channel);
    report_fini(&d->report);
}

static int run_doctor(struct ctl *c, struct ctl_args *a)
{
    CLEANUP(doctor_fini) struct doctor d = {.ctl = c};
    int64_t sample_ns = ctl_args_int(a, "sample"), hot_rate = ctl_args_int(a, "hot-rate");
    bool local = ctl_args_bool(a, "local");

    d.sync_s_max = (double)ctl_args_int(a, "max-sync") / 1e9;
    if (a->argc != 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "doctor takes no arguments");
    if (sample_ns < 0 || hot_rate < 0 || d.sync_s_max < 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "--sample, --hot-rate and --max-sync cannot be negative");
    ctl_globals(c);
    if (c->format == CTL_FORMAT_FIELDS || c->format == CTL_FORMAT_PROTOBUF)
        ctl_die(CTL_EXIT_BAD_FEATURE, "doctor writes simple, table or json");
    c->is_quiet = true;
    if (!local) {
        doctor_survey(&d);
        doctor_check_members(&d);
        doctor_check_prefixes(&d, (uint64_t)sample_ns, (double)hot_rate);
    }
    if (local || ctl_args_given(a, "dir"))
        doctor_check_machine(&d, ctl_args_string(a, "dir"));
    return report_print(&d.report, c->format == CTL_FORMAT_JSON);
}

static const struct ctl_flag flags[] = {
    CTL_STRING("dir", ".", "Check this machine too, with the disk of this directory"),
    CTL_INT("hot-rate", "1000", "Writes per second from which one prefix is a warning"),
    CTL_BOOL("local", "Check only this machine; no cluster is needed"),
    {.name = "max-sync",
     .type = CTL_FLAG_DURATION,
     .initial = "10ms",
     .usage = "Time within which 99% of disk syncs should end"},
    {.name = "sample",
     .type = CTL_FLAG_DURATION,
     .initial = "1s",
     .usage = "Time to watch the writes for hot prefixes; 0 skips that"},
    CTL_FLAGS_END,
};
const struct ctl_command cmd_doctor = {
    .use = "doctor [options]",
    .needs_whole_name = true,
    .summary = "Checks the cluster and its machines, and gives advice",
    .description = "The exit status is 0 if all is well, 1 for warnings and 2 for failures.",
    .flags = flags,
    .run = run_doctor,
};
