/* `conclavectl doctor`: the checks of lib/survey with conclavectl's connection flags. It writes no key. */
#include <stdlib.h>
#include "ctl/cmd.h"
#include "ctl/ctl.h"
#include "lib/loop/loop.h"
#include "lib/survey/doctor_flags.h"
#include "lib/survey/report.h"
#include "lib/survey/survey_run.h"
#include "lib/survey/visit.h"
#include "lib/util/xmalloc.h"

static struct grpc_channel *connect_to(void *user, const char *url, bool logs_in,
                                       struct grpc_error *error)
{
    struct ctl *c = user;
    char *name = c->user;
    struct grpc_channel *channel;

    c->user = logs_in ? name : NULL;
    channel = ctl_connect_one(c, ctl_string(url), error);
    c->user = name;
    return channel;
}

static void check_own_certificate(struct checkup *d)
{
    CLEANUP(freep) char *expiry = tls_cert_expiry(d->visit->access.tls.cert, 0);

    if (expiry != NULL)
        checkup_add(d, GRADE_FAILED, 0, "the one of --cert %s", expiry);
}

static const struct check checks_of_client[] = {
    /* Fails if the client certificate that you pass with `--cert` has expired. */
    {"certificates", .run = check_own_certificate,
     .advice = "Renew the certificate or its CA; no restart is needed."},
    {0},
};

static void examine(struct ctl *c, struct checkup *d)
{
    CLEANUP(freep) char *basic = c->user != NULL ? v2_http_basic(c->user, c->password) : NULL;
    struct survey_args args = {
        .access[PORT_CLIENT] = {.tls = {ctl_args_string(c->args, "cert"),
                                        ctl_args_string(c->args, "key"),
                                        ctl_args_string(c->args, "cacert"),
                                        ctl_args_bool(c->args, "insecure-skip-tls-verify")},
                                .wants_tls = c->tls != NULL,
                                .tls_name = c->tls_name},
        .timeout_ms = loop_ms_from_ns(c->command_ns),
    };
    CLEANUP(visit_fini) struct visit v = {.checkup = d,
                                          .loop = c->loop,
                                          .access = args.access[PORT_CLIENT],
                                          .connect = connect_to,
                                          .user = c};

    v.access.authorization = basic;
    v.access.timeout_ms = args.timeout_ms;
    FOR_EACH(url, c->endpoints, c->endpoint_count)
        texts_add(&d->survey->pool, &v.endpoints, *url);
    visit_endpoints(&v);
    args.client_urls = v.endpoints;
    args.members = v.members;
    survey_run(d->survey, &args);
    visit_members(&v);
    checkup_run(d, checks_of_cluster);
    checkup_run(d, checks_of_members);
    checkup_run(d, checks_of_client);
    checkup_run(d, checks_of_writes);
    d->visit = NULL;
}

static int run_doctor(struct ctl *c, struct ctl_args *a)
{
    CLEANUP(survey_fini) struct survey survey = {0};
    struct checkup d = {.survey = &survey};
    const char *why = doctor_read_flags(&d, a);

    if (a->argc != 0 || why != NULL)
        ctl_die(CTL_EXIT_BAD_ARGS, "%s", a->argc != 0 ? "doctor takes no arguments" : why);
    survey_prepare_process();
    ctl_globals(c);
    if (c->format == CTL_FORMAT_FIELDS || c->format == CTL_FORMAT_PROTOBUF)
        ctl_die(CTL_EXIT_BAD_FEATURE, "doctor writes simple, table or json");
    c->is_quiet = true;
    if (!ctl_args_bool(a, "local"))
        examine(c, &d);
    if (d.dir != NULL)
        checkup_run(&d, checks_of_machine);
    return report_print(&d, c->format == CTL_FORMAT_JSON);
}

static const struct ctl_flag flags[] = {DOCTOR_FLAGS, CTL_FLAGS_END};
const struct ctl_command cmd_doctor = {
    .use = "doctor [options]",
    .needs_whole_name = true,
    .summary = "Check the cluster and its machines, and give advice",
    .description = "The exit status is 0 if all is well, 1 for warnings and 2 for failures.",
    .flags = flags,
    .run = run_doctor,
};
