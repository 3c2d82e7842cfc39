/* The survey of lib/survey with this host's access, and with what only this host knows. */
#ifndef CONCLAVE_ADMIN_STATUS_SURVEY_H
#define CONCLAVE_ADMIN_STATUS_SURVEY_H

#include <jansson.h>
#include "admin/host/config.h"
#include "lib/cli/ctl_flags.h"
#include "lib/client/ctl_secure.h"

struct host_survey {
    struct admin_settings settings;
    char *socket;                 /* NULL: this host has no admin socket now */
    const char *proxy_url;        /* in `urls`; NULL: this host has no proxy */
    json_t *urls, *peer_urls;     /* that were asked first */
    struct ctl_secure client_tls; /* its strings belong to `settings` or to the environment */
    json_t *result;               /* docs/doctor.md lists the fields */
};

#define HOST_SURVEY_FLAG(initial_text)                                                             \
    {                                                                                              \
        .name = "timeout", .type = CTL_FLAG_DURATION, .initial = initial_text,                     \
        .usage = "how long to wait for the other hosts"                                            \
    }

/* Fills a zeroed *s. `args` has HOST_SURVEY_FLAG. A failure is reported with admin_fail. */
int host_survey_run(struct host_survey *s, const struct ctl_args *args);
int host_survey_within(struct host_survey *s, int64_t timeout_ms);
void host_survey_fini(struct host_survey *s);

/* The path of the admin socket by these settings, whether or not it exists. */
const char *host_socket_path(const struct admin_settings *settings);

#endif
