/*
 * The one table of daemons: who runs in a member and who in a proxy, how many of them, what they listen
 * on, and in which order they stop.
 */
#ifndef CONCLAVE_SUPERVISOR_DAEMONS_H
#define CONCLAVE_SUPERVISOR_DAEMONS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/settings/settings.h"

enum { DAEMON_LISTS_MAX = 4, DAEMON_KINDS_MAX = 8 };

enum host_role {
    ROLE_PROXY = 1,
    ROLE_LEARNER = 2, /* a spare that catches up: proxyd still serves its clients (standby.h) */
    ROLE_MEMBER = 4,
};

/* A setting with URLs to listen on. The daemon is told what each is for by what stands before it. */
struct daemon_list {
    const char *setting;
    const char *mark;
    const char *mark_apart; /* when HTTP and gRPC have ports of their own; NULL: the same */
};

struct daemon_kind {
    const char *name;
    unsigned int roles;            /* in which it runs: enum host_role */
    unsigned int mask;             /* of the settings it gets: enum setting_daemon */
    const char *count;             /* setting that says how many run; NULL: one */
    unsigned int step;             /* at a stop: those of one step together, from 0 on */
    uint64_t stop_ms;              /* until it is killed */
    bool hands_over;               /* leadership, before anything stops */
    unsigned int watchdog_divisor; /* of the default child-watchdog-timeout; 0: none */
    bool carries_keep_alives;      /* so it is replaced early if it stands still */
    bool loads_data;               /* as in struct child_args */
    struct daemon_list lists[DAEMON_LISTS_MAX];
};
extern const struct daemon_kind daemon_kinds[];
extern const size_t daemon_kind_count;

/* The daemon runs on this host, now or in a role that the host may get. */
bool daemon_kind_may_run(const struct daemon_kind *kind, const struct settings *s);
const struct daemon_kind *daemon_kind_find(const char *name); /* it exists */

/* The daemons' files, opened at the start and never closed. A daemon that is restarted after an
 * upgrade of the files is then still of the same build as the others. */
struct daemon_programs {
    int fds[DAEMON_KINDS_MAX]; /* in the order of daemon_kinds */
};
/* Returns 0, or a negative errno that was logged. */
int daemon_programs_open(struct daemon_programs *p, const char *dir, const struct settings *s);

#endif
