#include "admin/adopt/kill.h"

#include <stdlib.h>
#include <string.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/xmalloc.h"

enum { KILL_PAUSE_MS = 10 };

static void try_systemctl(const char *verb, const char *option, const char *name)
{
    CLEANUP(buf_fini) struct buf ignored = BUF_INIT;

    (void)admin_run(&(struct admin_run){
        .argv = (const char *[]){"systemctl", verb, option, name, NULL}, .err = &ignored});
}

/* The job comes first, or systemd would restart the unit and those that require it. The signal is
 * repeated for each command that the unit runs while it stops. A blocking stop would also wait for
 * the units that are bound to this one, and a job that waits in the queue would keep the unit's
 * stored sockets open. */
int adopt_kill_unit(const char *name)
{
    if (admin_systemctl("stop", "--job-mode=ignore-dependencies", "--no-block", name) < 0)
        return -1;
    for (;; admin_sleep_ms(KILL_PAUSE_MS)) {
        CLEANUP(freep) char *state = NULL;

        try_systemctl("kill", "--signal=KILL", name); /* It may have exited. */
        state = admin_unit_property(name, "ActiveState");
        if (*state == '\0') /* unknown */
            return admin_systemctl("stop", "--job-mode=ignore-dependencies", name);
        if (strcmp(state, "inactive") == 0 || strcmp(state, "failed") == 0)
            return 0;
    }
}

void adopt_warn_of_bound_units(const char *name)
{
    CLEANUP(freep) char *bound = admin_unit_property(name, "BoundBy");

    if (*bound != '\0')
        admin_warn(
            "these units stop with %s, which can prolong the pause, unless you change their BindsTo= to Wants= first: %s",
            name, bound);
}

void adopt_forget_kill(const char *name)
{
    try_systemctl("reset-failed", "--quiet", name);
}
