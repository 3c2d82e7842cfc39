/*
 * Everything in here runs on one loop: signals, control channels, timers. The supervisor knows no
 * protocol of the member; what it decides is only who runs.
 */
#include "supervisor/supervisor_internal.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <systemd/sd-daemon.h>
#include <termios.h>
#include <unistd.h>
#include "lib/daemon/daemon.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/datadir/member_files.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "supervisor/children/child.h"
#include "supervisor/children/daemons.h"
#include "supervisor/children/permit_closer.h"
#include "supervisor/config_watch.h"
#include "supervisor/logfiles/log_rotation.h"
#include "supervisor/rescue.h"
#include "supervisor/systemd/notify.h"
#include "lib/settings/drift.h"
#include "supervisor/standby.h"

enum {
    WATCH_MS = 1000,
    CERTIFICATES_MS = 24 * 3600 * 1000,
};

static bool is_gateway(const char *kind)
{
    return strcmp(kind, "gatewayd") == 0;
}

/* ---- what the service manager sees ---- */

/* The line is for people, except for its last field, which restart-in-turn reads. */
static void tell_status(struct supervisor *sv)
{
    const char *slot = sv->role == ROLE_PROXY ? "1/1" : "none";
    struct buf b = BUF_INIT;

    for (size_t i = 0; i < sv->child_count; i++) {
        const struct child *c = sv->children[i];
        const char *status = child_status(c);

        buf_appendf(&b, "%s%s %s%s%s", i > 0 ? "; " : "", child_name(c), child_state_name(c),
                    *status != '\0' ? ": " : "", status);
        if (child_restart_slot(c) != NULL)
            slot = child_restart_slot(c);
    }
    buf_append_u8(&b, '\0');
    notify_manager("STATUS=%s; restart-slot=%s", (const char *)b.data, slot);
    buf_fini(&b);
}

static bool all_are_ready(const struct supervisor *sv)
{
    for (size_t i = 0; i < sv->child_count; i++) {
        if (child_state(sv->children[i]) != CHILD_READY)
            return false;
    }
    return true;
}

/* The start is over when the daemons listen. Waiting for a leader would block the first of three
 * hosts, and its boot, until a second one is started. So would waiting for stored behind a blocked raftd. */
static void tell_started(struct supervisor *sv)
{
    bool is_blocked = sv->leader != NULL && child_is_blocked(sv->leader);

    for (size_t i = 0; i < sv->child_count; i++)
        if (!child_listens(sv->children[i]) &&
            (!is_blocked || is_gateway(child_kind(sv->children[i]))))
            return;
    sv->told_manager = true;
    notify_manager("READY=1");
}

static void announce_ready(struct supervisor *sv)
{
    CLEANUP(setting_urls_fini) struct setting_urls urls =
        settings_urls(sv->args.settings, "listen-client-urls");

    sv->told_ready = true;
    drift_note_data_dir(sv->args.settings);
    rescue_end(sv->args.settings);
    /* Scripts wait for these lines, in the wording of various etcd releases (docs/reference/etcd-differences.md). */
    log_info("ready to serve client requests");
    if (sv->role == ROLE_PROXY)
        log_info("started gRPC proxy");
    for (size_t i = 0; i < urls.count; i++) {
        const struct url *u = &urls.items[i];
        bool is_secure = strcmp(u->scheme, "https") == 0 || strcmp(u->scheme, "unixs") == 0;
        const char *colon = *u->port != '\0' ? ":" : ""; /* not for a unix socket */

        if (is_secure)
            log_info("serving client requests on %s%s%s", url_dial_host(u), colon, u->port);
        else
            log_info("serving insecure client requests on %s%s%s, this is strongly discouraged!",
                     url_dial_host(u), colon, u->port);
        log_info("serving client traffic %s (%s)",
                 is_secure ? "securely" : "insecurely; this is strongly discouraged!", u->text);
    }
}

static void on_certificates(void *user)
{
    const struct supervisor *sv = user;

    settings_warn_of_certificates(sv->args.settings);
}

static void on_watchdog(void *user)
{
    notify_manager("WATCHDOG=1");
}

/* ---- children ---- */

/* Without a working gatewayd, connections would wait in the backlog, and neither a dialer nor a load
 * balancer would move on to another member. */
static void follow_gateways(struct supervisor *sv)
{
    bool refuses =
        sv->phase == PHASE_RUNNING && sv->role == ROLE_MEMBER && sv->next_role == sv->role;
    bool one_is_down = false; /* It may have died while it refused connections itself. */

    for (size_t i = 0; i < sv->child_count; i++) {
        if (!is_gateway(child_kind(sv->children[i])))
            continue;
        refuses = refuses && child_has_failed(sv->children[i]);
        one_is_down = one_is_down || !child_listens(sv->children[i]);
    }
    if (refuses || sv->refuses_clients || one_is_down)
        listener_set_listen(sv->args.listeners, "gatewayd", !refuses);
    if (refuses != sv->refuses_clients)
        log_debug("%s connections of clients", refuses ? "refusing" : "accepting");
    sv->refuses_clients = refuses;
}

static void write_conf(struct supervisor *sv, struct child *c, uint64_t generation, struct buf *out)
{
    const struct settings *s = sv->args.settings;
    CLEANUP(freep) char *level = settings_log_level(s, child_kind(c));

    buf_appendf(out, "run-dir=%s\ngeneration=%" PRIu64 "\n", sv->args.rundir->path, generation);
    buf_appendf(out, "supervisor-id=%" PRIu64 "\n", sv->id);
    buf_appendf(out, "log-level=%s\nlog-format=%s\nlog-outputs=%s\n",
                child_is_quiet(c) ? "panic" : level, settings_log_format(s),
                settings_text(s, "log-outputs"));
    if (is_gateway(child_kind(c)))
        buf_appendf(out, "gateway-index=%zu\n", child_index(c));
}

static uint64_t fill_conf(void *user, struct child *c, struct buf *out)
{
    struct supervisor *sv = user;
    uint64_t generation = datadir_next_generation(sv->args.datadir);
    unsigned int daemon = daemon_kind_find(child_kind(c))->mask;

    settings_write(sv->args.settings, daemon, out);
    if (daemon == FOR_RAFTD && drift_records_bootstrap(sv->args.settings))
        buf_appendf(out, "records-bootstrap=true\n");
    write_conf(sv, c, generation, out);
    return generation;
}

static void on_change(void *user, struct child *c)
{
    struct supervisor *sv = user;

    supervisor_check_directories(sv);
    follow_gateways(sv);
    if (!sv->told_ready && sv->phase == PHASE_RUNNING && all_are_ready(sv))
        announce_ready(sv);
    tell_status(sv);
    if (!sv->told_manager && sv->phase == PHASE_RUNNING)
        tell_started(sv);
    if (sv->role != sv->next_role)
        loop_timer_start(sv->role_timer, 0, 0);
    if (sv->phase == PHASE_HANDING_OVER && c == sv->leader && child_state(c) != CHILD_READY)
        supervisor_stop_now(sv); /* nobody is left who could hand over */
    if (sv->phase != PHASE_RUNNING && child_state(c) == CHILD_BACKOFF)
        child_stop(c); /* whoever ends by itself now need not come back */
    supervisor_advance(sv);
}

void supervisor_send_conf(struct supervisor *sv, struct child *c)
{
    CLEANUP(buf_fini) struct buf conf = BUF_INIT;

    settings_write_reloadable(sv->args.settings, daemon_kind_find(child_kind(c))->mask, &conf);
    write_conf(sv, c, child_generation(c), &conf);
    child_reload(c, buf_bytes(&conf));
}

static void on_settled(void *user, struct child *c)
{
    supervisor_send_conf(user, c);
}

static void on_handed_over(void *user, struct child *c)
{
    struct supervisor *sv = user;

    if (sv->phase == PHASE_HANDING_OVER && c == sv->leader)
        supervisor_stop_now(sv);
}

static void change_role(struct supervisor *sv, enum host_role role, const char *cluster)
{
    sv->next_role = role;
    free(sv->next_cluster);
    sv->next_cluster = xstrdup(cluster);
    loop_timer_start(sv->role_timer, 0, 0); /* a child cannot be freed in its own callback */
}

/* A learner that was removed before it received the member table never hears of its removal. The
 * only sign is that the cluster calls this host again, under another id. */
static bool is_superseded(const struct supervisor *sv, const char *call)
{
    return sv->role == ROLE_LEARNER && sv->next_role == ROLE_LEARNER &&
           child_state(sv->leader) != CHILD_READY && standby_call_is_new(sv->args.datadir, call);
}

static void stop_to_start_again(struct supervisor *sv)
{
    sv->end.starts_again = true;
    supervisor_stop_now(sv);
}

static void on_role(void *user, struct child *c, const char *role, const char *cluster)
{
    struct supervisor *sv = user;

    if (strcmp(role, DAEMON_ROLE_CLAIMANT) == 0 && sv->phase == PHASE_RUNNING) {
        sv->end.needs_permit = true;
        stop_to_start_again(sv);
        return;
    }
    if (strcmp(role, DAEMON_ROLE_FOUNDER) == 0 && sv->phase == PHASE_RUNNING) {
        sv->end.founder_ids = xstrdup(cluster);
        stop_to_start_again(sv);
        return;
    }
    if (strcmp(role, DAEMON_ROLE_LEARNER) == 0 && sv->role == ROLE_PROXY)
        change_role(sv, ROLE_LEARNER, cluster);
    else if (strcmp(role, DAEMON_ROLE_LEARNER) == 0 && is_superseded(sv, cluster))
        change_role(sv, ROLE_PROXY, "");
    else if (strcmp(role, DAEMON_ROLE_VOTER) == 0 && sv->next_role == ROLE_LEARNER)
        change_role(sv, ROLE_MEMBER, cluster);
    else if (strcmp(role, DAEMON_ROLE_SPARE) == 0)
        change_role(sv, ROLE_PROXY, cluster);
}

static bool belongs_to(const struct child *c, enum host_role role)
{
    return (daemon_kind_find(child_kind(c))->roles & role) != 0;
}

static void on_fatal(void *user, struct child *c, const char *text)
{
    struct supervisor *sv = user;

    log_error("%s: %s", child_name(c), text);
    /* The clients of a spare keep their proxy when the spare fails to join. */
    if (sv->next_role == ROLE_LEARNER && !belongs_to(c, ROLE_PROXY))
        change_role(sv, ROLE_PROXY, settings_text(sv->args.settings, "initial-cluster"));
    if (sv->phase != PHASE_RUNNING || !belongs_to(c, sv->next_role))
        return;
    sv->end.exit_status = 1;
    supervisor_stop_now(sv);
}

/* A member that has served would start again, serve, and rewrite the corrupt files. The unit's
 * RestartPreventExitStatus keeps it down. */
static void on_corrupt(void *user, struct child *c, const char *text)
{
    struct supervisor *sv = user;

    on_fatal(sv, c, text);
    if (sv->end.exit_status != 0 && sv->told_ready)
        sv->end.exit_status = DAEMON_EXIT_CORRUPT;
}

static void on_removed(void *user, struct child *c, const char *text)
{
    struct supervisor *sv = user;

    if (sv->next_role == ROLE_PROXY)
        return;
    if (sv->phase == PHASE_RUNNING && settings_bool(sv->args.settings, "auto-membership")) {
        log_warn("%s: %s", child_name(c), text);
        stop_to_start_again(sv);
        return;
    }
    log_warn("%s: %s; stopping", child_name(c), text);
    if (sv->phase != PHASE_RUNNING)
        return;
    sv->end.exit_status = 0;
    supervisor_stop_now(sv);
}

static void on_displaced(void *user, struct child *c, const char *text)
{
    log_error("%s: %s", child_name(c), text);
    supervisor_end_displaced(user);
}

static const struct child_ops child_ops = {
    .fill_conf = fill_conf,
    .on_change = on_change,
    .on_settled = on_settled,
    .on_handed_over = on_handed_over,
    .on_role = on_role,
    .on_fatal = on_fatal,
    .on_corrupt = on_corrupt,
    .on_removed = on_removed,
    .on_displaced = on_displaced,
};

static void on_sigchld(void *user)
{
    struct supervisor *sv = user;

    for (size_t i = 0; i < sv->child_count; i++)
        child_reap(sv->children[i]);
}

static void on_watch(void *user)
{
    struct supervisor *sv = user;
    const struct settings *s = sv->args.settings;

    if (s->file != NULL && settings_bool(s, "watch-config") &&
        config_watch_poll(&sv->config_watch, s->file))
        supervisor_reload(sv);
    if (sv->told_ready && sv->phase == PHASE_RUNNING)
        permit_closer_poll(&sv->permit_closer, s, sv->args.libexec_dir);
    log_tell_trouble();
    notify_again();
    rundir_keep(sv->args.rundir);
    supervisor_check_directories(sv);
    for (size_t i = 0; i < sv->child_count; i++)
        child_watch(sv->children[i]);
    follow_gateways(sv);
}

/* ---- life ---- */

static struct child *make_child(struct supervisor *sv, const struct daemon_kind *kind, size_t index)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", sv->args.libexec_dir, kind->name);
    uint64_t watchdog_ms = settings_duration_ms(sv->args.settings, "child-watchdog-timeout");
    bool is_default = !settings_is_given(sv->args.settings, "child-watchdog-timeout");
    /* 3 s. A client renews a lease of 10 s when 6.7 s are left, and needs time to connect again. */
    uint64_t standstill_ms = is_default && kind->carries_keep_alives ? watchdog_ms / 10 : 0;

    if (kind->watchdog_divisor != 0 && is_default)
        watchdog_ms /= kind->watchdog_divisor;
    return child_new(&(struct child_args){
        .loop = sv->loop,
        .name = kind->name,
        .index = index,
        .path = path,
        .program_fd = sv->args.programs->fds[kind - daemon_kinds],
        .inherited_fd = sv->args.datadir->lock_fd,
        .listeners = sv->args.listeners,
        .watchdog_ms = watchdog_ms,
        .standstill_ms = standstill_ms,
        .loads_data = kind->loads_data,
        .stop_ms = kind->stop_ms,
        .prng = &sv->prng,
        .ops = &child_ops,
        .user = sv,
    });
}

static void make_children(struct supervisor *sv, const struct daemon_kind *kind)
{
    size_t count = kind->count != NULL ? settings_u64(sv->args.settings, kind->count) : 1;

    for (size_t i = 0; i < count; i++) {
        assert(sv->child_count < CHILD_COUNT_MAX);
        sv->children[sv->child_count++] = make_child(sv, kind, i);
    }
    if (kind->hands_over)
        sv->leader = sv->children[sv->child_count - 1];
}

static bool has_child(const struct supervisor *sv, const struct daemon_kind *kind)
{
    for (size_t i = 0; i < sv->child_count; i++)
        if (strcmp(child_kind(sv->children[i]), kind->name) == 0)
            return true;
    return false;
}

/* Starts the daemons of a role that do not run yet. */
static void start_role(struct supervisor *sv, enum host_role role)
{
    CLEANUP(freep) char *why = NULL;
    size_t first = sv->child_count;

    if (role != ROLE_MEMBER)
        listener_set_close_admin(sv->args.listeners);
    else if (listener_set_open_admin(sv->args.listeners, sv->args.settings, &why) < 0)
        log_warn("running without the admin socket: %s", why);
    for (size_t i = 0; i < daemon_kind_count; i++)
        if ((daemon_kinds[i].roles & role) != 0 && !has_child(sv, &daemon_kinds[i]))
            make_children(sv, &daemon_kinds[i]);
    /* The start of one can show that the data directory is gone, which ends the member. */
    for (size_t i = first; i < sv->child_count && sv->phase == PHASE_RUNNING; i++)
        child_start(sv->children[i]);
}

/* Stops the daemons that the next role has no use for. True: all of them are gone. */
static bool dismiss_others(struct supervisor *sv)
{
    size_t kept = 0;
    bool gone = true;

    for (size_t i = 0; i < sv->child_count; i++)
        if (!belongs_to(sv->children[i], sv->next_role))
            child_stop(sv->children[i]);
    for (size_t i = 0; i < sv->child_count; i++) {
        struct child *c = sv->children[i];

        if (child_state(c) != CHILD_DOWN) {
            sv->children[kept++] = c;
            gone = gone && child_state(c) != CHILD_STOPPING;
            continue;
        }
        if (c == sv->leader)
            sv->leader = NULL;
        child_free(c);
    }
    sv->child_count = kept;
    return gone;
}

static void on_role_timer(void *user)
{
    struct supervisor *sv = user;

    if (sv->phase != PHASE_RUNNING || sv->role == sv->next_role)
        return;
    if (sv->next_role == ROLE_MEMBER)
        start_role(sv, ROLE_MEMBER); /* gatewayd takes new clients while proxyd drains */
    if (!dismiss_others(sv))
        return;
    if (sv->next_role != ROLE_MEMBER) { /* The findings are about files that are set aside now. */
        finding_remove(sv->args.rundir->path, FINDING_KEYSPACE);
        finding_remove(sv->args.rundir->path, FINDING_WAL);
        finding_remove(sv->args.rundir->path, FINDING_WAL_CLAIM);
    }
    if (standby_enter(sv->args.settings, sv->args.datadir, sv->next_role, sv->next_cluster) == 0) {
        sv->role = sv->next_role;
    } else if (sv->role == ROLE_MEMBER) {
        sv->end.exit_status = 1;
        supervisor_stop_now(sv);
        return;
    } else {
        sv->role = sv->next_role = ROLE_PROXY;
    }
    start_role(sv, sv->role);
    tell_status(sv);
}

struct supervisor *supervisor_new(const struct supervisor_args *args)
{
    struct supervisor *sv = xcalloc(1, sizeof(*sv));
    uint64_t watchdog_us = 0;

    sv->args = *args;
    sv->loop = loop_new();
    if (sv->loop == NULL) {
        log_error("cannot create an event loop: %s", strerror(errno));
        free(sv);
        return NULL;
    }
    prng_init(&sv->prng, (uint64_t)getpid() ^ loop_clock_ns());
    sv->id = prng_next(&sv->prng);
    sv->role = sv->next_role = args->role;
    sv->role_timer = loop_timer_new(sv->loop, "role", on_role_timer, sv);
    sv->on_chld = loop_signal_new(sv->loop, SIGCHLD, on_sigchld, sv);
    sv->on_term = loop_signal_new(sv->loop, SIGTERM, supervisor_on_sigterm, sv);
    sv->on_int = loop_signal_new(sv->loop, SIGINT, supervisor_on_sigint, sv);
    sv->on_hup = loop_signal_new(sv->loop, SIGHUP, supervisor_on_sighup, sv);
    sv->watch_timer = loop_timer_new(sv->loop, "watch", on_watch, sv);
    sv->phase_timer = loop_timer_new(sv->loop, "phase", supervisor_on_phase_timeout, sv);
    sv->certificate_timer = loop_timer_new(sv->loop, "certificates", on_certificates, sv);
    supervisor_start_log_rotation(sv);
    loop_timer_start_chore(sv->watch_timer, WATCH_MS);
    loop_timer_start(sv->certificate_timer, 0, CERTIFICATES_MS);
    if (sd_watchdog_enabled(0, &watchdog_us) > 0) {
        uint64_t half_ms = MAX(watchdog_us / 2000, 1);

        sv->watchdog_timer = loop_timer_new(sv->loop, "systemd watchdog", on_watchdog, sv);
        loop_timer_start(sv->watchdog_timer, half_ms, half_ms);
    }
    return sv;
}

struct supervisor_end supervisor_run(struct supervisor *sv)
{
    start_role(sv, sv->role);
    if (sv->phase != PHASE_DONE)
        loop_run(sv->loop);
    return sv->end;
}

void supervisor_free(struct supervisor *sv)
{
    if (sv == NULL)
        return;
    for (size_t i = 0; i < sv->child_count; i++)
        child_free(sv->children[i]);
    permit_closer_fini(&sv->permit_closer);
    log_rotation_free(sv->log_rotation);
    log_rotation_free(sv->audit_rotation);
    free(sv->next_cluster);
    loop_timer_free(sv->role_timer);
    loop_timer_free(sv->watch_timer);
    loop_timer_free(sv->phase_timer);
    loop_timer_free(sv->certificate_timer);
    if (sv->watchdog_timer != NULL)
        loop_timer_free(sv->watchdog_timer);
    loop_signal_free(sv->on_chld);
    loop_signal_free(sv->on_term);
    loop_signal_free(sv->on_int);
    loop_signal_free(sv->on_hup);
    loop_free(sv->loop);
    free(sv);
}
