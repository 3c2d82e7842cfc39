/* See ctl_moment.h. */
#include "ctl/requests/ctl_moment.h"

#include <inttypes.h>
#include <stdio.h>
#include "ctl/requests/ctl_retry.h"
#include "lib/cli/moment.h"
#include "lib/util/clock.h"

Conclavepb__TimesResponse *ctl_moment_times(struct ctl *c, const Conclavepb__TimesRequest *request,
                                            bool retries)
{
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    ProtobufCMessage *response = NULL;
    Conclavepb__TimesResponse *r;
    uint64_t since_ns = loop_clock_ns();
    int code;

    do
        code = ctl_try(c, &etcd_method_times, request, &response, &error);
    while (code != 0 && retries && ctl_retry(c, since_ns, &error));
    if (code != 0 && code != GRPC_UNIMPLEMENTED)
        ctl_die(CTL_EXIT_ERROR, "%s", error.message);
    r = (Conclavepb__TimesResponse *)(void *)response;
    if (r != NULL && (r->header == NULL || r->n_times_ms != request->n_revisions ||
                      r->n_revisions != request->n_times_ms))
        ctl_die(CTL_EXIT_ERROR, "the server's response with the times of revisions is malformed");
    return r;
}

NORETURN static void fail_without_times(void)
{
    ctl_die(CTL_EXIT_ERROR, "this server does not record the times of revisions; give a "
                            "revision, which \"conclavectl history\" helps to find");
}

static struct moment parse(struct ctl *c, const char *text)
{
    const Conclavepb__TimesRequest request = CONCLAVEPB__TIMES_REQUEST__INIT;
    Conclavepb__TimesResponse *clock = NULL;
    struct moment moment;
    char *why;

    if (!moment_is_revision(text))
        clock = ctl_moment_times(c, &request, false);
    if (moment_parse(text, clock != NULL ? clock->now_ms : clock_unix_ns() / 1000000, &moment,
                     &why) != 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "%s", why);
    /* Behind a proxy, the next request may reach a member that would resolve this host's time. */
    if (moment.revision == 0 && clock == NULL)
        fail_without_times();
    ctl_answer_free(clock);
    return moment;
}

/* The revision of a time, or 0 and the oldest known time. */
static int64_t revision_at(struct ctl *c, int64_t time_ms, int64_t *ret_oldest_ms)
{
    Conclavepb__TimesRequest request = CONCLAVEPB__TIMES_REQUEST__INIT;
    Conclavepb__TimesResponse *r;
    int64_t revision;

    request.times_ms = &time_ms;
    request.n_times_ms = 1;
    r = ctl_moment_times(c, &request, false);
    if (r == NULL)
        fail_without_times();
    revision = r->revisions[0];
    *ret_oldest_ms = r->oldest_ms;
    ctl_answer_free(r);
    return revision;
}

static void print_revision(struct ctl *c, int64_t revision)
{
    Conclavepb__TimesRequest request = CONCLAVEPB__TIMES_REQUEST__INIT;
    Conclavepb__TimesResponse *r;

    request.revisions = &revision;
    request.n_revisions = 1;
    r = ctl_moment_times(c, &request, false);
    if (r != NULL && r->times_ms[0] != 0)
        fprintf(stderr, "Revision %" PRId64 " was made at about %s.\n", revision,
                moment_format((r->times_ms[0] - 1) / 1000 * 1000).text);
    else
        fprintf(stderr, "The time of revision %" PRId64 " is unknown%s.\n", revision,
                r == NULL ? ": this server records no times" : "");
    ctl_answer_free(r);
}

int64_t ctl_moment_resolve(struct ctl *c, const char *text, const char *remedy)
{
    struct moment moment = parse(c, text);
    int64_t revision, oldest_ms;
    bool is_early; /* and not in a gap, as after a crash or a corrected clock */

    if (moment.revision != 0) {
        print_revision(c, moment.revision);
        return moment.revision;
    }
    revision = revision_at(c, moment.time_ms, &oldest_ms);
    is_early = moment.time_ms < oldest_ms;
    if (revision == 0)
        ctl_die(CTL_EXIT_ERROR, "the cluster knows no revision for %s%s%s; give a revision%s%s",
                moment_format(moment.time_ms).text, is_early ? ": its times begin at " : "",
                is_early ? moment_format(oldest_ms).text : "", remedy != NULL ? ", or " : "",
                remedy != NULL ? remedy : "");
    fprintf(stderr, "At %s the revision was %" PRId64 ".\n", moment_format(moment.time_ms).text,
            revision);
    return revision;
}

int64_t ctl_moment_resolve_start(struct ctl *c, const char *text)
{
    struct moment moment = parse(c, text);
    int64_t revision, oldest_ms;

    if (moment.revision != 0)
        return moment.revision;
    revision = revision_at(c, moment.time_ms, &oldest_ms);
    if (revision == 0)
        fprintf(stderr, "The cluster knows no revision for %s; starting at the oldest one.\n",
                moment_format(moment.time_ms).text);
    else
        fprintf(stderr, "At %s the revision was %" PRId64 ".\n", moment_format(moment.time_ms).text,
                revision);
    return revision + 1;
}
