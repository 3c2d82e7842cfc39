/*
 * conclave: reads its settings, takes hold of the data directory and the client sockets, and runs
 * the member's daemons until told to stop. Every mistake an operator can make ends here, before
 * anything starts, with one line that names it.
 */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>
#include "install_dirs.h"
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/tls/tls_relay.h"
#include "lib/util/clock.h"
#include "lib/util/process/process_one.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"
#include "supervisor/auto_member.h"
#include "supervisor/check_config.h"
#include "supervisor/children/daemons.h"
#include "supervisor/children/discovery.h"
#include "supervisor/logfiles/audit_log.h"
#include "supervisor/logfiles/log_rotation.h"
#include "lib/settings/admin_commands.h"
#include "supervisor/commands/grpc_proxy.h"
#include "supervisor/rescue.h"
#include "supervisor/systemd/socket_store.h"
#include "lib/settings/drift.h"
#include "supervisor/name_wait.h"
#include "supervisor/standby.h"
#include "supervisor/supervisor.h"
#include "supervisor/volumes.h"
#include "supervisor/children/takeover.h"

enum {
    LOCK_POLL_MS = 20,
    /* children die with their supervisor, which takes a large one a moment; longer means another
     * one runs */
    LOCK_PATIENCE_MS = 3000,
    LOCK_REMIND_MS = 10000,
    PORT_PATIENCE_MS = 2000, /* for the same children, when they served another data directory */
};

/* Lines that etcd prints below one another are one here. Returns -1. */
static int log_refusal(const char *text)
{
    CLEANUP(freep) char *who = config_user_hint(text);
    CLEANUP(buf_fini) struct buf line = BUF_INIT;

    for (const char *p = text; *p != '\0'; p++)
        buf_append(&line, *p == '\n' ? "; " : p, *p == '\n' ? 2 : 1);
    log_error("%.*s%s", (int)line.len, (const char *)line.data, who);
    if (log_bypasses_journal()) /* `systemctl status` should show why the unit has failed */
        log_to_stderr(LOG_LEVEL_ERROR, "conclave: %.*s%s", (int)line.len, (const char *)line.data,
                      who);
    return -1;
}

static int open_log(const struct settings *s)
{
    CLEANUP(freep) char *text = settings_log_level(s, "supervisor");
    CLEANUP(freep) char *path = NULL;
    CLEANUP(freep) char *why = NULL;
    struct log_rotation_conf ignored;
    bool json = strcmp(settings_log_format(s), "json") == 0;
    enum log_level level = LOG_LEVEL_INFO;
    int r;

    (void)log_level_parse(text, &level);
    if (log_rotation_read(s, &ignored, &path, &why) == 0 && path != NULL)
        (void)tree_make_parents(path, 0755); /* as etcd does; log_open reports what matters */
    r = log_open("conclave", level, json ? LOG_FORMAT_JSON : LOG_FORMAT_TEXT,
                 settings_text(s, "log-outputs"));
    if (r < 0) {
        CLEANUP(freep) char *who = config_user_hint(strerror(-r));

        log_to_stderr(LOG_LEVEL_ERROR, "conclave: cannot log to %s (--log-outputs): %s%s",
                      settings_text(s, "log-outputs"), strerror(-r), who);
    }
    return r;
}

static void log_notices(const struct settings *s)
{
    for (size_t i = 0; i < s->notice_count; i++)
        log_write(s->notices[i].warning ? LOG_LEVEL_WARN : LOG_LEVEL_INFO, "%s",
                  s->notices[i].text);
}

static bool is_stateless(const struct settings *s)
{
    return strcmp(settings_text(s, "proxy-remember"), "nothing") == 0;
}

/* What people look for at the top of the log. */
static void log_settings(const struct settings *s, bool is_proxy)
{
    static const struct {
        const char *label, *name, *unit;
        bool applies_to_proxy;
    } rows[] = {
        {"name", "name", "", true},
        {"data dir", "data-dir", "", true},
        {"heartbeat", "heartbeat-interval", "ms", false},
        {"election", "election-timeout", "ms", false},
        {"snapshot count", "snapshot-count", "", false},
        {"advertise client URLs", "advertise-client-urls", "", false},
        {"initial advertise peer URLs", "initial-advertise-peer-urls", "", false},
        {"initial cluster", "initial-cluster", "", true},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        if ((is_proxy && !rows[i].applies_to_proxy) ||
            (is_stateless(s) && strcmp(rows[i].name, "data-dir") == 0))
            continue;
        log_info("%s = %s%s", rows[i].label, settings_text(s, rows[i].name), rows[i].unit);
        if (!is_proxy && strcmp(rows[i].name, "data-dir") == 0)
            log_info("member dir = %s/" DATA_MEMBER, settings_text(s, "data-dir"));
    }
}

/* As listener_set_open, but an address that is in use may become free in a moment. */
static int open_sockets(struct listener_set *set, const struct settings *s, char **ret_why)
{
    const struct timespec pause = {.tv_nsec = LOCK_POLL_MS * 1000000L};
    uint64_t start = clock_monotonic_ms();
    bool told = false;
    int r;

    while ((r = listener_set_open(set, s, ret_why)) == -EADDRINUSE &&
           clock_monotonic_ms() - start < PORT_PATIENCE_MS) {
        if (!told)
            log_warn("%s; waiting for it", *ret_why);
        told = true;
        free(TAKE(*ret_why));
        nanosleep(&pause, NULL);
    }
    return r;
}

/*
 * Gets the lock and the sockets. Children of a killed supervisor hold both for a moment, so the
 * lock is waited for first; when it stays taken, the sockets tell whether a live member is in the
 * way, which is an error, or something that hangs, which is waited for.
 */
static int take_hold(struct datadir *d, const struct settings *s, struct listener_set *set)
{
    const struct timespec pause = {.tv_nsec = LOCK_POLL_MS * 1000000L};
    uint64_t start = clock_monotonic_ms(), remind_at = start + LOCK_PATIENCE_MS;
    CLEANUP(freep) char *why = NULL;
    bool have_sockets = false;
    pid_t holder = 0;
    int r;

    while ((r = datadir_try_lock(d, &holder)) == -EWOULDBLOCK) {
        if (clock_monotonic_ms() >= remind_at) {
            log_warn("data directory %s is in use by another process (started by pid %ld); waiting",
                     d->path, (long)holder);
            remind_at = clock_monotonic_ms() + LOCK_REMIND_MS;
            if (!have_sockets) {
                r = listener_set_open(set, s, &why);
                if (r < 0)
                    break;
                have_sockets = true;
            }
        }
        nanosleep(&pause, NULL);
    }
    if (r < 0 && why == NULL) {
        log_error("cannot lock data directory %s: %s", d->path, strerror(-r));
        return r;
    }
    if (r == 0 && !have_sockets)
        r = open_sockets(set, s, &why);
    if (r < 0)
        log_refusal(why);
    return r;
}

static void raise_descriptor_limit(void)
{
    struct rlimit l;

    if (getrlimit(RLIMIT_NOFILE, &l) == 0 && l.rlim_cur < l.rlim_max) {
        l.rlim_cur = l.rlim_max;
        (void)setrlimit(RLIMIT_NOFILE, &l);
    }
}

static const char *libexec_dir(void)
{
    const char *dir = getenv("CONCLAVE_LIBEXECDIR");

    return dir != NULL && *dir != '\0' ? dir : LIBEXECDIR;
}

/* The log, which is locked, and what an etcd left. A log inside the directory is not there before that. */
static int take_member(struct datadir *d, struct settings *s, char **ret_why)
{
    const char *wal_dir = settings_text(s, "wal-dir");
    bool is_inside = *wal_dir == '\0';
    int r = is_inside ? 0 : datadir_lock_wal(d, ret_why);

    if (r == 0 && d->is_etcds)
        r = takeover_run(d->path, s, libexec_dir(), ret_why);
    return r == 0 && is_inside ? datadir_lock_wal(d, ret_why) : r;
}

/* A member that has no log yet: its settings say who the first members are, or where to ask. */
static int check_birth(struct settings *s, const struct datadir *d, bool ask)
{
    struct settings_error error = {0};

    if (ask && settings_want_discovery(s) && settings_are_proxy(s) &&
        !settings_bool(s, "standby") && *settings_text(s, "proxy-endpoints") == '\0')
        return discovery_run_for_proxy(s, libexec_dir());
    if (d->is_born || settings_bool(s, "force-new-cluster") || settings_want_discovery(s) != ask)
        return 0;
    if (ask && discovery_run(s, libexec_dir()) < 0)
        return -EINVAL;
    if (settings_are_proxy(s) || name_wait_check_birth(s, &error) == 0)
        return 0;
    log_refusal(error.text);
    settings_error_fini(&error);
    return -EINVAL;
}

/* As etcd: a directory with a member in it starts as one, and one of a proxy as that. */
static void choose_mode(struct settings *s)
{
    enum datadir_use use;

    standby_recall(s);
    use = datadir_use_of(settings_text(s, "data-dir"));
    if (use == DATADIR_MEMBER && settings_are_proxy(s)) {
        if (!settings_bool(s, "standby"))
            log_warn("%s has the data of a member; ignoring --proxy", settings_text(s, "data-dir"));
        settings_override(s, "proxy", "off");
    } else if ((use == DATADIR_PROXY || (use == DATADIR_BOTH && settings_bool(s, "standby"))) &&
               !settings_are_proxy(s)) {
        log_info("%s is a proxy's data directory; starting as a proxy",
                 settings_text(s, "data-dir"));
        settings_override(s, "proxy", "on");
    }
}

static enum datadir_use use_wanted(const struct settings *s)
{
    if (!settings_are_proxy(s))
        return DATADIR_MEMBER;
    return settings_bool(s, "standby") ? DATADIR_BOTH : DATADIR_PROXY;
}

static enum host_role first_role(const struct settings *s, const struct datadir *d)
{
    if (!settings_are_proxy(s))
        return ROLE_MEMBER;
    return d->path != NULL && datadir_use_of(d->path) == DATADIR_BOTH && datadir_has_log(d)
               ? ROLE_LEARNER
               : ROLE_PROXY;
}

/* gatewayd may serve before raftd has started, and must refuse these keys from its first request on. */
static int restore_revoked_keys(const struct supervisor_args *args, char **ret_why)
{
    const char *trust_dir = settings_text(args->settings, "cluster-trust-dir");
    CLEANUP(freep) char *saved = NULL;

    if (*trust_dir == '\0' || args->datadir->path == NULL)
        return 0;
    saved = xasprintf("%s/" DATA_MEMBER "/" DATA_REVOKED, args->datadir->path);
    return tls_restore_relayed(trust_dir, args->rundir->path, saved, ret_why);
}

static struct supervisor_end serve(struct supervisor_args args)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    struct supervisor_end end = {.exit_status = 1};
    const char *data_dir = args.datadir->path;
    CLEANUP(freep) char *why = NULL;
    struct supervisor *sv = NULL;
    struct rundir rundir;

    if (settings_prepare_tls(args.settings, &error) < 0 ||
        rundir_open(&rundir, settings_text(args.settings, "runtime-dir"), data_dir, &why) < 0) {
        log_refusal(why != NULL ? why : error.text);
        return end;
    }
    args.rundir = &rundir;
    rescue_begin(args.settings);
    if (data_dir != NULL && (errno = -datadir_note(args.datadir)) != 0)
        log_error("cannot write %s/" DATA_LOCK ": %s", data_dir, strerror(errno));
    else if (restore_revoked_keys(&args, &why) < 0)
        log_refusal(why);
    else if ((sv = supervisor_new(&args)) != NULL)
        end = supervisor_run(sv);
    if (end.exit_status != 0)
        rescue_end(args.settings);
    supervisor_free(sv);
    rundir_close(&rundir);
    if (end.starts_again &&
        (end.exit_status != 0 ||
         auto_member_prepare(args.datadir, args.settings, &end, args.libexec_dir) < 0)) {
        end.starts_again = false;
        end.exit_status = 1;
    }
    free(TAKE(end.founder_ids));
    return end;
}

/* As etcd: the shell sees that a signal ended us. The first process of a container must not. */
NORETURN static void finish(struct supervisor_end end)
{
    /* A member that cannot run must refuse its clients, so that they go to another one. */
    if (end.signal == 0)
        socket_store_prune();
    log_finish();
    if (end.signal != 0 && getpid() != 1) {
        signal(end.signal, SIG_DFL);
        raise(end.signal);
    }
    exit(end.exit_status);
}

/* For the commands that are programs of their own, with flags of their own. */
NORETURN static void become(const char *program, char **argv)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", libexec_dir(), program);

    execv(path, argv);
    fprintf(stderr, "conclave: %s cannot be started: %s\n", path, strerror(errno));
    exit(EXIT_FAILURE);
}

/* Carries out a command line that starts nothing, and returns the exit status. */
static int answer(const struct settings *s, enum settings_action action)
{
    switch (action) {
    case SETTINGS_CHECK:
        return config_check(s);
    case SETTINGS_IS_MEMBER:
        if (s->is_outside && *settings_text(s, "cluster-role") != '\0')
            return 1;
        /* A member whose address is not up yet must fail and be tried again, not be skipped. */
        return s->is_outside && s->awaited == NULL &&
               datadir_use_of(settings_text(s, "data-dir")) == DATADIR_UNUSED;
    case SETTINGS_HAS_LOCAL_PROXY:
        return !s->has_local_proxy;
    case SETTINGS_PRINT:
        settings_print_json(s, stdout);
        return 0;
    case SETTINGS_VERSION:
        settings_print_version(stdout);
        return 0;
    default:
        settings_print_usage(stdout);
        /* Scripts that were written for etcd search this output for a flag. */
        if (strcmp(program_invocation_short_name, "etcd") == 0) {
            putchar('\n');
            settings_print_help(stdout);
        }
        return 0;
    }
}

/* Returns -1 after logging why. `d` and `listeners` are to be closed either way. */
static int acquire(struct settings *s, struct datadir *d, struct listener_set *listeners)
{
    CLEANUP(freep) char *why = NULL;

    if (!is_stateless(s) && datadir_open(d, settings_text(s, "data-dir"),
                                         settings_text(s, "wal-dir"), use_wanted(s), &why) < 0)
        return log_refusal(why);
    if (check_birth(s, d, false) < 0 || take_hold(d, s, listeners) < 0)
        return -1;
    if (first_role(s, d) != ROLE_PROXY && take_member(d, s, &why) < 0)
        return log_refusal(why);
    return check_birth(s, d, true);
}

/* Discovery makes a proxy of a host that comes too late to be a member. */
static int acquire_in_final_role(struct settings *s, struct datadir *d,
                                 struct listener_set *listeners)
{
    bool was_proxy = settings_are_proxy(s);
    int r = acquire(s, d, listeners);

    if (r < 0 || settings_are_proxy(s) == was_proxy)
        return r;
    listener_set_close(listeners);
    r = datadir_abandon(d);
    if (r == 0)
        return acquire(s, d, listeners);
    log_error("%s/" DATA_MEMBER " cannot be removed: %s", settings_text(s, "data-dir"),
              strerror(-r));
    return r;
}

/* What needs neither the data directory nor a socket. */
static int prepare(struct settings *s, struct daemon_programs *programs)
{
    CLEANUP(freep) char *why = NULL;

    process_one_exit_on_signals(PROCESS_ONE_SERVER);
    if (open_log(s) < 0)
        return -1;
    signal(SIGPIPE, SIG_IGN);
    raise_descriptor_limit();
    log_notices(s);
    if (!is_stateless(s))
        choose_mode(s);
    log_settings(s, use_wanted(s) == DATADIR_PROXY);
    if (audit_log_check(s, &why) < 0 ||
        (use_wanted(s) != DATADIR_PROXY && volumes_check(s, &why) < 0))
        return log_refusal(why);
    return daemon_programs_open(programs, libexec_dir(), s);
}

static struct supervisor_end run(struct settings *s, const struct daemon_programs *programs,
                                 int argc, char **argv, char **env)
{
    struct supervisor_end end = {.exit_status = 1};
    struct listener_set listeners = {0};
    struct datadir datadir;

    datadir_init_absent(&datadir);
    if (acquire_in_final_role(s, &datadir, &listeners) == 0)
        end = serve((struct supervisor_args){
            .settings = s,
            .role = first_role(s, &datadir),
            .datadir = &datadir,
            .listeners = &listeners,
            .libexec_dir = libexec_dir(),
            .programs = programs,
            .argc = argc,
            .argv = argv,
            .env = env,
        });
    listener_set_close(&listeners);
    if (end.exit_status != 0)
        datadir_remove_new(&datadir);
    datadir_close(&datadir);
    return end;
}

static struct supervisor_end start(struct settings *s, int argc, char **argv, char **env)
{
    struct supervisor_end end = {.exit_status = 1};
    struct daemon_programs programs;

    if (prepare(s, &programs) < 0)
        return end;
    do
        end = run(s, &programs, argc, argv, env);
    while (end.starts_again);
    return end;
}

static int check_host(struct settings *s, enum settings_action action, struct settings_error *error)
{
    if (action != SETTINGS_START && action != SETTINGS_CHECK)
        return 0;
    if (!s->is_outside)
        return drift_check(s, action == SETTINGS_CHECK, error);
    if (action == SETTINGS_CHECK)
        return 0;
    if (*settings_text(s, "cluster-role") != '\0')
        return settings_error_at(s, "cluster-role", error,
                                 "a host with the role proxy has no member; run --local-proxy");
    return settings_error_at(
        s, "cluster-members", error,
        "this host has none of the members' addresses; choose a member with --name, or run --local-proxy");
}

/* `conclave help [flags]`. `conclave help COMMAND` becomes `conclave COMMAND --help`. */
static void run_help(int argc, char **argv)
{
    if (argc > 2 && strcmp(argv[2], "flags") == 0) {
        settings_print_help(stdout);
        exit(EXIT_SUCCESS);
    }
    if (argc == 2 || *argv[2] == '-' || strcmp(argv[2], "help") == 0) {
        settings_print_usage(stdout);
        exit(EXIT_SUCCESS);
    }
    if (!admin_commands_have(argv[2]) && admin_commands_nearest(argv[2]) == NULL &&
        strcmp(argv[2], "gateway") != 0 && strcmp(argv[2], "grpc-proxy") != 0) {
        fprintf(stderr, "conclave: unknown command \"%s\"; see conclave --help\n", argv[2]);
        exit(EXIT_FAILURE);
    }
    memmove(argv + 1, argv + 2, (size_t)(argc - 2) * sizeof(*argv));
    argv[argc - 1] = "--help";
}

/* Returns only if the first word does not look like a command. */
static void run_command(int argc, char **argv)
{
    const char *meant;

    if (strcmp(argv[1], "help") == 0)
        run_help(argc, argv);
    if (strcmp(argv[1], "gateway") == 0)
        become("conclave-gateway", argv);
    if (admin_commands_have(argv[1]) || strcmp(argv[1], "__complete") == 0)
        become("conclave-admin", argv);
    if (strcmp(argv[1], "grpc-proxy") == 0)
        exit(grpc_proxy_run((const char *const *)argv + 2, argc - 2));
    meant = admin_commands_nearest(argv[1]);
    if (meant != NULL) {
        fprintf(stderr, "conclave: unknown command \"%s\"; did you mean \"%s\"?\n", argv[1], meant);
        exit(EXIT_FAILURE);
    }
    /* Other words are mistyped flags, which the settings explain. */
    if (strcmp(program_invocation_short_name, "etcd") != 0 &&
        argv[1][strspn(argv[1], "abcdefghijklmnopqrstuvwxyz")] == '\0') {
        fprintf(
            stderr,
            "conclave: unknown command \"%s\"; see conclave --help, or conclavectl --help for keys, users and members\n",
            argv[1]);
        exit(EXIT_FAILURE);
    }
}

int main(int argc, char **argv, char **env)
{
    enum settings_action action = SETTINGS_START;
    struct supervisor_end end = {0};
    struct settings_error error = {0};
    struct settings s;

    process_one_exit_on_signals(PROCESS_ONE_COMMAND);
    if (argc > 1 && *argv[1] != '-')
        run_command(argc, argv);
    socket_store_open();
    if (name_wait_load(&s, argc, argv, env, &action, &error) < 0 ||
        check_host(&s, action, &error) < 0) {
        end.exit_status = config_report(&error);
        /* A unit with a wrong file has to fail at its start, not be skipped by its condition. */
        if (action == SETTINGS_IS_MEMBER || action == SETTINGS_HAS_LOCAL_PROXY)
            end.exit_status = 0;
    } else if (action != SETTINGS_START) {
        end.exit_status = answer(&s, action);
    } else {
        end = start(&s, argc, argv, env);
    }
    settings_error_fini(&error);
    settings_fini(&s);
    finish(end);
}
