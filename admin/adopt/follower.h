/* The process that converts a running etcd's data and keeps the result current (restore/follow.h). */
#ifndef CONCLAVE_ADMIN_ADOPT_FOLLOWER_H
#define CONCLAVE_ADMIN_ADOPT_FOLLOWER_H

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/types.h>
#include "lib/util/arena.h"

struct adoption;
struct memory_hold;

/* A member as etcd's log lists it. */
struct follower_member {
    uint64_t id;
    const char *name, *peer_url;
    bool is_voter;
    bool is_ready; /* The log has a recent READY of its host (agree.h). */
};

/* The response to a request. All fields are zero if the process has not responded. */
struct follower_status {
    bool has_responded;
    const char *error;  /* or NULL */
    bool is_ready;      /* The copy is current, and Conclave would start quickly on it. */
    bool is_busy;       /* The process has more to do at once. */
    bool is_wal_locked; /* etcd holds the lock on the WAL that is being read. */
    bool has_switch;    /* The log has the entry SWITCH. */
    uint64_t cluster_id, member_id;
    struct follower_member *members;
    size_t member_count;
};

/* Begin with zeros. */
struct follower {
    pid_t pid;
    FILE *stream;
    struct follower_status status; /* the last response */
    struct arena pool;             /* for status */
    unsigned int restarts;
    struct memory_hold *etcd_memory; /* of the killed etcd, or NULL; freed with the process */
};

/* Starts the process if necessary. The first call lasts as long as the conversion. */
int follower_advance(struct follower *f, struct adoption *a);
/* Completes the copy after etcd has stopped. Reports nothing; returns NULL, or why not (free()). */
char *follower_finish(struct follower *f, struct adoption *a);
/* Waits until the process has closed its files. Another one can continue with them. */
void follower_stop(struct follower *f);

#endif
