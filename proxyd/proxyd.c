/* See proxyd.h: the life of the process. */
#include "proxyd/proxyd.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

#include "lib/daemon/daemon.h"
#include "lib/http/http_server.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/tls/tls.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/contender.h"
#include "proxyd/forward.h"
#include "proxyd/members.h"
#include "proxyd/own.h"
#include "proxyd/proxyd_tls.h"
#include "proxyd/registration.h"
#include "proxyd/request.h"
#include "proxyd/watch_groups.h"

enum { DRAIN_MS = 2000, WITHDRAW_MS = 1000, WITHDRAW_LOOK_MS = 10 };

int proxyd_init(void *state, struct daemon *d)
{
    struct proxyd *p = state;
    struct http_limits limits = http_limits_default;
    uint64_t drawn;

    p->daemon = d;
    p->loop = daemon_loop(d);
    p->conf = daemon_conf(d);
    p->read_only = strcmp(p->conf->proxy, "readonly") == 0;
    list_init(&p->waiting);
    list_init(&p->leaving);
    list_init(&p->local_calls);
    p->header_text = BUF_INIT;
    p->again = loop_timer_new(p->loop, "requests again", forward_waiting, p);
    if (getrandom(&drawn, sizeof(drawn), 0) != (ssize_t)sizeof(drawn))
        return -EIO;
    snprintf(p->id, sizeof(p->id), "%016" PRIx64, drawn);
    p->metrics = proxy_metrics_new();
    limits.body_ms_max = 0; /* members have their own patience */
    p->server = http_server_new(p->loop, &request_handler, p, &limits);
    p->watches = watch_groups_new(p);
    return members_new(p, &p->members);
}

static int listen_on(struct proxyd *p, int fd, const char *url)
{
    static const char metrics_prefix[] = "metrics+";
    bool is_metrics = strncmp(url, metrics_prefix, strlen(metrics_prefix)) == 0;
    struct http_server **server = is_metrics ? &p->metrics_only : &p->server;
    bool tls;
    int own, r;

    if (is_metrics)
        url += strlen(metrics_prefix);
    if (*server == NULL)
        *server = http_server_new(p->loop, &request_handler, p, &http_limits_default);
    tls = strncmp(url, "https://", 8) == 0 || strncmp(url, "unixs://", 8) == 0;
    if (tls && p->tls == NULL && (r = proxyd_tls_new(p->conf, PROXYD_TLS_CLIENTS, &p->tls)) < 0)
        return r;
    own = dup(fd); /* the server closes what it adopts; the daemon keeps its own */
    if (own < 0)
        return -errno;
    r = http_server_listen_tagged(*server, own, tls ? p->tls : NULL, is_metrics);
    if (r != 0)
        close(own);
    return r;
}

/* Ready without a member: on most hosts a proxy starts before those it looks for. */
int proxyd_start(void *state, struct daemon *d)
{
    struct proxyd *p = state;

    for (size_t i = 0; i < daemon_listen_count(d); i++) {
        const char *url;
        int fd = daemon_listen_fd(d, i, &url);
        int r = listen_on(p, fd, url);

        if (r != 0) {
            log_error("cannot serve %s: %s", url, strerror(-r));
            return r;
        }
        log_info("serving %s%s", url, p->read_only ? ", read-only" : "");
    }
    members_on_change(p->members, forward_waiting, p);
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

    if (--p->draining != 0)
        return;
    p->drained_ms = loop_now_ms(p->loop);
    p->stopping = loop_timer_new(p->loop, "stop", stop_after_withdrawals, p);
    stop_after_withdrawals(p);
}

void proxyd_stop(void *state)
{
    struct proxyd *p = state;

    local_calls_stop(p);
    p->draining = p->metrics_only != NULL ? 2 : 1;
    http_server_drain(p->server, DRAIN_MS, on_drained, p);
    if (p->metrics_only != NULL)
        http_server_drain(p->metrics_only, DRAIN_MS, on_drained, p);
}

void proxyd_fini(void *state)
{
    struct proxyd *p = state;

    if (p->server != NULL)
        http_server_free(p->server);
    if (p->metrics_only != NULL)
        http_server_free(p->metrics_only);
    contenders_abandon(p);
    watch_groups_free(p->watches);
    registration_free(p->registration);
    members_free(p->members);
    loop_timer_free(p->again);
    loop_timer_free(p->stopping);
    buf_fini(&p->header_text);
    tls_context_free(p->tls);
    proxy_metrics_free(p->metrics);
}
