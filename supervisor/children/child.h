/*
 * One supervised process. It starts, runs, stops and starts again through five states, in one
 * function:
 *
 *            start              READY              stop
 *     DOWN --------> STARTING --------> READY ------------> STOPPING --exit--> DOWN
 *      ^               |   ^              |                    ^
 *      |  stop         |exit\ retry       | exit               | stop
 *      +----------- BACKOFF <-------------+        STARTING ---+
 *
 * It is up when it says so. Its pid is waited for before a successor is forked, so there is never a
 * twin; a process that was stopped and comes back finds itself killed. What it says on the control
 * channel is gossip: bounded, checked, never a reason for the supervisor to fail.
 */
#ifndef CONCLAVE_SUPERVISOR_CHILD_H
#define CONCLAVE_SUPERVISOR_CHILD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>
#include "lib/util/buf.h"

struct child;
struct loop;
struct listener_set;
struct prng;

enum child_state { CHILD_DOWN, CHILD_STARTING, CHILD_READY, CHILD_STOPPING, CHILD_BACKOFF };

struct child_ops {
    /* Appends the configuration of the process about to start, and returns its generation. */
    uint64_t (*fill_conf)(void *user, struct child *c, struct buf *out);
    void (*on_change)(void *user, struct child *c); /* state or status text */
    /* It failed again and again and now lives on: it is not quiet any more. */
    void (*on_settled)(void *user, struct child *c);
    void (*on_handed_over)(void *user, struct child *c);
    /* The cluster has given this host another role; see daemon_change_role. */
    void (*on_role)(void *user, struct child *c, const char *role, const char *cluster);
    /* It ended with a message for the operator before it was ever up: no use to try again. */
    void (*on_fatal)(void *user, struct child *c, const char *text);
    /* It found corruption that no other member can repair. */
    void (*on_corrupt)(void *user, struct child *c, const char *text);
    /* This member was removed from the cluster: no use either, and no failure. */
    void (*on_removed)(void *user, struct child *c, const char *text);
    /* It ended by daemon_displaced. */
    void (*on_displaced)(void *user, struct child *c, const char *text);
};

struct child_args {
    struct loop *loop;
    const char *name; /* "gatewayd", in logs and as argv[0]'s base; borrowed */
    size_t index;     /* among processes of that name */
    const char *path; /* of the program; copied */
    int program_fd;   /* the file that had this path at the start; borrowed */
    int inherited_fd; /* kept open in the child without being told about; -1: none */
    const struct listener_set *listeners; /* it gets its own of them; borrowed */
    uint64_t watchdog_ms;
    uint64_t standstill_ms; /* the same for one that has started and does nothing; 0: no other */
    bool loads_data;        /* so it may work for any time before READY without responding */
    uint64_t stop_ms;       /* from STOP to SIGKILL */
    struct prng *prng;      /* jitter */
    const struct child_ops *ops;
    void *user;
};

struct child *child_new(const struct child_args *args);
void child_free(struct child *c); /* the process must be gone */

void child_start(struct child *c);
void child_stop(struct child *c); /* ends in DOWN */
void child_kill(struct child *c); /* SIGKILL now */
void child_hand_over(struct child *c);
void child_reload(struct child *c, struct bytes conf); /* lines on top of those of its start */
void child_reopen_log(struct child *c);                /* its files were renamed */
void child_reap(struct child *c);                      /* after SIGCHLD */
void child_watch(struct child *c);                     /* once a second */

enum child_state child_state(const struct child *c);
bool child_listens(const struct child *c);    /* it is ready, or only waits for other members */
bool child_is_blocked(const struct child *c); /* see daemon_blocked */
/* Whether it hangs, or has hung and no successor listens yet, or crashes or hangs in a loop and has
 * yet to stay up. A quick restart does not count, and neither does a slow first start. */
bool child_has_failed(const struct child *c);
const char *child_state_name(const struct child *c);
const char *child_name(const struct child *c); /* with the index when it is not 0 */
const char *child_kind(const struct child *c);
uint64_t child_generation(const struct child *c); /* of the last start */
size_t child_index(const struct child *c);
/* It fails again and again, and why is in the log: until on_settled this process adds nothing. */
bool child_is_quiet(const struct child *c);
const char *child_status(const struct child *c);       /* its last STATUS, why it ended, or "" */
const char *child_restart_slot(const struct child *c); /* see daemon_restart_slot; NULL: none */

#endif
