/* The survey of lib/survey with this host's access, and with what only this host knows. */
#ifndef CONCLAVE_ADMIN_STATUS_SURVEY_H
#define CONCLAVE_ADMIN_STATUS_SURVEY_H

#include "admin/host/config.h"
#include "admin/json/trustd_messages.h"
#include "lib/cli/ctl_flags.h"
#include "lib/survey/survey_run.h"

/* Begin with zeros. The strings are in the pool of `cluster`; NULL: none. */
struct host_survey {
    struct admin_settings settings;
    struct survey_args args; /* what was asked first, and how */
    struct survey cluster;
    const char *name;
    const char *socket;    /* the URL of the admin socket, if this host has one now */
    const char *proxy_url; /* of this host's proxy */
    /* Why this host cannot talk to the cluster. Then nothing else is reported. */
    const char *failure, *failure_advice;
    bool is_removed;
    const char *config_error; /* `settings` then has those of the member's start, or none. */

    /* With managed certificates: */
    struct overview overview; /* Its report of a removal includes what only the survey shows. */
    const char *rotation;     /* a sentence, while the CA is being rotated */

    const char *conflict; /* of trust_describe_conflict */
    const char *trust_error, *renewal_error;
};

#define HOST_SURVEY_FLAG(initial_text)                                                             \
    {                                                                                              \
        .name = "timeout", .type = CTL_FLAG_DURATION, .initial = initial_text,                     \
        .usage = "how long to wait for the other hosts"                                            \
    }

/* `args` has HOST_SURVEY_FLAG. A failure is reported with admin_fail, and the result is then what
 * the command has to return. An invalid configuration is no failure while the member runs. */
int host_survey_run(struct host_survey *s, const struct ctl_args *args);
int host_survey_within(struct host_survey *s, int64_t timeout_ms);
/* Fills only `cluster`, and looks for the members wherever this host has heard of them, even if its
 * own member does not start. `settings` is borrowed, and may be empty. */
void host_survey_members(struct host_survey *s, const struct admin_settings *settings,
                         const char *trust_dir, int64_t timeout_ms);
void host_survey_fini(struct host_survey *s);

/* Sets `failure`. Both texts are copied. */
static inline void host_survey_fail(struct host_survey *s, const char *text, const char *advice)
{
    s->failure = pool_printf(&s->cluster.pool, "%s", text);
    s->failure_advice = pool_printf(&s->cluster.pool, "%s", advice);
}

#endif
