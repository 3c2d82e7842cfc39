/* See name_wait.h. */
#include "supervisor/name_wait.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/util/process/process_one.h"
#include "supervisor/systemd/notify.h"

enum {
    ATTEMPTS_PER_LINE = 30,
    ATTEMPTS_PER_START = 20,
    EXTEND_S = 120, /* longer than the lookups of one attempt when no name server responds */
};

static void pause_after(struct settings_error *error)
{
    notify_manager("STATUS=waiting: %s", error->text);
    notify_manager("EXTEND_TIMEOUT_USEC=%d", EXTEND_S * 1000000);
    settings_error_fini(error);
    sleep(1);
}

int name_wait_load(struct settings *s, int argc, char *const *argv, char *const *env,
                   enum settings_action *ret_action, struct settings_error *ret_error)
{
    for (unsigned int attempt = 0;; attempt++) {
        int r = settings_load(s, argc, argv, env, ret_action, ret_error);

        if (r == 0 && s->awaited != NULL && *ret_action == SETTINGS_START) {
            r = settings_error_set(ret_error, 1, "%s", s->awaited);
            ret_error->unresolved = true;
        }
        if (r == 0 && s->is_outside && attempt > 0 && getenv("NOTIFY_SOCKET") != NULL) {
            fputs("conclave: this host is none of the members\n", stderr);
            notify_manager("STATUS=this host is none of the members");
            exit(EXIT_SUCCESS); /* as if the unit had been skipped */
        }
        if (r == 0 || !ret_error->unresolved || *ret_action != SETTINGS_START)
            return r;
        /* A start that is pending holds up the boot, and the units repeat one that has failed. */
        if (attempt >= ATTEMPTS_PER_START && !s->is_outside && getenv("NOTIFY_SOCKET") != NULL &&
            s->values != NULL && *settings_text(s, "cluster-members") != '\0')
            return r;
        process_one_exit_on_signals(PROCESS_ONE_SERVER);
        if (attempt % ATTEMPTS_PER_LINE == 0) /* The log cannot be opened without settings. */
            fprintf(stderr, "conclave: waiting: %s\n", ret_error->text);
        if (s->is_outside) /* It probably has only a proxy, and its boot must not hang. */
            notify_manager("READY=1\nWATCHDOG=1");
        settings_fini(s);
        pause_after(ret_error);
    }
}

int name_wait_check_birth(const struct settings *s, struct settings_error *ret_error)
{
    for (unsigned int attempt = 0;; attempt++) {
        int r = settings_check_birth(s, ret_error);

        if (r == 0 || !ret_error->unresolved)
            return r;
        if (attempt % ATTEMPTS_PER_LINE == 0)
            log_warn("waiting: %s", ret_error->text);
        pause_after(ret_error);
    }
}
