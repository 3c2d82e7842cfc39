/* See permit_closer.h. */
#include "supervisor/children/permit_closer.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/settings/settings.h"
#include "lib/util/clock.h"
#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"
#include "supervisor/children/discovery.h"

enum { PAUSE_MS_MIN = 1000, PAUSE_MS_MAX = 60000 };

/* Without bootstrap-until, the API server may be out of reach on purpose. */
static void log_line(void *user, const char *line)
{
    struct permit_closer *c = user;
    const char *text = strchr(line, '=');

    if (text == NULL)
        return;
    if (starts_with(line, "info=")) {
        log_info("%s", text + 1);
    } else if (!c->has_warned || clock_unix_ns() < c->until_ns) {
        log_warn("%s", text + 1);
        c->has_warned = true;
    }
}

static bool is_due(struct permit_closer *c, const struct settings *s)
{
    int64_t until_ns = go_text_read_time(settings_text(s, "bootstrap-until"));

    if (c->until_ns != until_ns)
        *c = (struct permit_closer){.until_ns = until_ns};
    return *settings_text(s, "bootstrap-configmap") != '\0' && clock_monotonic_ms() >= c->due_ms;
}

void permit_closer_poll(struct permit_closer *c, const struct settings *s, const char *libexec_dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/conclave-discover", libexec_dir);
    CLEANUP(closep) int input = -1;
    const char *const argv[] = {path, "--close-permit", NULL};
    struct helper_args args = {
        .argv = argv, .out_fd = STDOUT_FILENO, .on_line = log_line, .user = c};

    if (c->helper.pid != 0) {
        (void)helper_poll(&c->helper, &args);
    } else if (is_due(c, s)) {
        c->pause_ms = MIN(MAX(2 * c->pause_ms, (uint64_t)PAUSE_MS_MIN), (uint64_t)PAUSE_MS_MAX);
        c->due_ms = clock_monotonic_ms() + c->pause_ms;
        args.stdin_fd = input = discovery_make_input(s);
        if (input >= 0)
            (void)helper_start(&c->helper, &args);
    }
}

void permit_closer_fini(struct permit_closer *c)
{
    helper_kill(&c->helper);
}
