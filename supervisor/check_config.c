/* See check_config.h. */
#include "supervisor/check_config.h"

#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/util/xmalloc.h"
#include "supervisor/children/daemons.h"
#include "supervisor/datadir.h"
#include "supervisor/listen.h"
#include "supervisor/logfiles/audit_log.h"
#include "lib/settings/settings.h"

/* Whether the file or the user has to change depends on who was denied. */
char *config_user_hint(const char *text)
{
    const struct passwd *user;

    if (strcasestr(text, "permission denied") == NULL)
        return xstrdup("");
    user = getpwuid(geteuid());
    return xasprintf("; this process runs as user %s (%u)", user != NULL ? user->pw_name : "?",
                     (unsigned int)geteuid());
}

int config_report(const struct settings_error *error)
{
    CLEANUP(freep) char *who = config_user_hint(error->text);

    if (error->usage) {
        log_to_stderr(LOG_LEVEL_ERROR, "%s", error->text);
        settings_print_usage(stderr);
    } else if (error->located) {
        log_to_stderr(LOG_LEVEL_ERROR, "conclave: %s", error->text);
    } else {
        int len = (int)strcspn(error->text, "\n");

        log_to_stderr(LOG_LEVEL_ERROR,
                      "conclave: error verifying flags, %.*s%s. See 'conclave --help'.%s", len,
                      error->text, who, error->text + len);
    }
    return error->exit_status;
}

static void warn(const char *text)
{
    log_to_stderr(LOG_LEVEL_WARN, "conclave: warning: %s", text);
}

static int check(const struct settings *s, struct settings_error *e)
{
    bool is_new = datadir_use_of(settings_text(s, "data-dir")) == DATADIR_UNUSED &&
                  !settings_are_proxy(s) && !settings_want_discovery(s);

    if (s->is_outside)
        return settings_check_expiry(s, e);
    for (size_t i = 0; i < s->notice_count; i++)
        if (s->notices[i].warning)
            warn(s->notices[i].text);
    if (settings_verify_certificates(s, warn, e) < 0 || settings_check_expiry(s, e) < 0)
        return -1;
    if (listener_set_check(s, &e->text) < 0 || audit_log_check_directory(s, &e->text) < 0) {
        e->exit_status = EXIT_FAILURE;
        return -1;
    }
    return is_new ? settings_check_birth(s, e) : 0;
}

int config_check(const struct settings *s)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    int status = check(s, &error) < 0 ? config_report(&error) : 0;
    FILE *out = status == 0 ? stdout : stderr;

    if (status == 0)
        printf("The configuration is valid.%s\n",
               s->is_outside ? " This host is none of its members." : "");
    if (s->file != NULL)
        fprintf(out, "Checked %s, with the flags and variables.\n", s->file);
    else
        fputs("Checked no file, only the flags and variables. The service reads "
              "/etc/conclave/conclave.yml; name it with --config-file.\n",
              out);
    return status;
}
