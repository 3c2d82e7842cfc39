/*
 * The shape all daemons share. main.c is a daemon_info table and a
 * call of daemon_main, which does in one order: options, configuration, log, limits, signals,
 * init, start, READY, loop, stop, fini, exit code.
 *
 * Control channel to the supervisor: a SOCK_SEQPACKET socketpair inherited as a descriptor, text
 * messages, one per packet.
 *   child -> supervisor: "READY", "STATUS <text>", "PONG <n>", "HANDED-OVER", "FATAL <text>",
 *                        "LISTENING", "ROLE <role> <members>", "SLOT <place>/<count>", "BUSY",
 *                        "BLOCKED"
 *   supervisor -> child: "PING <n>", "HANDOVER", "STOP", "RELOAD <fd passed: new conf>",
 *                        "REOPEN-LOG" (log files were renamed)
 * Its end of file means the supervisor gave us up: the daemon calls stop and exits within a second.
 * When the supervisor dies, the kernel kills the daemon.
 *
 * Command line, given by the supervisor: --conf-fd=N --control-fd=N [--listen-fd=N:url ...].
 * Exit status: 0 after STOP or the end of the control channel; 1 for a failure an operator must see
 * (already logged); 2 for a wrong command line; 3 after daemon_displaced; enum daemon_exit.
 */
#ifndef CONCLAVE_DAEMON_DAEMON_H
#define CONCLAVE_DAEMON_DAEMON_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/conf/conf.h"
#include "lib/util/macros.h"

struct loop;
struct daemon;

/* What every daemon is told, beside its own fields. */
struct daemon_common {
    char *run_dir;          /* directory of the link sockets */
    uint64_t generation;    /* grows with every start of any child of this supervisor */
    uint64_t supervisor_id; /* random for each start of the supervisor; 0: unknown */
    char *log_level;
    char *log_format;
    char *log_outputs;
    uint64_t busy_poll_ns;
    char *member_name; /* --name, for log context */
};

/* The rights that a daemon gives up before its first hook runs (lib/sandbox/README.md). */
enum daemon_sandbox { DAEMON_UNCONFINED, DAEMON_NO_NETWORK_OR_PROGRAMS, DAEMON_NO_FILE_WRITES };

struct daemon_info {
    const char *name;
    const char *summary;
    const struct conf_field *conf; /* offsets into the conf struct below */
    size_t conf_size;
    size_t state_size;
    enum daemon_sandbox sandbox;
    /* Names an exception to DAEMON_NO_FILE_WRITES; the caller frees the path. May be NULL. */
    char *(*writable_dir)(const void *conf);
    /* Likewise a log file of its own, which is borrowed; NULL: none. May be NULL. */
    const char *(*log_file)(const void *conf);
    /* state is zeroed, state_size bytes. Hooks return 0 or negative errno, having logged why. */
    int (*init)(void *state, struct daemon *d);  /* allocate, open files, recover; may block */
    int (*start)(void *state, struct daemon *d); /* register with the loop; from here none blocks */
    /* The reloadable fields of daemon_conf, which stays where it is, have their new values;
     * negative puts the old ones back. May be NULL. */
    int (*reload)(void *state, struct daemon *d);
    /* give leadership away; then daemon_handed_over; may be NULL */
    void (*handover)(void *state);
    void (*stop)(void *state); /* stop intake, drain; then daemon_stopped */
    void (*fini)(void *state); /* accepts a half-initialised object */
};

int daemon_main(const struct daemon_info *info, int argc, char **argv);

/* For hooks and what they call. */
struct loop *daemon_loop(struct daemon *d);
const void *daemon_conf(const struct daemon *d); /* the struct described by info->conf */
const struct daemon_common *daemon_common(const struct daemon *d);
size_t daemon_listen_count(const struct daemon *d);
int daemon_listen_fd(const struct daemon *d, size_t i, const char **ret_url); /* daemon keeps it */

/* The daemon has done its own part, and needs other members to become ready. */
void daemon_listening(struct daemon *d);
/* It waits for other hosts without a time limit, and no data can be loaded until they respond. */
void daemon_blocked(struct daemon *d);
void daemon_ready(struct daemon *d); /* once; the supervisor counts us as up */
void daemon_status(struct daemon *d, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* Until the next daemon_status, the cluster can spare this member, which is number `place` of
 * `count` in a rolling restart (systemd/restart-in-turn). */
void daemon_restart_slot(struct daemon *d, size_t place, size_t count);
/* The loop is about to block for as long as a start may, which the watchdog must not punish. */
void daemon_busy(struct daemon *d);
void daemon_handed_over(struct daemon *d);
/* Tells the supervisor that the cluster has given this host another role (supervisor/standby.h).
 * `cluster` names the members as initial-cluster does; a learner's id and a blank come first. */
void daemon_change_role(struct daemon *d, const char *role, const char *cluster);
#define DAEMON_ROLE_SPARE "spare"
#define DAEMON_ROLE_LEARNER "learner"
#define DAEMON_ROLE_VOTER "voter"
#define DAEMON_ROLE_CLAIMANT "claimant" /* needs member/permit (supervisor/auto_member.h) */
#define DAEMON_ROLE_FOUNDER "founder"   /* with NAME=ID,... (supervisor/auto_member.h) */
void daemon_stopped(struct daemon *d);  /* drained: the loop may end */
/* Tells the supervisor, which logs it, and ends the process with status 1 without running fini. For
 * disk errors after which no further write may happen. Any thread. */
NORETURN void daemon_fatal(struct daemon *d, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* As daemon_fatal, for a file or directory that was deleted or replaced while it was in use. The
 * whole member exits with this status, because a restart might bootstrap a new cluster. */
NORETURN void daemon_displaced(struct daemon *d, const char *path);
enum { DAEMON_EXIT_DISPLACED = 3 };
#define DAEMON_DISPLACED_TEXT                                                                      \
    "was deleted, moved or replaced while the member was running; stopping. Put the original "     \
    "data directory back before the next start, or, if it is lost, " DAEMON_DAMAGE_ADVICE
enum daemon_exit {
    DAEMON_EXIT_CORRUPT = 65, /* EX_DATAERR: no repair is possible, so the whole member exits */
    DAEMON_EXIT_REMOVED = 69, /* EX_UNAVAILABLE: the member was removed, which is no failure */
    DAEMON_EXIT_RESTART = 75, /* EX_TEMPFAIL: the next process continues a repair */
    DAEMON_EXIT_NO_VOTE = 77, /* EX_NOPERM: the member may not vote, so the whole member exits */
};
/* Like daemon_fatal, with a status that tells the supervisor what to do. */
NORETURN void daemon_exit(struct daemon *d, enum daemon_exit status, const char *fmt, ...)
    PRINTF_LIKE(3, 4);
/* Ends the text when what is on the disk cannot be read: no restart mends that. */
#define DAEMON_DAMAGE_ADVICE                                                                       \
    "replace this member, or restore a backup if there is no other (docs/emergencies.md)"

#endif
