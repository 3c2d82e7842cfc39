/* The process that converts a running etcd's data and keeps the result current (restore/follow.h). */
#ifndef CONCLAVE_ADMIN_ADOPT_FOLLOWER_H
#define CONCLAVE_ADMIN_ADOPT_FOLLOWER_H

#include <jansson.h>
#include <stdio.h>
#include <sys/types.h>

struct adoption;
struct memory_hold;

/* Begin with zeros. */
struct follower {
    pid_t pid;
    FILE *stream;
    json_t *status; /* the last response */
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
