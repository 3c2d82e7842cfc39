/* Ties stored, the replicated state machine (stored/README.md), to the skeleton of all daemons. */
#include <signal.h>
#include <string.h>
#include "lib/daemon/daemon.h"
#include "lib/loop/loop.h"
#include "stored/engine/engine_jobs.h"
#include "stored/state/anchor.h"
#include "lib/datadir/member_files.h"
#include "stored/state/state.h"
#include "stored/stored.h"
#include "lib/util/process/pod.h"

struct stored_process {
    struct stored stored;
    struct daemon *daemon;
    bool is_corrupt;
};

static struct daemon *bus_error_daemon;

/* A shared LevelDB maps its tables, so their read errors arrive as SIGBUS. The fault is synchronous and in a
 * read of table data, so this thread holds no lock that daemon_fatal needs. */
static void on_bus_error(int number, siginfo_t *info, void *context)
{
    (void)context;
    if (info->si_code == BUS_ADRERR)
        daemon_fatal(bus_error_daemon,
                     "cannot read a mapped file: it was truncated, or the disk failed%s",
                     host_or_pod(" (see journalctl -k)", ""));
    (void)signal(number, SIG_DFL);
    (void)raise(number);
}

static void on_ready(void *user)
{
    struct stored_process *p = user;

    /* Not earlier: before a daemon is ready, daemon_fatal ends the member instead of a restart. */
    bus_error_daemon = p->daemon;
    sigaction(SIGBUS, &(struct sigaction){.sa_sigaction = on_bus_error, .sa_flags = SA_SIGINFO},
              NULL);
    daemon_ready(p->daemon);
}

static void on_status(void *user, const char *text)
{
    struct stored_process *p = user;

    daemon_status(p->daemon, "%s", text);
}

static void on_busy(void *user)
{
    struct stored_process *p = user;

    daemon_busy(p->daemon);
}

static void on_stopped(void *user)
{
    struct stored_process *p = user;

    daemon_stopped(p->daemon);
}

static void on_fatal(void *user, const char *text)
{
    struct stored_process *p = user;

    stored_anchor_check(p->stored.anchor); /* A deleted directory may be the cause. */
    daemon_fatal(p->daemon, "%s", text);
}

static void on_displaced(void *user, const char *path)
{
    struct stored_process *p = user;

    daemon_displaced(p->daemon, path);
}

static void on_corrupt(void *user, const char *text)
{
    struct stored_process *p = user;
    int r;

    /* A deleted directory may be the cause. With other voters, that check leads here again. */
    if (!p->is_corrupt) {
        p->is_corrupt = true;
        stored_anchor_check(p->stored.anchor);
    }
    r = finding_write(daemon_common(p->daemon)->run_dir, FINDING_KEYSPACE, text, false);
    if (r < 0)
        daemon_fatal(p->daemon,
                     "the keyspace is damaged on the disk (%s), and no repair can begin: "
                     "cannot write to %s: %s",
                     text, daemon_common(p->daemon)->run_dir, strerror(-r));
    daemon_exit(p->daemon, DAEMON_EXIT_RESTART, "the keyspace is damaged on the disk (%s)", text);
}

static void on_repaired(void *user)
{
    struct stored_process *p = user;

    daemon_exit(p->daemon, DAEMON_EXIT_RESTART, "the corrupt keyspace has been replaced");
}

static int process_init(void *state, struct daemon *d)
{
    struct stored_process *p = state;

    p->daemon = d;
    return stored_open(&p->stored, &(struct stored_args){
                                       .loop = daemon_loop(d),
                                       .conf = daemon_conf(d),
                                       .run_dir = daemon_common(d)->run_dir,
                                       .generation = daemon_common(d)->generation,
                                       .ready = on_ready,
                                       .status = on_status,
                                       .busy = on_busy,
                                       .stopped = on_stopped,
                                       .fatal = on_fatal,
                                       .displaced = on_displaced,
                                       .corrupt = on_corrupt,
                                       .repaired = on_repaired,
                                       .holds_gateways = true,
                                       .exits_after_stop = true,
                                       .user = p,
                                   });
}

static int process_start(void *state, struct daemon *d)
{
    struct stored_process *p = state;

    if (stored_state_corruption(p->stored.state) != NULL)
        daemon_listening(d); /* The service manager must not wait for the other members. */
    return stored_start(&p->stored);
}

static void process_stop(void *state)
{
    struct stored_process *p = state;

    stored_stop(&p->stored);
}

static void process_fini(void *state)
{
    struct stored_process *p = state;

    stored_close(&p->stored);
}

static const struct daemon_info stored_info = {
    .name = "stored",
    .summary = "keyspace and reads",
    .conf = stored_conf_fields,
    .conf_size = sizeof(struct stored_conf),
    .state_size = sizeof(struct stored_process),
    .sandbox = DAEMON_NO_NETWORK_OR_PROGRAMS,
    .init = process_init,
    .start = process_start,
    .stop = process_stop,
    .fini = process_fini,
};

int main(int argc, char **argv)
{
    /* The others sync, merge, write checkpoints and check passwords. */
    loop_set_worker_count(ENGINE_READS_MAX + ENGINE_PIECES_MAX + 4);
    return daemon_main(&stored_info, argc, argv);
}
