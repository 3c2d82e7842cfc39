/*
 * The state that supervisor.c, supervisor_stop.c and supervisor_reload.c share.
 */
#ifndef CONCLAVE_SUPERVISOR_SUPERVISOR_INTERNAL_H
#define CONCLAVE_SUPERVISOR_SUPERVISOR_INTERNAL_H

#include "supervisor/supervisor.h"

#include <signal.h>
#include <systemd/sd-daemon.h>
#include <termios.h>
#include "lib/util/prng.h"
#include "supervisor/children/daemons.h"
#include "supervisor/children/permit_closer.h"
#include "supervisor/config_watch.h"

enum {
    CHILD_COUNT_MAX = 19, /* raftd, stored, proxyd, 16 gatewayds */
};
/* a second signal within this time is the first one, sent twice */
#define IMPATIENCE_NS UINT64_C(2000000000)

enum phase {
    PHASE_RUNNING,
    PHASE_HANDING_OVER,
    PHASE_STOPPING, /* those of `step` */
    PHASE_DONE,
};

struct supervisor {
    struct supervisor_args args;
    struct loop *loop;
    struct child *children[CHILD_COUNT_MAX];
    struct child *leader; /* the one that can give leadership away; NULL: a proxy */
    size_t child_count;
    struct loop_signal *on_chld, *on_term, *on_int, *on_hup;
    struct loop_timer *watch_timer, *phase_timer, *watchdog_timer, *certificate_timer;
    struct log_rotation *log_rotation, *audit_rotation; /* NULL: none */
    struct prng prng;
    uint64_t id;                    /* random */
    enum host_role role, next_role; /* they differ while daemons of the old role end */
    char *next_cluster;             /* the members, as of the change of role */
    struct loop_timer *role_timer;
    enum phase phase;
    unsigned int step;
    bool told_manager, told_ready; /* READY=1; the line in the log */
    bool refuses_clients;
    uint64_t signal_at_ns; /* of the first that asked for the end */
    struct supervisor_end end;
    struct config_watch config_watch;
    struct permit_closer permit_closer;
};

/* supervisor_stop.c */
void supervisor_advance(struct supervisor *sv);
void supervisor_stop_now(struct supervisor *sv);
void supervisor_on_phase_timeout(void *user);
void supervisor_on_stop_signal(struct supervisor *sv, int signum);
void supervisor_on_sigterm(void *user);
void supervisor_on_sigint(void *user);
void supervisor_end_displaced(struct supervisor *sv);
void supervisor_check_directories(struct supervisor *sv);

/* supervisor.c */
void supervisor_send_conf(struct supervisor *sv, struct child *c);

/* supervisor_reload.c */
void supervisor_start_log_rotation(struct supervisor *sv);
void supervisor_reload(struct supervisor *sv);
void supervisor_on_sighup(void *user);

#endif
