/*
 * conclave-gateway: forwards TCP connections to the members of a cluster. `conclave gateway ...`
 * becomes it, with its whole command line.
 */
#include <signal.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <systemd/sd-daemon.h>
#include <unistd.h>
#include "proxyd/tcp/flags.h"
#include "proxyd/tcp/gateway.h"
#include "proxyd/tcp/start.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/process/process_one.h"

/* As etcd: the shell sees which signal it was. The first process of a container cannot end so. */
static void end_by(int signum)
{
    log_info("received signal %d, exiting", signum);
    log_finish();
    if (getpid() == 1)
        exit(EXIT_SUCCESS);
    signal(signum, SIG_DFL);
    raise(signum);
}

static void on_terminate(void *user)
{
    end_by(SIGTERM);
}

static void on_interrupt(void *user)
{
    end_by(SIGINT);
}

/* Two descriptors a connection. */
static void raise_descriptor_limit(void)
{
    struct rlimit l;

    if (getrlimit(RLIMIT_NOFILE, &l) == 0 && l.rlim_cur < l.rlim_max) {
        l.rlim_cur = l.rlim_max;
        (void)setrlimit(RLIMIT_NOFILE, &l);
    }
}

static void log_ready(const struct endpoints *e)
{
    CLEANUP(buf_fini) struct buf list = BUF_INIT;

    for (size_t i = 0; i < e->count; i++)
        buf_appendf(&list, "%s%s:%u", i > 0 ? ", " : "", e->items[i].host, e->items[i].port);
    log_info("ready to proxy client requests to %.*s", (int)list.len, (const char *)list.data);
}

int main(int argc, char **argv)
{
    struct gateway gateway = {.listen_fd = -1};
    struct gateway_flags flags;
    const char *const *words = (const char *const *)(argv + MIN(argc, 2));
    int count = MAX(argc - 2, 0), status;

    process_one_exit_on_signals(PROCESS_ONE_SERVER);
    if (!gateway_flags_read(words, count, &flags, &status))
        return status;
    signal(SIGPIPE, SIG_IGN);
    raise_descriptor_limit();
    (void)log_open("gateway", LOG_LEVEL_INFO, LOG_FORMAT_JSON, "stderr");
    gateway.loop = loop_new();
    if (gateway.loop == NULL)
        PANIC("no descriptors left for a loop");
    gateway.retry_delay_ms = flags.retry_delay_ms;
    prng_init(&gateway.endpoints.prng, loop_clock_ns());
    start_prepare(&flags, &gateway);
    gateway_flags_fini(&flags);
    gateway_start(&gateway);
    loop_signal_new(gateway.loop, SIGTERM, on_terminate, NULL);
    loop_signal_new(gateway.loop, SIGINT, on_interrupt, NULL);
    log_ready(&gateway.endpoints);
    (void)sd_notify(0, "READY=1");
    loop_run(gateway.loop); /* for good: a signal ends it */
    return EXIT_FAILURE;
}
