/*
 * The stored process, which owns the objects and connects them. Only the files of this folder
 * include this header; an object knows just the objects named in its arguments.
 *
 * The functions are the daemon's life without lib/daemon, so that a test can run several in one
 * process.
 */
#ifndef CONCLAVE_STORED_STORED_H
#define CONCLAVE_STORED_STORED_H

#include <stdbool.h>
#include <stdint.h>

#include "lib/proto/member_state.h"
#include "lib/util/buf.h"
#include "stored/stored_conf.h"

struct loop;
struct loop_hook;
struct stored_anchor;
struct stored_apply;
struct stored_auth;
struct stored_auto_compact;
struct stored_checkpoint;
struct stored_compact;
struct stored_conf;
struct stored_contents;
struct stored_defragment;
struct stored_gateways;
struct stored_leases;
struct stored_offsite_mark;
struct stored_orphans;
struct stored_port;
struct stored_quota_compact;
struct stored_raftd;
struct stored_reads;
struct stored_report;
struct stored_reclaim;
struct stored_scrub;
struct stored_space;
struct stored_state;
struct stored_status;
struct stored_times;
struct stored_transfer;
struct stored_turn;
struct stored_usage;
struct stored_v2;
struct stored_watch;

struct stored_args {
    struct loop *loop;
    const struct stored_conf *conf; /* borrowed for the life of stored */
    const char *run_dir;            /* copied */
    uint64_t generation;
    void (*ready)(void *user);                    /* stored has caught up with raftd's first ROLE */
    void (*status)(void *user, const char *text); /* for the status line; may be NULL */
    void (*busy)(void *user);                     /* as daemon_busy; may be NULL */
    void (*stopped)(void *user);
    void (*fatal)(void *user, const char *text); /* any thread; does not return, except in tests */
    void (*displaced)(void *user, const char *path); /* stored/state/anchor.h */
    void (*corrupt)(void *user, const char *text);   /* likewise; NULL: `fatal` is called instead */
    void (*repaired)(void *user); /* The keyspace was replaced, and a new process has to open it. */
    /* No gatewayd is served before `ready`, as the keyspace may be empty or an older copy. */
    bool holds_gateways;
    bool exits_after_stop; /* so the stop need not free all memory */
    void *user;
};

struct stored {
    struct stored_args args;
    char *run_dir;
    struct loop_hook *work_hook;
    struct buf scratch;
    bool ready;
    enum member_service service; /* as the gatewayds are told */
    struct stored_port *ports;   /* stored_ipc.c */
    uint64_t malformed_count;

    /* Each object uses only objects above it. */
    struct stored_turn *turn;
    struct stored_anchor *anchor;
    struct stored_state *state;
    struct stored_raftd *raftd;
    struct stored_gateways *gateways;
    struct stored_auth *auth;
    struct stored_leases *leases;
    struct stored_watch *watch;
    struct stored_v2 *v2;
    struct stored_times *times;
    struct stored_space *space;
    struct stored_offsite_mark *offsite_mark;
    struct stored_orphans *orphans;
    struct stored_quota_compact *quota_compact;
    struct stored_compact *compact;
    struct stored_auto_compact *auto_compact;
    struct stored_checkpoint *checkpoint;
    struct stored_reclaim *reclaim;
    struct stored_scrub *scrub;
    struct stored_defragment *defragment;
    struct stored_contents *contents;
    struct stored_transfer *transfer;
    struct stored_report *report;
    struct stored_apply *apply;
    struct stored_status *status;
    char *alarms_text, *progress_text; /* the parts of the status line; NULL: empty */
    struct stored_usage *usage;
    struct stored_reads *reads;
};

/* `s` must be zeroed. Both functions return 0 or a logged negative errno. */
int stored_open(struct stored *s, const struct stored_args *args);
int stored_start(struct stored *s);
/* Closes the links and the state, and calls args.stopped before it returns. */
void stored_stop(struct stored *s);
/* Frees everything, also after a failed open or start. */
void stored_close(struct stored *s);

#endif
