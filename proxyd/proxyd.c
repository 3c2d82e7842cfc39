/* See proxyd.h: the life of the process. */
#include "proxyd/proxyd.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>

#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/server/request.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/streams/lock_waiter.h"
#include "proxyd/forward/attempts.h"
#include "proxyd/upstream/members.h"
#include "proxyd/status.h"
#include "proxyd/upstream/registration.h"
#include "proxyd/dispatch.h"
#include "proxyd/streams/local_call.h"
#include "proxyd/streams/watch_groups.h"

enum { WITHDRAW_MS = 1000, WITHDRAW_LOOK_MS = 10 };

int proxyd_init(void *state, struct daemon *d)
{
    struct proxyd *p = state;
    uint64_t drawn;

    p->daemon = d;
    p->loop = daemon_loop(d);
    p->conf = daemon_conf(d);
    p->read_only = strcmp(p->conf->proxy, "readonly") == 0;
    list_init(&p->waiting);
    list_init(&p->leaving);
    list_init(&p->local_calls);
    p->again = loop_timer_new(p->loop, "requests again", attempts_resume, p);
    if (getrandom(&drawn, sizeof(drawn), 0) != (ssize_t)sizeof(drawn))
        return -EIO;
    snprintf(p->id, sizeof(p->id), "%016" PRIx64, drawn);
    p->metrics = proxy_metrics_new();
    p->server = server_new(p->loop, &p->conf->server, &proxyd_backend, p);
    p->watches = watch_groups_new(p);
    return members_new(p, &p->members);
}

/* Watches and keep-alives would wait as in an outage, and so never show the cause. */
static void on_members_change(void *user)
{
    struct proxyd *p = user;

    if (p->is_contested)
        local_calls_end(p, NULL, members_unavailable_text(p->members));
    attempts_resume(p);
}

/* A proxy in front of this one was told the former incarnation when its stream began. */
static void on_epoch(void *user)
{
    local_calls_end(user, SERVER_INCARNATION_FIELD, "httpproxy: the cluster was restored");
}

/* Ready without a member: on most hosts a proxy starts before those it looks for. */
int proxyd_start(void *state, struct daemon *d)
{
    struct proxyd *p = state;
    int r = server_start(p->server, d);

    if (r != 0)
        return r;
    if (p->read_only)
        log_info("this proxy is read-only");
    members_on_change(p->members, on_members_change, on_epoch, p);
    p->registration = registration_new(p);
    daemon_ready(d);
    return 0;
}

/* A waiter's key that stayed behind would block its lock until the lease ends. */
static void stop_after_withdrawals(void *user)
{
    struct proxyd *p = user;

    if (list_empty(&p->leaving) || loop_now_ms(p->loop) - p->drained_ms > WITHDRAW_MS)
        daemon_stopped(p->daemon);
    else
        loop_timer_start(p->stopping, WITHDRAW_LOOK_MS, 0);
}

static void on_drained(void *user)
{
    struct proxyd *p = user;

    p->drained_ms = loop_now_ms(p->loop);
    p->stopping = loop_timer_new(p->loop, "stop", stop_after_withdrawals, p);
    stop_after_withdrawals(p);
}

void proxyd_stop(void *state)
{
    struct proxyd *p = state;

    server_stop(p->server, on_drained);
}

void proxyd_fini(void *state)
{
    struct proxyd *p = state;

    server_free(p->server);
    lock_waiters_abandon(p);
    watch_groups_free(p->watches);
    hmap_fini(&p->grants[0]);
    hmap_fini(&p->grants[1]);
    registration_free(p->registration);
    members_free(p->members);
    loop_timer_free(p->again);
    loop_timer_free(p->stopping);
    buf_fini(&p->fields);
    buf_fini(&p->field_text);
    proxy_metrics_free(p->metrics);
}
