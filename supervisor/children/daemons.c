#include "supervisor/children/daemons.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

/* Clients' daemons stop first and finish what they have in flight; then stored, whose answers they
 * needed and which writes a checkpoint; then raftd. */
const struct daemon_kind daemon_kinds[] = {
    {
        .name = "raftd",
        .roles = ROLE_LEARNER | ROLE_MEMBER,
        .mask = FOR_RAFTD,
        .step = 2,
        .stop_ms = 5000,
        .hands_over = true,
        .loads_data = true,
        .lists = {{"listen-peer-urls", "", NULL}},
    },
    {
        .name = "stored",
        .roles = ROLE_LEARNER | ROLE_MEMBER,
        .mask = FOR_STORED,
        .step = 1,
        .stop_ms = 10000,
        .loads_data = true,
    },
    {
        .name = "gatewayd",
        .roles = ROLE_MEMBER,
        .mask = FOR_GATEWAYD,
        .count = "gateway-count",
        .stop_ms = 5000,
        /* One that hangs blinds its watchers, and nothing is lost when it is killed. */
        .watchdog_divisor = 3,
        .carries_keep_alives = true,
        .lists = {{"listen-client-urls", "", "grpc+"},
                  {"listen-client-http-urls", "http+", NULL},
                  {"listen-metrics-urls", "metrics+", NULL},
                  {"listen-console-urls", "console+", NULL}},
    },
    {
        .name = "proxyd",
        .roles = ROLE_PROXY | ROLE_LEARNER,
        .mask = FOR_PROXYD,
        .stop_ms = 5000,
        .carries_keep_alives = true,
        .lists = {{"listen-client-urls", "", NULL},
                  {"listen-metrics-urls", "metrics+", NULL},
                  {"listen-console-urls", "console+", NULL}},
    },
};
const size_t daemon_kind_count = ARRAY_LEN(daemon_kinds);

bool daemon_kind_may_run(const struct daemon_kind *kind, const struct settings *s)
{
    if (settings_are_proxy(s))
        return (kind->roles & ROLE_PROXY) != 0 || settings_bool(s, "standby");
    return (kind->roles & ROLE_MEMBER) != 0 || settings_bool(s, "standby") ||
           settings_duration_ms(s, "replace-after") != 0;
}

const struct daemon_kind *daemon_kind_find(const char *name)
{
    for (size_t i = 0; i < daemon_kind_count; i++)
        if (strcmp(daemon_kinds[i].name, name) == 0)
            return &daemon_kinds[i];
    PANIC("no daemon is called %s", name);
}

int daemon_programs_open(struct daemon_programs *p, const char *dir, const struct settings *s)
{
    static_assert(ARRAY_LEN(daemon_kinds) <= DAEMON_KINDS_MAX, "each kind has a descriptor");
    for (size_t i = 0; i < daemon_kind_count; i++) {
        CLEANUP(freep) char *path = xasprintf("%s/%s", dir, daemon_kinds[i].name);

        p->fds[i] = access(path, X_OK) == 0 ? open(path, O_PATH | O_CLOEXEC) : -1;
        if (p->fds[i] < 0 && daemon_kind_may_run(&daemon_kinds[i], s)) {
            log_error("%s: %s", path, strerror(errno));
            return -ENOENT;
        }
    }
    return 0;
}
